"""Wait for and stop a postmaster that a job runs for itself. Its start and its stop last as long as they progress."""

import signal
import subprocess
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.files import read_text
from appliance.postgres.util.stall import Stall
from appliance.postgres.util.subprocesses import kill

_POLL_S = 0.02
_ABORT_LIMIT_S = 10.0
"""An immediate shutdown writes nothing, and PostgreSQL kills its children after 5 s."""
_STATUS_LINE = 7
"""The line's index in postmaster.pid: https://doxygen.postgresql.org/pidfile_8h.html"""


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
