"""Changes to this host that retire an old manager, and the record by which `adopt undo` reverses them."""

import json
import os
import pwd
import re
import signal
import subprocess
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Self, TypeVar

from appliance.cli.term.exits import Code, CommandError
from appliance.cluster.json_values import from_json
from appliance.guard.linux import look_at
from appliance.postgres.datadir.directory import processes_in
from appliance.postgres.util.files import sync_directory, write_atomically
from appliance.postgres.util.stall import Stall
from appliance.postgres.util.subprocesses import finish

T = TypeVar("T")
RETIRED = ".before-appliance"
_UNITS = Path("/etc/systemd/system")
_KEEP_CHILDREN = "[Service]\nKillMode=process\nKillSignal=SIGTERM\nExecStop=\nExecStopPost=\nRestart=no\n"
_COMMAND_LIMIT_S = 180.0
_POLL_S = 0.05


@dataclass
class Record:
    """Stored beside node.yml, not in state_dir: root acts on these paths. Each entry is written before its change."""

    paused: bool = False
    """this host has paused the old manager"""
    daemon: bool = False
    """the old manager's process was running"""
    daemon_unit: str = ""
    server_unit: str = ""
    enabled: tuple[str, ...] = ()
    """the units that were enabled"""
    renamed: tuple[str, ...] = ()
    start_conf: str = ""
    """Debian's file, which is replaced after it was renamed"""
    slots: dict[str, bool] | None = None
    """whether each physical slot was in use at the release; a cluster that once left the appliance has its names"""
    undo: dict[str, object] = field(default_factory=dict)
    """the cluster as `adopt undo` last saw it, kept for a second attempt after the node has stopped"""
    path: str = ""

    @classmethod
    def beside(cls, node_file: Path) -> Self:
        path = node_file.with_name("adoption.json")
        record: Self = from_json(cls, json.loads(path.read_bytes())) if path.exists() else cls()
        record.path = str(path)
        return record

    def store(self) -> None:
        write_atomically(Path(self.path), json.dumps(asdict(self), indent=1))

    def retire(self, path: Path) -> None:
        """Rename a file or directory, unless that was done before."""
        if str(path) not in self.renamed and os.path.lexists(retired(path)):
            raise CommandError(Code.FAILED, f"{retired(path)} exists already; move it away and try again")
        self.renamed = tuple(dict.fromkeys((*self.renamed, str(path))))
        self.store()
        if not os.path.lexists(retired(path)):
            path.rename(retired(path))
            sync_directory(path.parent)

    def mask(self, unit: str) -> None:
        """Keep a unit from starting. Its running processes stay, and its stop commands no longer run."""
        if systemctl("is-enabled", unit, check=False) == "enabled":
            self.enabled = tuple(dict.fromkeys((*self.enabled, unit)))
            self.store()
            systemctl("disable", unit)
        if systemctl("is-enabled", unit, check=False) != "masked":
            if os.path.lexists(_UNITS / unit):  # systemd masks a unit with a link in this very place
                self.retire(_UNITS / unit)
            systemctl("mask", unit)

    def reverse(self) -> None:
        """Put the files back and unmask the units. Nothing is started."""
        units = [unit for unit in (self.daemon_unit, self.server_unit) if unit]
        for unit in units:
            systemctl("unmask", unit)
        for path in map(Path, self.renamed):
            if os.path.lexists(retired(path)):
                retired(path).replace(path)
                sync_directory(path.parent)
        if units:
            systemctl("daemon-reload")
        for unit in self.enabled:
            systemctl("enable", unit)


def retired(path: Path) -> Path:
    return path.with_name(path.name + RETIRED)


def present(path: Path) -> Path:
    """Return a configuration file under whichever name it has now."""
    return retired(path) if not path.exists() and retired(path).exists() else path


def existing(path: Path) -> Path | None:
    return present(path) if present(path).exists() else None


def contains(data_dir: Path, name: str) -> bool:
    """Return whether the data directory exists and has that file."""
    with suppress(FileNotFoundError), as_owner(data_dir):
        return (data_dir / name).exists()
    return False


def has_data(data_dir: Path) -> bool:
    return contains(data_dir, "PG_VERSION")


