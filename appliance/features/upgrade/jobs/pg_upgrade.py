"""Run pg_upgrade, whose servers listen only on a private socket: https://www.postgresql.org/docs/current/pgupgrade.html"""

import shlex
import shutil
from collections.abc import Iterator, Sequence
from contextlib import chdir, contextmanager
from pathlib import Path

from appliance.features.upgrade.jobs.spec import UpgradeSpec
from appliance.postgres.client.conninfo import SESSION_DEFAULTS
from appliance.postgres.config.private_server import ISOLATION, as_options, hba_for
from appliance.postgres.datadir.directory import postmaster_pid
from appliance.postgres.jobs.progress import Progress
from appliance.postgres.util.cgroups import usable_cores
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.process_io import descendants, title
from appliance.postgres.util.stall import Stall
from appliance.postgres.util.subprocesses import stream

OWNER_FILE = "owner"
"""In the work directory: the name of the superuser that initdb created, as which pg_upgrade must connect."""
LOCK_SLOTS_FILE = "lock_slots"
_WORKER_SLOTS_SINCE = 18
JOBS = min(8, usable_cores())
_NO_TIMEOUT_S = 10**7
"""pg_ctl would give a server 60 s to start or stop, whatever its progress."""
_TRANSACTION_TIMEOUT_SINCE = 17
_RUNNING = 'lock file "postmaster.pid" already exists'
"""This is how pg_upgrade --check finds out that the old server runs."""


def session_options(major: int) -> str:
    """Override the defaults of the server, its databases and its roles. A dump keeps its database's encoding."""
    settings = [each for each in SESSION_DEFAULTS if not each.startswith("client_encoding=")]
    settings += ["synchronous_commit=local", "temp_file_limit=-1", "exit_on_error=off", "lc_messages=C"]
    settings += ["transaction_timeout=0", "event_triggers=off"] if major >= _TRANSACTION_TIMEOUT_SINCE else []
    return " ".join(f"-c {each}" for each in settings)


@contextmanager
def private_directory(spec: UpgradeSpec) -> Iterator[Path]:
    """Provide a directory for sockets that only this user can enter. Its name is short because of their path limit."""
    directory = spec.settings.unix_socket_dir / f"{spec.step[:3]}{spec.settings.port}"
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(mode=0o700, parents=True)
    try:
        yield directory
    finally:
        shutil.rmtree(directory, ignore_errors=True)


def pg_upgrade(
    spec: UpgradeSpec, old: Path, new: Path, owner: str, progress: Progress, *options: str, lock_slots: int = 0
) -> None:
    """Raise PostgresError with the cause from its reports. The new directory is not synced.

    It runs in the private directory, because it leaves a script there that would delete the data directory.
    """
    with private_directory(spec) as private, chdir(private):
        # pg_upgrade starts the servers itself, and limits the length of their options. Neither is in recovery.
        (private / "hba").write_text(hba_for(["all"]))
        settings = shlex.join(as_options({**ISOLATION, "hba_file": str(private / "hba")}))
        own = f"{settings} -c {shlex.quote(f'data_directory={old}')}"  # whatever postgresql.conf says
        own += _larger_lock_table(spec.old.major, lock_slots)
        settings += _larger_lock_table(spec.new.major, lock_slots)
        argv = [
            "env", f"PGOPTIONS={session_options(spec.old.major)}", f"PGCTLTIMEOUT={_NO_TIMEOUT_S}",
            spec.new.tool("pg_upgrade"), "--link", "--no-sync", f"--jobs={JOBS}", f"--username={owner}",
            f"--old-bindir={spec.old.directory}", f"--old-datadir={old}", f"--old-options={own}",
            f"--new-bindir={spec.new.directory}", f"--new-datadir={new}", f"--new-options={settings}",
            f"--socketdir={private}", *options,
        ]  # fmt: skip
        try:
            stream(argv, lambda line: progress.detail(" ".join(line.split())), Stall(lambda: _servers(old, new)))
        except PostgresError as error:
            raise PostgresError(f"pg_upgrade failed: {_cause(error.lines, new)}") from None


def _larger_lock_table(major: int, slots: int) -> str:
    """Add slots for autovacuum, which is off. The other factors of the table's size would bind the standbys."""
    name = "autovacuum_worker_slots" if major >= _WORKER_SLOTS_SINCE else "autovacuum_max_workers"
    return f" -c {name}={slots}" if slots else ""


def _servers(*data_dirs: Path) -> list[int]:
    """List the processes of pg_upgrade's servers, which pg_ctl detaches. Only they run in binary upgrade mode."""
    postmasters = filter(None, map(postmaster_pid, data_dirs))
    return [each for pid in postmasters if " -b " in title(pid) for each in (pid, *descendants(pid))]


def _cause(output: Sequence[str], new: Path) -> str:
    """Quote the files that the output refers to, since they are removed with the new directory."""
    last_ok = max((at for at, line in enumerate(output) if line.endswith(" ok")), default=-1)
    found = [line for line in output[last_ok + 1 :] if "pg_upgrade_output.d" not in line and line != "Failure, exiting"]
    for report in sorted(new.glob("pg_upgrade_output.d/*/*.txt")):
        found += report.read_text(errors="replace").splitlines()[:6]
    for log in sorted(new.glob("pg_upgrade_output.d/*/log/*.log")):
        lines = [line for line in log.read_text(errors="replace").splitlines() if _RUNNING not in line]
        found += [line for line in lines if "ERROR:" in line or "FATAL:" in line][-1:]
        found += [line for line in lines if "from TOC entry" in line][-1:]  # it names the object
    return " ".join(" ".join(found).split())[:900]
