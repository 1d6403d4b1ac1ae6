"""The statements that prepare logical slots before a new primary opens (R21)."""

import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing

from appliance.cluster.lsn import parse_lsn
from appliance.postgres.client.connection import SqlConnection
from appliance.postgres.client.monitor import Monitor
from appliance.postgres.client.session import open_session
from appliance.postgres.util.errors import PostgresError

WORKER = "appliance_slots"
"""The application_name of the sessions that may hold a slot."""
CONNECT_LIMIT_S = 2.0
_FLAG_LIMIT_S = 2.0
_FLAG_SESSIONS = 4
"""PostgreSQL syncs four files and directories for each flag, and concurrent syncs share a journal commit."""
_FLAGS_PER_SESSION = 8
END_READER = (
    "SELECT pg_terminate_backend(pid, $3) FROM pg_replication_slots JOIN pg_stat_replication ON pid = active_pid"
    " WHERE slot_name = $1::name AND application_name <> $2"
)


def skip_wal(monitor: Monitor) -> int:
    """Leave at least one whole segment without a commit. Return where new WAL starts."""
    monitor.execute("SELECT pg_switch_wal()")
    monitor.mark_wal()  # a switch does nothing in an empty segment
    monitor.execute("SELECT pg_switch_wal()")
    ((lsn,),) = monitor.execute("SELECT pg_current_wal_flush_lsn()")
    return parse_lsn(lsn) if lsn else 0


def set_flags(monitor: Monitor, database: str, names: Sequence[str], between: Callable[[], None]) -> None:
    """Set the `failover` flag. The command waits for the slot, so it gets it before the consumer can reconnect."""
    conninfo = monitor.conninfo(dbname=database, replication="database", application_name=WORKER)
    with ExitStack() as stack:
        until_s, wires = time.monotonic() + CONNECT_LIMIT_S, []
        for _ in range(min(_FLAG_SESSIONS, 1 + len(names) // _FLAGS_PER_SESSION)):
            try:
                wires.append(stack.enter_context(closing(open_session(conninfo, until_s, plain=True))))
            except PostgresError:
                if not wires:  # otherwise max_wal_senders is reached, and one session is enough
                    raise
        for first in range(0, len(names), len(wires)):
            _set_together(monitor, list(zip(wires, names[first:], strict=False)))
            between()


def _set_together(monitor: Monitor, batch: Sequence[tuple[SqlConnection, str]]) -> None:
    until_s = time.monotonic() + _FLAG_LIMIT_S
    for wire, name in batch:
        wire.send(f'ALTER_REPLICATION_SLOT "{name}" (FAILOVER true)', (), until_s)
    for wire, name in batch:
        while not wire.answers_within(0.05) and time.monotonic() < until_s:
            monitor.execute(END_READER, [name, WORKER, "0"])
        wire.answer(until_s)
