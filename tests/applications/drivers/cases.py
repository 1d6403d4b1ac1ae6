"""The tested drivers and pools, and the errors that each one reports on the session port in a planned switchover."""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from tests.applications.drivers.packages import go, java, node_js, python, rust


@dataclass(frozen=True)
class Driver:
    name: str
    title: str
    """Its row in the manual."""
    argv: Callable[[], list]
    errors: tuple[str, ...]
    """Each error contains one of these texts. The manual lists them."""
    form: str = "uri"
    """Of the printed string."""
    parameter: str = "$1"
    padding_bytes: int = 0


SOCKET_ERRORS = ("connection reset", "broken pipe", "ECONNRESET", "EPIPE", "An I/O error occurred")
"""Any driver can find the connection closed before it has read the server's error."""
_SHUTDOWN = "57P01"
_PSYCOPG = ("AdminShutdown", "OperationalError")
_ASYNCPG = ("ConnectionDoesNotExistError", "InternalClientError")
LIB_PQ = Driver("pq", "lib/pq 1.10 with `database/sql`", partial(go, "pq"), ("unexpected EOF",))
DRIVERS = (
    LIB_PQ,
    Driver("pgx", "pgx 4 with `database/sql`", partial(go, "pgx"), (_SHUTDOWN,)),
    Driver("pgxpool", "pgx 4 with `pgxpool`", partial(go, "pgxpool"), (_SHUTDOWN,)),
    Driver(
        "hikaricp",
        "PgJDBC 42.5 with HikariCP 2.7",
        partial(java, "Pooled.java"),
        (_SHUTDOWN,),
        form="jdbc",
        parameter="?",
    ),
    Driver("tokio-postgres", "tokio-postgres 0.7", rust, ("terminating connection", "connection closed")),
    Driver("psycopg_pool", "psycopg 3 with `psycopg_pool`", partial(python, "psycopg_pool"), _PSYCOPG, parameter="%s"),
    Driver(
        "sqlalchemy",
        "SQLAlchemy 2 with psycopg 3",
        partial(python, "sqlalchemy"),
        ("OperationalError",),
        form="sqlalchemy",
        parameter=":key",
    ),
    Driver("asyncpg", "asyncpg with its pool", partial(python, "asyncpg"), _ASYNCPG),
    # asyncpg does not cache a statement of this size, and uses the unnamed one in two round trips.
    Driver("asyncpg-16kB", "asyncpg with its pool", partial(python, "asyncpg"), _ASYNCPG, padding_bytes=16 * 1024),
    Driver("node-postgres", "node-postgres 8 with its pool", node_js, (_SHUTDOWN,)),
)
