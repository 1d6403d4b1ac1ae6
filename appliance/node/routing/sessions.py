"""The PgBouncer settings that keep the clients' sessions apart. Members and routers share them.

See docs/internals/sessions.md.
"""

import re
from collections.abc import Collection

from appliance.frozen import frozen

CARRIES_SINCE = (1, 21)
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
"""Without the module, these keep one client from weakening another's commits."""
GIVE_UP = "to pool without protection, run `appliance config set pooled_sessions=off`"
_MARKER = "appliance.pooler"
_REQUIRE_MODULE = "SET LOCAL exit_on_error = on; SHOW appliance.session_module"
"""The module defines this parameter when it takes the marker. A server that has lost the module thus serves no client.

PgBouncer ignores a mere error. The check calls no function, because an operator can revoke each of them."""
_CHECK_OF_0_5 = f" WHERE pg_catalog.current_setting(''{_MARKER}'', true) IS NOT NULL"
"""as it stands in the files that a node or router of that release has written"""
_CHECK_CLIENT = (
    "SELECT pg_catalog.set_config(name, '1s', false) FROM pg_catalog.pg_settings"
    " WHERE name = 'client_connection_check_interval' AND source = 'default'"
)
"""Makes PostgreSQL end a query whose client has left, unless the operator has set the interval anywhere.

The module does the same for marked connections."""
_SET_CHECK_INTERVAL = "BEGIN;SET client_connection_check_interval=1000;END;"
"""A module before revision 3 resets what is set after the marker. Only a statement that cannot fail may precede it."""
_DRAINABLE = "SET appliance.drainable = on"
"""Lets the module close an unmarked session between two transactions. Without revision 3, it has no effect."""
LONGEST_QUERY = 506
"""PgBouncer cannot send a longer connect_query, and then completes no server login."""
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

    mode: str = "off"
    """the setting pooled_sessions, as `marker_mode` spells it"""
    has_module: bool = False
    needs_check_interval: bool = False
    """the module is too old to set client_connection_check_interval, and the operator has set it nowhere"""
    required: bool = False
    """the cluster has protected pooled clients, so a server without the module gets none"""
    was_protected: bool = False
    """this PgBouncer has done so; its router or node sets this, never the server's member"""

    @property
    def refuses_pooled(self) -> bool:
        return self.mode != "off" and not self.has_module and (self.required or self.was_protected)

    @property
    def ignores_startup_parameters(self) -> bool:
        """Return whether clients are served without a module that reports these parameters."""
        return bool(self.why_unprotected) and not self.refuses_pooled

    @property
    def why_unprotected(self) -> str:
        if self.mode == "off":
            return "pooled_sessions is off, or the member is older than 0.5.0"
        return "" if self.has_module else "PostgreSQL runs without the session module"


def marker_mode(setting: str) -> str:
    """Spell a value of pooled_sessions for routers and modules. Those of 0.5.0 do not know `pin`."""
    return "report" if setting == "pin" else setting


def parameter_names(text: str) -> tuple[str, ...]:
    """Split a value of track_extra_parameters."""
    return tuple(re.findall(r"[a-z0-9_.]+", text.lower()))


def tracked_parameters(version: tuple[int, ...], *, has_module: bool) -> tuple[str, ...]:
    """Return the names for track_extra_parameters. PgBouncer reads that setting only at its start."""
    if version < (1, 20):
        return ()
    always = ("intervalstyle", "extra_float_digits")  # PgJDBC sends the second
    if version < CARRIES_SINCE:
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
    return accepts and version < _APPLIES_UNREPORTED_SINCE and sessions.ignores_startup_parameters


def why_not_carried(version: tuple[int, ...], tracked: Collection[str]) -> str:
    """Return why this PgBouncer cannot work with the module; empty if it can."""
    if version < CARRIES_SINCE:
        return f"PgBouncer {'.'.join(map(str, version[:2]))} is older than 1.21"
    if not set(_CARRIER) <= set(tracked):
        return "PgBouncer was started without the track_extra_parameters of this release"
    return ""


def why_closed(version: tuple[int, ...], tracked: Collection[str], sessions: Sessions) -> str:
    """Return why a pooled port refuses its clients; empty if it serves them. A reason has at most 35 characters."""
    if sessions.refuses_pooled:
        return "PostgreSQL lacks the session module"
    if sessions.mode == "off" or not sessions.was_protected or not why_not_carried(version, tracked):
        return ""
    return "PgBouncer is older than 1.21" if version < CARRIES_SINCE else "PgBouncer lacks tracked parameters"


def closing_option(reason: str, sessions: Sessions, advice: str = "use the session port") -> str:
    """Return the end of a `*` entry with which each server login fails, and gives the waiting clients the reason.

    PgBouncer passes on only the errors of a login, and keeps 99 characters of them. The query never runs. Its change
    closes the existing connections, and `has_protected` reads it after a restart of the node.
    """
    query = _REQUIRE_MODULE if sessions.was_protected else "SELECT 1"
    return f"{_as_option(query)} datestyle='{reason}; {advice}'"


def has_protected(option: str) -> bool:
    """Return whether a result of `connect_option` protects the clients, or closes a port that has."""
    return _REQUIRE_MODULE in option or _CHECK_OF_0_5 in option


def connect_option(
    version: tuple[int, ...], tracked: Collection[str], sessions: Sessions, *, dedicated: bool = False
) -> str:
    """Return the end of the `*` entry, which marks connections for the module, and ends abandoned queries."""
    if not dedicated and (reason := why_closed(version, tracked, sessions)):
        return closing_option(reason, sessions)
    if sessions.mode not in {"refuse", "report"} or why_not_carried(version, tracked):
        return session_option(sessions) if dedicated else _as_option(_CHECK_CLIENT)
    names = [name for name in tracked if name not in _CARRIER]
    if version >= _APPLIES_UNREPORTED_SINCE:  # it tracks these without being asked
        names += ["search_path", "default_transaction_read_only"]
    mode = "dedicated" if dedicated else sessions.mode
    query = f"SET {_MARKER} = '{mode} {' '.join(dict.fromkeys(names))}'"
    if sessions.has_module:
        query += f"; {_REQUIRE_MODULE}"
        extended = _SET_CHECK_INTERVAL + query if sessions.needs_check_interval else query
    else:
        extended = f"{query}; {_CHECK_CLIENT}"
    return _as_option(extended if len(extended) <= LONGEST_QUERY else query)


def session_option(sessions: Sessions) -> str:
    """Return the end of an unmarked `*` entry whose clients each keep their server connection."""
    return _as_option(_CHECK_CLIENT if sessions.mode == "off" else f"{_DRAINABLE}; {_CHECK_CLIENT}")


def marks(option: str) -> bool:
    """Return whether a result of `connect_option` marks the connections for the module."""
    return f"SET {_MARKER}" in option


def marker_in(option: str) -> str:
    """Return the value with which an entry marks its connections; empty if it does not."""
    found = re.search(f"SET {re.escape(_MARKER)} = ''([^']*)''", option)
    return found[1] if found else ""


def _as_option(query: str) -> str:
    escaped = query.replace("'", "''")
    return f" connect_query='{escaped}'"
