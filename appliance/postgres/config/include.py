"""Maintain the line in postgresql.conf that includes the appliance's settings.

The last setting wins, so the include must be the last active line. The operator's own lines stay above it.
"""

import fcntl
import signal
import time
from pathlib import Path

from appliance.postgres.util.files import read_text, write_atomically

MAIN_FILE = "postgresql.conf"
INCLUDE_FILE = "appliance.conf"
REPLICATION_FILE = "pgsql_tmp.appliance.replication.conf"
"""The standby's identity and upstream. Backup tools skip this prefix, so a copy cannot pose as the member (R7b)."""
OVERRIDE_FILE = "appliance_override.conf"
"""In the state directory; see `write_override` in settings.py."""
_INCLUDE_LINE = f"include '{INCLUDE_FILE}'"
_REMARK = "# Settings of pg-appliance win over the lines above."
WRITER_IDLE_S = 10.0
"""A file that stays open but unchanged for this long is changed anyway, because a vote may need the reload."""
WAIT_LIMIT_S = 3.0
"""How long one writer may hold up starts and reloads in all. A failover may depend on them."""
_waits: dict[Path, tuple[float, float]] = {}
"""When the present writer of each file was first and last seen."""


class StillWrittenError(ValueError):
    """The action must be tried again. It is no failed start, after which the last working settings would be tried."""


def included_last(data_dir: Path) -> bool:
    lines = map(str.strip, reversed((read_text(data_dir / MAIN_FILE) or "").split("\n")))
    return next((line for line in lines if line and not line.startswith("#")), "") == _INCLUDE_LINE


def include_last(data_dir: Path) -> bool:
    """Append the include, or move it to the end. Return whether the file changed. Raises StillWrittenError."""
    if included_last(data_dir):
        return False
    check_not_being_written(data_dir)
    path = data_dir / MAIN_FILE
    if has_writer(path) and _append_include(path):
        return True
    users = [line for line in (read_text(path) or "").split("\n") if line.strip() not in {_INCLUDE_LINE, _REMARK}]
    present = "\n".join(users).rstrip("\n")
    write_atomically(path, f"{present}\n\n{_REMARK}\n{_INCLUDE_LINE}\n" if present else f"{_REMARK}\n{_INCLUDE_LINE}\n")
    return True


def check_not_being_written(data_dir: Path) -> None:
    """Raise StillWrittenError if the include is missing and cannot be added yet. PostgreSQL must not load that file."""
    path = data_dir / MAIN_FILE
    if not has_active_writer(path):
        _waits.pop(path, None)
        return
    if included_last(data_dir):
        return
    now_s = time.monotonic()
    since_s, seen_s = _waits.get(path, (now_s, now_s))
    if now_s - seen_s > WRITER_IDLE_S:  # it may be another writer
        since_s = now_s
    _waits[path] = (since_s, now_s)
    if now_s - since_s < WAIT_LIMIT_S:
        raise StillWrittenError(f"another process is writing {path}; waiting up to {WAIT_LIMIT_S:g} s for it")


def has_active_writer(path: Path) -> bool:
    return has_writer(path) and abs(time.time() - path.stat().st_mtime) < WRITER_IDLE_S


def has_writer(path: Path) -> bool:
    """Return whether a process has the file open for writing, as during `generate > postgresql.conf`.

    The kernel then refuses a read lease: https://man7.org/linux/man-pages/man2/fcntl.2.html
    """
    try:
        with path.open("rb", buffering=0) as file:
            fcntl.fcntl(file, fcntl.F_SETSIG, signal.SIGURG)  # the default signal for a broken lease is fatal
            fcntl.fcntl(file, fcntl.F_SETLEASE, fcntl.F_RDLCK)
    except BlockingIOError:
        return True
    except OSError:  # no file, another user's, or a file system without leases
        return False
    return False


def _append_include(path: Path) -> bool:
    """Change the file in place. After a rename, whatever the other process still writes would be lost."""
    try:
        with path.open("a", encoding="utf-8") as file:
            file.write(f"\n{_INCLUDE_LINE}\n")
    except PermissionError:
        return False
    return True