def unit_of(pid: int, *names: str) -> str:
    """Return the service that runs this process: it is the main process, or the unit's name starts with one of `names`.

    Any other service, such as sshd or a supervisor, merely contains it.
    """
    with suppress(OSError):
        found = re.search(
            r":/system\.slice/(?:.*\.slice/)?([^/]+\.service)$", Path(f"/proc/{pid}/cgroup").read_text(), re.MULTILINE
        )
        if found and Path("/run/systemd/system").is_dir():
            main = systemctl("show", "--property=MainPID", "--value", found[1], check=False)
            return found[1] if main == str(pid) or found[1].startswith(names) else ""
    return ""


def stop_daemon(record: Record, pid: int | None, name: str) -> None:
    """Stop the old manager's process but not its children, and keep its unit from starting again."""
    if pid is not None:
        record.daemon, record.daemon_unit = True, unit_of(pid, name)
        record.store()
    if unit := record.daemon_unit:
        drop_in = Path(f"/run/systemd/system/{unit}.d/zz-appliance.conf")
        drop_in.parent.mkdir(exist_ok=True)
        drop_in.write_text(_KEEP_CHILDREN)
        systemctl("daemon-reload")
        systemctl("stop", unit)
        record.mask(unit)
        drop_in.unlink()
    if pid is not None:
        end_process(pid, signal.SIGTERM, name)


def end_process(pid: int, number: signal.Signals, name: str, server: Path | None = None) -> None:
    with suppress(ProcessLookupError):
        os.kill(pid, number)
    wait_for(lambda: (seen := look_at(pid)) is None or seen.state in "ZX", f"{name} (pid {pid}) to exit", server=server)


def wait_for(
    condition: Callable[[], T | None], what: str, limit_s: float = _COMMAND_LIMIT_S, server: Path | None = None
) -> T:
    """Return the first true result. Fail with exit code 1 after `limit_s` without progress of the `server`."""
    stall = Stall(lambda: processes_in(server) if server else (), limit_s=limit_s)
    while not (result := condition()):
        if not stall.progresses():
            raise CommandError(Code.FAILED, f"timed out after {limit_s:g} s waiting for {what}; run the command again")
        time.sleep(_POLL_S)
    return result


def systemctl(*words: str, check: bool = True) -> str:
    return run(["systemctl", *words], check=check)


def run(
    argv: Sequence[str],
    *,
    owner: Path | None = None,
    check: bool = True,
    variables: Mapping[str, str] | None = None,
    server: Path | None = None,
) -> str:
    """Run a program, as the user that owns `owner` if given. Fail with exit code 1 and its last words.

    A program that starts or stops the `server` in that directory runs while the server makes progress.
    """
    user = pwd.getpwuid(owner.stat().st_uid) if owner is not None and os.geteuid() == 0 else None
    kept = {name: value for name, value in os.environ.items() if not re.match("PG(?!_)|APPLIANCE_", name)}
    kept |= {} if user is None else {"HOME": user.pw_dir, "USER": user.pw_name, "LOGNAME": user.pw_name}
    try:
        process = subprocess.Popen(
            argv, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE, cwd="/",
            start_new_session=True,
            env={**kept, **(variables or {})},
            user=user and user.pw_uid, group=user and user.pw_gid,
            extra_groups=user and os.getgrouplist(user.pw_name, user.pw_gid),
        )  # fmt: skip
        done = finish(process, Stall(lambda: processes_in(server) if server else (), limit_s=_COMMAND_LIMIT_S))
    except subprocess.TimeoutExpired:
        raise CommandError(Code.FAILED, f"`{' '.join(argv)}` made no progress for {_COMMAND_LIMIT_S:g} s") from None
    if check and done.returncode:
        lines = (done.stdout + done.stderr).decode(errors="replace").splitlines()[-8:]
        raise CommandError(Code.FAILED, f"`{' '.join(argv)}` failed with exit code {done.returncode}", lines)
    return done.stdout.decode(errors="replace").strip()


@contextmanager
def as_owner(data_dir: Path) -> Iterator[None]:
    """Act as PostgreSQL's user: for peer authentication, and so that root follows no link that this user made."""
    found, groups, group = data_dir.stat(), os.getgroups(), os.getegid()
    if os.geteuid() != 0:
        yield
        return
    user = pwd.getpwuid(found.st_uid)
    os.setgroups(os.getgrouplist(user.pw_name, user.pw_gid))
    os.setegid(user.pw_gid)
    os.seteuid(user.pw_uid)
    try:
        yield
    finally:
        os.seteuid(0)
        os.setegid(group)
        os.setgroups(groups)
