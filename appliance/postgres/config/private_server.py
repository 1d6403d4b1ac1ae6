"""The one launcher of servers that a job runs for itself, and the one list of what such a server may do.

The data directory may come from a backup, whose settings name another cluster's archive, commands and files. Only a
parameter of type string can name one. So each of those has its built-in default, unless it is allowed here or by the
caller. The command line overrides postgresql.conf, its includes and postgresql.auto.conf.
"""

import signal
import subprocess
import time
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import field
from functools import cache
from pathlib import Path

from appliance.frozen import frozen
from appliance.postgres.config.settings import directory_options, server_environment
from appliance.postgres.log.errors import last_words
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.files import read_text
from appliance.postgres.util.stall import Stall
from appliance.postgres.util.subprocesses import kill, run

ALLOWED = frozenset(
    {
        # The libraries that stored data and WAL may need. Without worker slots, they start no process.
        "shared_preload_libraries", "dynamic_library_path", "extension_control_path", "output_plugin_libraries",
        # How names and values are read and shown.
        "client_encoding", "datestyle", "default_table_access_method", "default_tablespace",
        "default_text_search_config", "lc_messages", "lc_monetary", "lc_numeric", "lc_time", "log_line_prefix",
        "log_timezone", "search_path", "temp_tablespaces", "timezone", "timezone_abbreviations",
    }
)  # fmt: skip
"""The string parameters that a private server takes from its data directory."""
ISOLATION: Mapping[str, str] = {
    # No network.
    "listen_addresses": "",
    "unix_socket_permissions": "0700",
    "ssl": "off",
    # Nothing acts on an archive, a publisher, or another server.
    "archive_mode": "off",
    "max_worker_processes": "0",
    "max_logical_replication_workers": "0",
    "citus.enable_ddl_propagation": "off",
    "autovacuum": "off",  # it would also run the functions of indexes
    # The host's files and memory belong to the member's own server.
    "external_pid_file": "",
    "huge_pages": "off",
    # Nothing delays or refuses the job.
    "synchronous_standby_names": "",
    "hot_standby": "off",  # so that it reports "ready" only after recovery has finished
    "recovery_min_apply_delay": "0",
    "default_transaction_read_only": "off",
    "idle_session_timeout": "0",
    "statement_timeout": "0",
    "jit": "off",
    # The job reads the log.
    "logging_collector": "off",
    "log_destination": "stderr",
    "log_min_messages": "warning",
    "lc_messages": "C",
}
"""The values that replace those of the data directory, where the built-in default would not do."""
RECOVERY_TARGETS = tuple(f"recovery_target{kind}" for kind in ("", "_lsn", "_name", "_time", "_xid"))
_LOCATIONS = frozenset({"config_file", "data_directory", "hba_file", "ident_file", "unix_socket_directories"})
"""These have no default that could be used."""
_UNTIL_END_OF_INPUT = 'exec 3<&0 </dev/null; (read -r _ <&3; kill -INT $$) & exec "$@" 3<&-'
_DESCRIBE_LIMIT_S = 60.0
_POLL_S = 0.02
_ABORT_LIMIT_S = 10.0
"""An immediate shutdown writes nothing, and PostgreSQL kills its children after 5 s."""
_STATUS_LINE = 7
"""The line's index in postmaster.pid: https://doxygen.postgresql.org/pidfile_8h.html"""


