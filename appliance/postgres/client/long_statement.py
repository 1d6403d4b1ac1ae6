"""Wait for statements on a local server for as long as the processes that run them make progress."""

import os
import re
import signal
import time
from collections.abc import Sequence
from contextlib import suppress

from appliance.postgres.client.connection import Row, SqlConnection, ask
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.process_io import children, parent, title
from appliance.postgres.util.stall import Stall, server_processes

CONNECT_LIMIT_S = 120.0
_LIST_LIMIT_S = 10.0
_QUERY_STALL_S = 20.0
_UNNOTICED_S = 2.5
"""CREATE, ALTER and DROP DATABASE wait 5 s for other sessions to end."""
_AWAITS_CHECKPOINT = re.compile(r"CHECKPOINT|(CREATE|ALTER|DROP) (DATABASE|TABLESPACE)")
_SESSIONS = "SELECT pid, application_name FROM pg_stat_activity"


def ask_long(
    wire: SqlConnection, sql: str, parameters: Sequence[str | None] = (), stall_s: float | None = None
) -> list[Row]:
    """Run a statement. If it stands still, close the connection and raise PostgresUnreachable."""

    def processes() -> list[int]:
        pid = wire.backend_pid
        names = [f"parallel worker for PID {pid}", *["checkpointer"] * bool(_AWAITS_CHECKPOINT.match(sql))]
        return [pid, *server_processes(parent(pid), *names)]

    return wire.ask(sql, parameters, Stall(processes, limit_s=stall_s))


def ask_yielding(wire: SqlConnection, sql: str, parameters: Sequence[str], cancel_limit_s: float) -> list[Row]:
    """Run a query while it progresses. Cancel a slow one if a command may need its database to be unused."""
    pid, stall, patient_s = wire.backend_pid, Stall(limit_s=_QUERY_STALL_S), time.monotonic() + _UNNOTICED_S
    wire.send(sql, parameters, stall)
    while not wire.answers_within(0.5):
        if not stall.progresses(pid) or (time.monotonic() > patient_s and _may_block(pid)):
            with suppress(OSError):
                os.kill(pid, signal.SIGINT)
            break
    return wire.answer(time.monotonic() + cancel_limit_s)


def _may_block(pid: int) -> bool:
    """Without update_process_title, nothing shows the commands of other sessions."""
    has_titles = title(pid).rstrip().endswith(("PARSE", "BIND", "SELECT", "idle"))
    return not has_titles or any(" DATABASE" in title(each) for each in children(parent(pid)))


def backends(conninfo: str, *programs: str) -> list[int]:
    """List the processes of a local server that work for these client programs."""
    with suppress(PostgresError):
        return [int(pid or 0) for pid, name in ask(conninfo, _SESSIONS, limit_s=_LIST_LIMIT_S) if name in programs]
    return []
