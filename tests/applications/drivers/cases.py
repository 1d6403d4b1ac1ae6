"""The tested drivers and pools, and the errors that each one reports on the session port in a planned switchover."""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from tests.applications.drivers.packages import go, java, node_js, odbc, php, python, ruby, rust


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
    option: str = ""
    """What `dsn` prints to turn its statement cache off. With "&", it belongs to the string."""
    keeps_statements: bool = False
    """By default, its connections stay pinned. Some other drivers close each statement after its use."""


SOCKET_ERRORS = ("connection reset", "broken pipe", "ECONNRESET", "EPIPE", "An I/O error occurred")
"""Any driver can find the connection closed before it has read the server's error."""
_SHUTDOWN = "57P01"
_PSYCOPG = ("AdminShutdown", "OperationalError")
_ASYNCPG = ("ConnectionDoesNotExistError", "InternalClientError")
_POSTGRES_JS = (_SHUTDOWN, "CONNECTION_CLOSED")
_PHP = (
    "terminating connection",
    "no connection to the server",
    "server closed the connection",
    "already an active transaction",
)
_PGX = {"option": "&statement_cache_capacity=0", "keeps_statements": True}
_JDBC = {"form": "jdbc", "parameter": "?", "option": "prepareThreshold=0", "keeps_statements": True}
_THRESHOLD = {"option": "prepare_threshold=None", "keeps_statements": True}
_EMULATED = {"parameter": "?", "option": "PDO::ATTR_EMULATE_PREPARES=true"}
LIB_PQ = Driver("pq", "lib/pq 1.10 with `database/sql`", partial(go, "pq"), ("unexpected EOF",))
DRIVERS = (
    LIB_PQ,
    Driver("pgx", "pgx 4 with `database/sql`", partial(go, "pgx"), (_SHUTDOWN,), **_PGX),
    Driver("pgxpool", "pgx 4 with `pgxpool`", partial(go, "pgxpool"), (_SHUTDOWN,), **_PGX),
    Driver("hikaricp", "PgJDBC 42.5 with HikariCP 2.7", partial(java, "Pooled.java"), (_SHUTDOWN,), **_JDBC),
    Driver("pgjdbc", "PgJDBC 42.5 without a pool", partial(java, "Pooled.java", "plain"), (_SHUTDOWN,), **_JDBC),
    Driver("tokio-postgres", "tokio-postgres 0.7", rust, ("terminating connection", "connection closed")),
    Driver(
        "psycopg_pool",
        "psycopg 3 with `psycopg_pool`",
        partial(python, "psycopg_pool"),
        _PSYCOPG,
        parameter="%s",
        **_THRESHOLD,
    ),
    Driver(
        "sqlalchemy",
        "SQLAlchemy 2 with psycopg 3",
        partial(python, "sqlalchemy"),
        ("OperationalError",),
        form="sqlalchemy",
        parameter=":key",
        **_THRESHOLD,
    ),
    Driver(
        "asyncpg",
        "asyncpg with its pool",
        partial(python, "asyncpg"),
        _ASYNCPG,
        option="statement_cache_size=0",
        keeps_statements=True,
    ),
    # asyncpg does not cache a statement of this size, and uses the unnamed one in two round trips.
    Driver("asyncpg-16kB", "asyncpg with its pool", partial(python, "asyncpg"), _ASYNCPG, padding_bytes=16 * 1024),
    Driver("node-postgres", "node-postgres 8 with its pool", partial(node_js, "pg"), (_SHUTDOWN,)),
    Driver(
        "postgres.js",
        "postgres.js 3",
        partial(node_js, "postgres"),
        _POSTGRES_JS,
        option="&prepare=false",
        keeps_statements=True,
    ),
    Driver(
        "drizzle",
        "Drizzle 0.44 with postgres.js",
        partial(node_js, "drizzle"),
        _POSTGRES_JS,
        option="&prepare=false",
        keeps_statements=True,
    ),
    Driver(
        "rails",
        "Active Record 6.1",
        ruby,
        ("PG::AdminShutdown", "PG::ConnectionBad", "PG::UnableToSend"),
        option="&prepared_statements=false",
        keeps_statements=True,
    ),
    Driver("pdo", "PDO of PHP 8.2", partial(php, "pdo"), _PHP, **_EMULATED),
    Driver("laravel", "Laravel 8's database layer", partial(php, "laravel"), _PHP, **_EMULATED),
    Driver(
        "odbc",
        "psqlODBC 13 with pyodbc",
        odbc,
        (_SHUTDOWN, "08S01", "connection has been lost", "server closed the connection"),
        parameter="?",
        option="UseServerSidePrepare=0",
    ),
)
