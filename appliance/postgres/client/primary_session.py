"""A superuser's session for background work that writes on the local primary."""

import time
from collections.abc import Mapping, Sequence

from appliance.postgres.client.conninfo import SESSION_DEFAULTS, keywords
from appliance.postgres.client.session import open_session
from appliance.postgres.config.settings import ADMITS, SUPERUSER
from appliance.postgres.util.errors import PostgresError

LIMIT_S = 30.0
_CONNECT_LIMIT_S = 5.0
_OPTIONS = (
    *SESSION_DEFAULTS,
    "session_preload_libraries=",
    "client_min_messages=error",
    "synchronous_commit=on",
    "client_connection_check_interval=1s",  # a statement that this node has given up releases its locks
)
_IS_OPEN = (
    f"SELECT NOT pg_is_in_recovery() AND current_setting('{ADMITS}') = 'on',"
    " (SELECT set_config('event_triggers', 'on', false) WHERE current_setting('event_triggers', true) = 'off')"
)
"""Only the login skips event triggers. Those that audit or forbid DDL apply to this session too."""


class PrimarySession:
    """Exists only on a primary with an open connection gate, which stays open until PostgreSQL stops (R5a).

    Not thread-safe. Every method but `close` raises PostgresError.
    """

    def __init__(
        self, database: str, target: Mapping[str, str], options: Sequence[str], login_limit_s: float | None = None
    ) -> None:
        """`login_limit_s` limits the login and the first statement, each on its own."""
        self.database, given = database, {"user": SUPERUSER, "dbname": database, **target}
        given["options"] = " ".join(f"-c {each}" for each in (*_OPTIONS, *options))
        self.wire = open_session(keywords(given), time.monotonic() + (login_limit_s or _CONNECT_LIMIT_S))
        if self.ask(_IS_OPEN, limit_s=login_limit_s or LIMIT_S)[0][0] != "t":
            self.close()
            raise PostgresError("PostgreSQL is not an open primary")

    def ask(self, sql: str, *parameters: object, limit_s: float = LIMIT_S) -> list[list[str]]:
        """NULL is returned as an empty string."""
        rows = self.wire.ask(sql, [str(each) for each in parameters], time.monotonic() + limit_s)
        return [[value or "" for value in row] for row in rows]

    def column(self, sql: str, *parameters: object, limit_s: float = LIMIT_S) -> list[str]:
        return [row[0] for row in self.ask(sql, *parameters, limit_s=limit_s)]

    def set_local(self, name: str, seconds: float) -> None:
        self.ask("SELECT set_config($1, $2, true)", name, max(1, round(seconds * 1000)))

    def close(self) -> None:
        self.wire.close()


def reason(error: PostgresError) -> str:
    return " ".join(" ".join(error.lines[:3]).removeprefix("ERROR:").split())[:400] or str(error)
