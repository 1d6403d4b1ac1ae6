"""Detect a package update that has replaced the executable of the running PostgreSQL."""

import os
from collections.abc import Iterator

from appliance.ha.model.observation import Alert, PostmasterSeen

_DELETED = " (deleted)"


def is_replaced(pid: int) -> bool:
    """Return whether another file has taken the place of the process's executable, so that a restart would run it."""
    try:
        program = os.readlink(f"/proc/{pid}/exe")
    except OSError:  # it has just exited
        return False
    return program.endswith(_DELETED) and os.access(program.removesuffix(_DELETED), os.X_OK)


def outdated_alerts(postmaster: PostmasterSeen | None) -> Iterator[Alert]:
    if postmaster is not None and postmaster.outdated:
        message = "PostgreSQL was updated but not restarted, so it may be unable to load libraries such as PL/pgSQL"
        yield Alert("postgresql.outdated", message, "run `appliance restart --all --rolling`")
