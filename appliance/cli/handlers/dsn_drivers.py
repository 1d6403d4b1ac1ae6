"""Convert libpq connection keywords to the syntax of other drivers and frameworks."""

import json
from collections.abc import Mapping
from urllib.parse import quote, urlencode

from appliance.cli.term.exits import Code, CommandError
from appliance.cluster.addresses import is_host, join_address
from appliance.cluster.pg_syntax import quoted

Pairs = Mapping[str, str]
JDBC_UNPINNED = {"prepareThreshold": "0"}
_UNPINNED = (
    ("psycopg", "pass prepare_threshold=None to connect(), or in SQLAlchemy's connect_args"),
    ("asyncpg", "pass statement_cache_size=0 to connect()"),
    ("PgJDBC", "use --format jdbc, which has prepareThreshold=0"),
    ("pgx 5", "append &default_query_exec_mode=describe_exec"),
    ("pgx 4", "append &statement_cache_capacity=0"),
    ("postgres.js", "append &prepare=false"),
    ("Rails", "append &prepared_statements=false"),
    ("PHP", "set PDO::ATTR_EMULATE_PREPARES=true"),
    ("psqlODBC", "set UseServerSidePrepare=0"),
)
"""The session module's error names the same options; see limits.c."""
_NPGSQL_SSL_MODES = {"disable": "Disable", "require": "Require", "verify-full": "VerifyFull"}


def pooling_note() -> list[str]:
    """Name the options without which a driver's connections are pinned on a pooled port."""
    heading = "appliance: a driver that keeps prepared statements keeps its server connection too; to share it:"
    return [heading, *(f"  {driver}: {option}" for driver, option in _UNPINNED)]


def service(pairs: Pairs) -> list[str]:
    """https://www.postgresql.org/docs/current/libpq-pgservice.html"""
    _hosts(pairs)
    return [f"[{pairs['dbname']}]", *(f"{key}={value}" for key, value in pairs.items())]


def jdbc(pairs: Pairs) -> list[str]:
    """https://jdbc.postgresql.org/documentation/use/#connection-fail-over"""
    targets = {"read-write": "primary", "prefer-standby": "preferSecondary", "any": "any"}
    query = {key: pairs[key] for key in ("user", "password", "sslmode", "sslrootcert", *JDBC_UNPINNED) if key in pairs}
    if "target_session_attrs" in pairs:
        query |= {
            "targetServerType": targets[pairs["target_session_attrs"]],
            "connectTimeout": pairs["connect_timeout"],
            "hostRecheckSeconds": "1",
            "tcpKeepAlive": "true",
        }
    return [f"jdbc:postgresql://{_places(pairs)}/{quote(pairs['dbname'], safe='')}?{urlencode(query)}"]


def npgsql(pairs: Pairs) -> list[str]:
    """Format for Npgsql, which rejects a target session attribute if there is only one host.

    https://www.npgsql.org/doc/failover-and-load-balancing.html
    """
    options = {
        "Host": _places(pairs),
        "Database": pairs["dbname"],
        "Username": pairs.get("user"),
        "Password": pairs.get("password"),
        "Target Session Attributes": pairs["target_session_attrs"] if "," in pairs["host"] else None,
        "SSL Mode": _NPGSQL_SSL_MODES[pairs["sslmode"]] if "sslmode" in pairs else None,
        "Root Certificate": pairs.get("sslrootcert"),
        "SSL Certificate": pairs.get("sslcert"),
        "SSL Key": pairs.get("sslkey"),
        "Timeout": pairs.get("connect_timeout"),
        "Host Recheck Seconds": "1",
    }
    return [";".join(f"{key}={_for_ado(value)}" for key, value in options.items() if value)]


def sqlalchemy(pairs: Pairs) -> list[str]:
    """https://docs.sqlalchemy.org/en/20/dialects/postgresql.html#specifying-multiple-fallback-hosts"""
    rest = dict(pairs)
    user, password, database = (quote(rest.pop(key, ""), safe="") for key in ("user", "password", "dbname"))
    return [f"postgresql+psycopg://{user}{':' if password else ''}{password}@/{database}?{urlencode(rest, safe=',')}"]


def django(pairs: Pairs) -> list[str]:
    """Format an entry for Django's DATABASES setting."""
    rest = dict(pairs)
    own = {key.upper().removeprefix("DB"): rest.pop(key, "") for key in ("dbname", "user", "password", "host", "port")}
    return json.dumps({"ENGINE": "django.db.backends.postgresql", **own, "OPTIONS": rest}, indent=4).splitlines()


def _hosts(pairs: Pairs) -> list[str]:
    """Refuse a host that these formats cannot quote. Releases before 0.3.0 announce any text."""
    hosts = pairs["host"].split(",")
    for host in (host for host in hosts if not is_host(host)):
        raise CommandError(Code.FAILED, f"{host!r} is not a valid host; correct that member's node.yml")
    return hosts


def _places(pairs: Pairs) -> str:
    return ",".join(map(join_address, _hosts(pairs), map(int, pairs["port"].split(","))))


def _for_ado(value: str) -> str:
    return quoted(value) if set(value) & set(";'\" ") else value


SPELLINGS = {spell.__name__: spell for spell in (service, jdbc, npgsql, sqlalchemy, django)}