@frozen
class PrivateServer:
    """A postmaster that only this user of the host can reach. Its start and its stop last as long as they progress."""

    binaries: Binaries
    data_dir: Path
    log: Path
    socket_dir: Path = Path()
    """a relative one is inside the data directory"""
    port: int = 5432
    """only names the socket file"""
    logins: tuple[str, ...] = ()
    """the roles that may log in"""
    settings: Mapping[str, str] = field(default_factory=dict)
    """what the job needs beyond the list"""
    inherits: Collection[str] = ()
    """further parameters that keep the data directory's value"""
    environment: Mapping[str, str] = field(default_factory=dict)
    flags: tuple[str, ...] = ()

    @property
    def _hba_file(self) -> Path:
        return self.log.absolute().with_suffix(".hba")

    def argv(self) -> list[str]:
        place = {
            "unix_socket_directories": str(self.socket_dir),
            "port": str(self.port),
            "hba_file": str(self._hba_file),
            "ident_file": "/dev/null",
        }
        imposed = {**_forbidden(self.binaries), **ISOLATION, **place}
        values = {name: value for name, value in imposed.items() if name not in self.inherits}
        program = self.binaries.tool("postgres")
        return [program, *self.flags, *directory_options(self.data_dir), *as_options({**values, **self.settings})]

    def start(self, *, ends_with_caller: bool = False) -> subprocess.Popen[bytes]:
        """Start the postmaster without waiting. With `ends_with_caller`, it stops when its standard input is closed."""
        self._hba_file.write_text(hba_for(self.logins))
        wrapper = ["/bin/sh", "-c", _UNTIL_END_OF_INPUT, "sh"] if ends_with_caller else []
        with self.log.open("wb") as output:
            return subprocess.Popen(
                [*wrapper, *self.argv()],
                stdin=subprocess.PIPE if ends_with_caller else subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                cwd="/" if ends_with_caller else None,  # the shell must not count as a process of the data directory
                env={**server_environment(), **self.environment},
                start_new_session=ends_with_caller,
            )

    @contextmanager
    def running(self, subject: str = "these settings", *, discard: bool = False) -> Iterator[None]:
        """Run the server until the block ends, and remove its log. Raise PostgresError with the server's reason.

        `discard` skips the clean shutdown, for a directory that is not used again.
        """
        process = self.start()
        try:
            if not wait_until(process, lambda: is_ready(self.data_dir), "start"):
                raise PostgresError(f"PostgreSQL does not start with {subject}: {self._reason()}")
            yield
            if not discard and not shut_down(process):
                raise PostgresError(f"PostgreSQL does not stop cleanly with {subject}: {self._reason()}")
        finally:
            abort(process)
            self.log.unlink(missing_ok=True)
            self._hba_file.unlink(missing_ok=True)

    def _reason(self) -> str:
        return last_words(self.log) or "no reason was given"


def single_user(binaries: Binaries, data_dir: Path, settings: Mapping[str, str], *flags: str) -> list[str]:
    """Return the command line of single-user mode, without the name of the database.

    That mode has no socket, archiver or worker, so it needs no ISOLATION. With `archive_mode` off, the recovery of a
    member's own directory would remove WAL that is not archived yet.
    """
    options = as_options({**_forbidden(binaries), **settings})
    return [binaries.tool("postgres"), "--single", *flags, *directory_options(data_dir), *options]


def as_options(values: Mapping[str, str]) -> list[str]:
    return [f"--{name}={value}" for name, value in values.items()]


def hba_for(logins: Collection[str]) -> str:
    """The socket's permissions are the authentication."""
    return f"local all {','.join(logins)} trust\n" if logins else "local all all reject\n"


@cache
def _forbidden(binaries: Binaries) -> Mapping[str, str]:
    """Return the built-in default of each string parameter of this version that is not allowed."""
    described = run([binaries.tool("postgres"), "--describe-config"], limit_s=_DESCRIBE_LIMIT_S)
    # The columns are name, context, group, type and default.
    rows = (line.split("\t") for line in described.splitlines())
    strings = {row[0].lower(): row[4] for row in rows if row[3:4] == ["STRING"]}
    return {name: default for name, default in strings.items() if name not in ALLOWED | _LOCATIONS}


def is_ready(data_dir: Path) -> bool:
    lines = (read_text(data_dir / "postmaster.pid") or "").split("\n")
    return len(lines) > _STATUS_LINE and lines[_STATUS_LINE].strip() == "ready"


def wait_until(process: subprocess.Popen[bytes], done: Callable[[], object], work: str) -> bool:
    """Return False if the server exits first. Raise PostgresError if it stands still."""
    stall = Stall()
    while not done():
        if process.poll() is not None:
            return False
        if not stall.progresses(process.pid):
            raise PostgresError(f"PostgreSQL's {work} has made {stall.problem}")
        time.sleep(_POLL_S)
    return True


def shut_down(process: subprocess.Popen[bytes]) -> bool:
    """Stop the server, and return whether it stopped cleanly. Abort it and raise PostgresError if it stands still."""
    process.send_signal(signal.SIGINT)
    try:
        wait_until(process, lambda: False, "shutdown")
    finally:
        abort(process)
    return process.returncode == 0


def abort(process: subprocess.Popen[bytes]) -> None:
    """Stop the server in immediate mode, which also stops its children and frees its shared memory."""
    process.send_signal(signal.SIGQUIT)
    with suppress(subprocess.TimeoutExpired):
        process.wait(_ABORT_LIMIT_S)
    kill(process)
