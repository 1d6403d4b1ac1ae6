"""The PgBouncer settings that keep the clients' sessions apart. Members and routers share them.

See docs/internals/sessions.md.
"""

import re
from collections.abc import Collection, Mapping

from appliance.cluster.pg_syntax import literal
from appliance.frozen import frozen

POOLS_SINCE = (1, 24)
_CARRIES_SINCE = (1, 21)
_APPLIES_UNREPORTED_SINCE = (1, 26)
PIECES = tuple(f"appliance.s{number}" for number in range(43))
"""The module reports a client's settings in these parameters."""
_CARRIER = ("is_superuser", *PIECES)
STARTUP_PARAMETERS = (
    "search_path",
    "statement_timeout",
    "lock_timeout",
    "idle_in_transaction_session_timeout",
    "transaction_timeout",
    "default_transaction_isolation",
    "jit",
    "work_mem",
    "plan_cache_mode",
    "client_min_messages",
    "bytea_output",
)
"""A client may send these when it connects. PgBouncer refuses the parameters that it does not track."""
RESET_QUERY = "RESET synchronous_commit"
RESET_SETTINGS = f"server_reset_query = {RESET_QUERY}\nserver_reset_query_always = 1\n"
"""With pooled_sessions off, these keep one client from weakening another's commits."""
STATEMENTS = "max_prepared_statements"
_MARKER = "appliance.pooler"
_OPTION = "option:"
_REQUIRE_MODULE = "SET LOCAL exit_on_error = on; SHOW appliance.session_module"
"""The module defines this parameter when it takes the marker. A server that has lost the module thus serves no client.

PgBouncer ignores a mere error. The check calls no function, because an operator can revoke each of them."""
_REQUIRE_PRIMARY = "SET LOCAL exit_on_error = on; SET LOCAL transaction_read_only = off; SET LOCAL exit_on_error = off"
"""Only a server in recovery refuses the second statement. It must precede every query."""
_CHECK_CLIENT = (
    "SELECT pg_catalog.set_config(name, '1s', false) FROM pg_catalog.pg_settings"
    " WHERE name = 'client_connection_check_interval' AND source = 'default'"
)
"""Makes PostgreSQL end a query whose client has left, unless the operator has set the interval anywhere.

The module does the same for marked connections."""
_DRAINABLE = "SET appliance.drainable = on"
"""Lets the module close an unmarked session between two transactions. Without revision 3, it has no effect."""
SESSION_RESET_QUERY = (
    "BEGIN; SET SESSION AUTHORIZATION DEFAULT; RESET ALL; CLOSE ALL; DEALLOCATE ALL; UNLISTEN *;"
    " SELECT pg_catalog.pg_advisory_unlock_all(); DISCARD PLANS; DISCARD TEMP; DISCARD SEQUENCES; COMMIT;"
    f" {_CHECK_CLIENT}"
)
"""DISCARD ALL also resets the interval, and no statement can follow it. This is its documented equivalent:
https://www.postgresql.org/docs/current/sql-discard.html"""


@frozen
class Sessions:
    """What the server behind a PgBouncer offers."""

    mode: str = "report"
    """the setting pooled_sessions, as `marker_mode` spells it"""
    has_module: bool = False
    """a module that pins; an older one does not count"""
    required: bool = True
    """makes a router of 0.6.0 close its pooled ports on a server without the module"""

    @property
    def uses_module(self) -> bool:
        return self.has_module and self.mode != "off"


@frozen
class PoolOptions:
    """What the module must know of a PgBouncer's own settings."""

    shares_statements: bool = False
    """by the operator's choice"""
    port: int = 0
    size: int = 0
    """of each pool; 0 if a router sizes it"""

    @property
    def words(self) -> list[str]:
        words = [f"{_OPTION}shared_statements"] if self.shares_statements else []
        return [*words, f"{_OPTION}pool:{self.port}:{self.size}"] if self.size else words


def pool_size(settings: Mapping[str, str]) -> int:
    """Return the lowest of the limits that these settings give a pool; 0 if there is none."""
    limits = (settings.get(name, "") for name in ("default_pool_size", "max_user_connections", "max_db_connections"))
    return min((int(limit) for limit in limits if limit.isdecimal() and int(limit)), default=0)


def statements_line(version: tuple[int, ...], sessions: Sessions) -> str:
    """Let PgBouncer share prepared statements only without the module, which pins their clients (decision 0104)."""
    if version < _CARRIES_SINCE:
        return ""
    return f"{STATEMENTS} = {200 if sessions.mode == 'off' else 0}\n"


def marker_mode(setting: str) -> str:
    """Spell a value of pooled_sessions as the module knows it."""
    return "report" if setting == "pin" else setting


