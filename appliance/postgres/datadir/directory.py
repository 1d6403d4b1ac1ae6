"""Inspect the data directory: what it contains, whether a postmaster runs in it, and its control data."""

import os
from contextlib import closing
from functools import lru_cache
from pathlib import Path
from socket import AF_UNIX, SocketType

from appliance.frozen import frozen
from appliance.ha.model.disk.directory_kind import DirectoryKind
from appliance.postgres.datadir.control import ControlData, read_control
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.files import remove_durably


@frozen
class Directory:
    kind: DirectoryKind
    control: ControlData | None = None
    """If None for a cluster, `problem` has the reason. Cached while a postmaster runs; see `inspect`."""
    standby_signal: bool = False
    postmaster_pid: int | None = None
    """The live postmaster that runs in this directory."""
    rewind_unfinished: bool = False
    """A rewind started and did not complete, so the directory must be reinitialized."""
    problem: str = ""


def inspect(data_dir: Path, binaries: Binaries, *, afresh: bool = False) -> Directory:
    """Inspect the directory without changing it. The control data are cached until the file changes.

    A postmaster rewrites the file at every checkpoint, so while one runs, the data stay as first read. Pass `afresh` to
    get current WAL positions, or to see that it has shut down while it still waits for other processes.
    """
    try:
        names = {entry.name for entry in os.scandir(data_dir)}
    except FileNotFoundError:
        return Directory(DirectoryKind.MISSING, rewind_unfinished=rewind_mark(data_dir).exists())
    except OSError as error:
        return Directory(DirectoryKind.FOREIGN, problem=f"{data_dir} cannot be read: {error.strerror}")
    if not names:
        return Directory(DirectoryKind.EMPTY)
    if "PG_VERSION" not in names:
        return Directory(
            DirectoryKind.FOREIGN, problem=f"{data_dir} is not empty and is not a PostgreSQL data directory"
        )
    try:
        pid = postmaster_pid(data_dir)
    except OSError as error:
        return Directory(DirectoryKind.CLUSTER, problem=f"{data_dir}/postmaster.pid cannot be read: {error.strerror}")
    control, problem = _identity(data_dir, binaries, None if afresh else pid)
    return Directory(
        DirectoryKind.CLUSTER,
        control=control,
        standby_signal="standby.signal" in names,
        postmaster_pid=pid,
        rewind_unfinished=rewind_mark(data_dir).exists(),
        problem=problem,
    )


def _identity(data_dir: Path, binaries: Binaries, pid: int | None) -> tuple[ControlData | None, str]:
    try:
        major = int((data_dir / "PG_VERSION").read_text().strip())
    except (OSError, ValueError) as error:
        return None, f"{data_dir}/PG_VERSION cannot be read: {error}"
    if major != binaries.major:
        programs = f"the programs in {binaries.directory} are version {binaries.version}"
        wrong = f"{data_dir} was created by PostgreSQL {major}, but {programs}"
        return None, f"{wrong}; set postgresql.bin_dir to PostgreSQL {major}"
    try:
        written = (data_dir / "global" / "pg_control").stat()
        key = (pid, 0) if pid else (written.st_ino, written.st_mtime_ns)
        return _control(binaries, data_dir, key), ""
    except (OSError, PostgresError) as error:
        return None, str(error)


@lru_cache(maxsize=4)
def _control(binaries: Binaries, data_dir: Path, key: tuple[int, int]) -> ControlData:  # noqa: ARG001
    return read_control(binaries, data_dir)


def postmaster_pid(data_dir: Path) -> int | None:
    """Return the PID of the postmaster in this directory, however it was started. A reused PID is ignored.

    Raise OSError if postmaster.pid cannot be read, as in another user's directory.
    """
    try:
        pid = int((data_dir / "postmaster.pid").read_text().split("\n", 1)[0])
    except (FileNotFoundError, ValueError):
        return None
    try:
        return pid if pid > 0 and os.path.samefile(f"/proc/{pid}/cwd", data_dir) else None
    except (FileNotFoundError, ProcessLookupError):
        return None
    except PermissionError:  # another user's process; PostgreSQL runs only as the owner of its directory
        return None if data_dir.stat().st_uid == os.geteuid() else pid


def processes_in(data_dir: Path) -> list[int]:
    """List the processes with this working directory, as the postmaster and all its children have."""
    return [int(name) for name in os.listdir("/proc") if name.isdecimal() and lives_in(name, data_dir)]


def lives_in(pid: str, data_dir: Path) -> bool:
    try:
        return os.path.samefile(f"/proc/{pid}/cwd", data_dir)
    except OSError:  # gone, or another user's
        return False


def remove_stale_lock(data_dir: Path, socket: Path | None = None) -> bool:
    """Remove a dead server's postmaster.pid and socket lock file. Return whether any was removed.

    PostgreSQL refuses to start if a power failure has left one empty or torn, or if the PID in it belongs to any
    process of this user: a zombie, or a new process. Do not call this while a start is in progress.
    """
    locks = [lock for lock in (data_dir / "postmaster.pid", *_lock_of(socket, data_dir)) if lock.exists()]
    if not locks or postmaster_pid(data_dir) or any(map(_is_postgres, processes_in(data_dir))):
        return False
    for lock in locks:
        remove_durably(lock)
    return True


def _is_postgres(pid: int) -> bool:
    """Distinguish a server process from an operator's shell in the same directory."""
    try:
        return Path(f"/proc/{pid}/comm").read_bytes().startswith((b"postgres", b"postmaster"))
    except (FileNotFoundError, ProcessLookupError):
        return False


def _lock_of(socket: Path | None, data_dir: Path) -> list[Path]:
    """Return the socket's lock file, unless another server may hold it."""
    if socket is None:
        return []
    lock = socket.with_name(f"{socket.name}.lock")
    try:
        pid, directory, *_ = os.fsdecode(lock.read_bytes().partition(b"\0")[0] + b"\n").split("\n")
        if os.path.exists(directory) and os.path.samefile(directory, data_dir):
            return [lock]
        held = lock.stat().st_uid not in {0, os.geteuid()} or (
            directory and pid.isdecimal() and lives_in(pid, Path(directory))
        )
        return [] if held or _accepts_connections(socket) else [lock]
    except OSError:
        return []


def _accepts_connections(socket: Path) -> bool:
    """Detect a server, even one in another PID namespace. Raise OSError if the answer is unknown."""
    with closing(SocketType(AF_UNIX)) as connection:
        connection.setblocking(False)
        try:
            connection.connect(str(socket))
        except (FileNotFoundError, ConnectionRefusedError):
            return False
        return True


def beside(data_dir: Path, suffix: str) -> Path:
    """Return a sibling path on the data directory's own file system, even if `data_dir` is a symbolic link."""
    return Path(f"{os.path.realpath(data_dir)}.{suffix}")


def rewind_mark(data_dir: Path) -> Path:
    """Return the path of the rewind mark. It is outside the data directory, where pg_rewind would remove it."""
    return beside(data_dir, "rewinding")
