"""Terminate the clients that a closed connection gate would reject, before a promotion (R5a)."""

import os
import signal
from contextlib import suppress
from pathlib import Path

from appliance.guard.linux import living
from appliance.postgres.client.monitor import Monitor

_ESTABLISHED = (
    "SELECT pid FROM pg_stat_activity WHERE usename IS NOT NULL OR backend_type NOT IN ('client backend', 'walsender')"
)


def end_clients(monitor: Monitor, postmaster: int) -> None:
    """Signal the application sessions, and all connections that are still authenticating. Do not wait for them.

    A backend authenticates by the rules that were loaded at its fork, and SQL may not list it until it has finished.
    Its socket distinguishes it from a background worker that SQL does not list either.
    """
    children = {process.pid for process in living() if process.parent == postmaster}
    established = {int(row[0] or 0) for row in monitor.execute(_ESTABLISHED)}
    inherited = _sockets(postmaster)
    for pid in children - established:
        if _sockets(pid) - inherited:
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGTERM)
    monitor.end_applications()


def _sockets(pid: int) -> set[str]:
    targets = set()
    with suppress(OSError):  # the process has exited
        for descriptor in Path(f"/proc/{pid}/fd").iterdir():
            with suppress(FileNotFoundError):
                targets.add(os.readlink(descriptor))
    return {target for target in targets if target.startswith("socket:")}
