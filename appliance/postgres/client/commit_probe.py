"""Observe whether commits wait for synchronous standbys, without a checkpoint (R8 a, decision 0065).

PostgreSQL does not show the flag that decides this. Only the checkpointer changes it, when it processes a reload.
"""

import time

from appliance.postgres.client.connection import SqlConnection
from appliance.postgres.config import modules

OPTIONS = (
    "synchronous_commit=remote_apply",
    "log_min_messages=panic",
    "client_min_messages=error",
    f"{modules.COMMIT_WAIT_PARAMETER}=on",
)
"""For the committing session: the longest wait is the easiest to see, and its cancellation needs no message."""
MARKER = "SELECT pg_logical_emit_message(true, 'appliance', '')"
SAMPLING_S = 0.1
COMMITS = 10

_OUTSIDE_RELOAD = (
    "SELECT FROM pg_stat_get_activity(NULL) WHERE backend_type = 'checkpointer'"
    " AND (wait_event_type IN ('Activity', 'IO') OR wait_event = 'CheckpointWriteDelay')"
)
"""None of these waits occurs between reading the configuration files and updating the flag."""
_CANCEL_WAIT = (
    "SELECT pg_cancel_backend(pid) FROM pg_stat_get_activity($1::int)"
    " WHERE wait_event_type = 'IPC' AND wait_event = 'SyncRep'"  # a lightweight lock has the same name
)
_TERMINATE = "SELECT pg_terminate_backend($1::int)"


def commits_wait(observer: SqlConnection, writer: SqlConnection, limit_s: float) -> bool | None:
    """Return whether a commit of `writer` was seen to wait; None if nothing is known.

    True is a proof, and holds until an empty set is written to the files. The checkpointer is observed first, because
    it may have read an earlier empty set without having cleared the flag yet.

    False is a proof only while no standby is listed. Otherwise the waits may have been too short to see.
    """
    began_s = time.monotonic()
    while not observer.ask(_OUTSIDE_RELOAD, (), began_s + limit_s):
        if time.monotonic() > began_s + SAMPLING_S:
            return None
    for _ in range(COMMITS):
        waits = _commit(observer, writer, began_s + limit_s)
        if waits is not False or time.monotonic() > began_s + SAMPLING_S:
            return waits
    return False


def _commit(observer: SqlConnection, writer: SqlConnection, until_s: float) -> bool | None:
    pid = [str(writer.backend_pid)]
    writer.send(MARKER, (), until_s)
    while not writer.answered():
        if observer.ask(_CANCEL_WAIT, pid, until_s):
            return True
        if time.monotonic() > until_s - SAMPLING_S:
            observer.ask(_TERMINATE, pid, until_s)  # a waiting backend does not notice that its client has left
            return None
    writer.answer(until_s)
    return False
