"""Wait for statements on a local server for as long as the processes that run them make progress."""

import re
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from appliance.postgres.client.connection import Row, SqlConnection, ask
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.stall import Stall, server_processes

CONNECT_LIMIT_S = 120.0
_LIST_LIMIT_S = 10.0
_AWAITS_CHECKPOINT = re.compile(r"CHECKPOINT|(CREATE|ALTER|DROP) (DATABASE|TABLESPACE)")
_SESSIONS = "SELECT pid, application_name FROM pg_stat_activity"


def ask_long(
    wire: SqlConnection, sql: str, parameters: Sequence[str | None] = (), stall_s: float | None = None
) -> list[Row]:
    """Run a statement. If it stands still, close the connection and raise PostgresUnreachable."""

    def processes() -> list[int]:
        pid = wire.backend_pid
        names = [f"parallel worker for PID {pid}", *["checkpointer"] * bool(_AWAITS_CHECKPOINT.match(sql))]
        return [pid, *server_processes(_parent(pid), *names)]

    return wire.ask(sql, parameters, Stall(processes, limit_s=stall_s))


def backends(conninfo: str, *programs: str) -> list[int]:
    """List the processes of a local server that work for these client programs."""
    with suppress(PostgresError):
        return [int(pid or 0) for pid, name in ask(conninfo, _SESSIONS, limit_s=_LIST_LIMIT_S) if name in programs]
    return []


def _parent(pid: int) -> int | None:
    with suppress(OSError, IndexError):
        return int(Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()[1])
    return None