def parameter_names(text: str) -> tuple[str, ...]:
    """Split a value of track_extra_parameters."""
    return tuple(re.findall(r"[a-z0-9_.]+", text.lower()))


def tracked_parameters(version: tuple[int, ...], *, has_module: bool) -> tuple[str, ...]:
    """Return the names for track_extra_parameters. PgBouncer reads that setting only at its start."""
    if version < (1, 20):
        return ()
    always = ("intervalstyle", "extra_float_digits")  # PgJDBC sends the second
    if version < _CARRIES_SINCE:
        return always
    if has_module or version >= _APPLIES_UNREPORTED_SINCE:
        return (*always, *STARTUP_PARAMETERS, *_CARRIER)
    return (*always, *_CARRIER)


def tracking_line(names: Collection[str]) -> str:
    """PgBouncer reports a parameter to its clients as it is spelled here."""
    spelled = ("IntervalStyle" if name == "intervalstyle" else name for name in dict.fromkeys(names))
    return f"track_extra_parameters = {', '.join(spelled)}\n" if names else ""


def drops_startup_parameters(version: tuple[int, ...], tracked: Collection[str], sessions: Sessions) -> bool:
    """Return whether PgBouncer must be restarted: before 1.26, it accepts and ignores what no module reports."""
    accepts = set(STARTUP_PARAMETERS) <= set(tracked)
    return accepts and version < _APPLIES_UNREPORTED_SINCE and not sessions.uses_module


def _carries(version: tuple[int, ...], tracked: Collection[str]) -> bool:
    return version >= _CARRIES_SINCE and set(_CARRIER) <= set(tracked)


def why_not_pooled(version: tuple[int, ...], tracked: Collection[str], sessions: Sessions) -> str:
    """Return why a pooled port gives each client its own server connection; empty if it pools by transaction."""
    if sessions.mode == "off":
        return ""
    if version < POOLS_SINCE:
        return f"PgBouncer {'.'.join(map(str, version[:2]))} is older than 1.24"
    if not sessions.has_module:
        return "PostgreSQL runs without the session module"
    return "" if _carries(version, tracked) else "PgBouncer was started without the track_extra_parameters it needs"


def has_protected(option: str) -> bool:
    """Return whether an entry's connections are marked for the module, and end on a server without it."""
    return marks(option) and _REQUIRE_MODULE in option


def connect_option(
    version: tuple[int, ...], tracked: Collection[str], sessions: Sessions, pool: PoolOptions | None
) -> str:
    """Return the end of the `*` entry, which marks connections for the module, and ends abandoned queries.

    Without a `pool`, each client keeps its server connection.
    """
    if not sessions.uses_module or not _carries(version, tracked):
        return session_option(sessions) if pool is None else _as_option(_CHECK_CLIENT)
    names = [name for name in tracked if name not in _CARRIER]
    if version >= _APPLIES_UNREPORTED_SINCE:  # it tracks these without being asked
        names += ["search_path", "default_transaction_read_only"]
    words = ["dedicated"] if pool is None else [sessions.mode, *pool.words]
    return _as_option(f"SET {_MARKER} = '{' '.join([*words, *dict.fromkeys(names)])}'; {_REQUIRE_MODULE}")


def read_only(option: str, *, on_standby: bool) -> str:
    """Extend a result of `connect_option`, so that its connections never write. A standby can be promoted.

    The module enforces that. Without it, only the default is set.
    """
    default = "" if on_standby and marks(option) else "SET default_transaction_read_only = on; "
    return option.replace("connect_query='", f"connect_query='{default}SET appliance.read_only = on; ", 1)


def on_primary(option: str) -> str:
    """Extend a result of `connect_option`, so that a former primary serves no client with its outdated rows."""
    return option.replace("connect_query='", f"connect_query='{_REQUIRE_PRIMARY}; ", 1)


def session_option(sessions: Sessions) -> str:
    """Return the end of an unmarked `*` entry whose clients each keep their server connection."""
    return _as_option(_CHECK_CLIENT if sessions.mode == "off" else f"{_DRAINABLE}; {_CHECK_CLIENT}")


def marks(option: str) -> bool:
    """Return whether a result of `connect_option` marks the connections for the module."""
    return f"SET {_MARKER}" in option


def marker_in(option: str) -> list[str]:
    """Return the mode and the parameters with which an entry marks its connections."""
    found = re.search(f"SET {re.escape(_MARKER)} = ''([^']*)''", option)
    return [word for word in found[1].split() if not word.startswith(_OPTION)] if found else []


def _as_option(query: str) -> str:
    return f" connect_query={literal(query)}"
