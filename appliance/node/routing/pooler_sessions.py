"""Choose the pool mode and session settings of a member's PgBouncer, whose main file belongs to the operator."""

from collections.abc import Collection, Mapping
from pathlib import Path

from appliance.node.routing import own_entries, sessions
from appliance.node.routing.console import Console
from appliance.node.routing.pgbouncer_version import parse_version
from appliance.node.routing.sessions import (
    RESET_QUERY,
    RESET_SETTINGS,
    SESSION_RESET_QUERY,
    STATEMENTS,
    PoolOptions,
    Sessions,
)
from appliance.words import escaped

_SHARED_MODES = frozenset({"transaction", "statement"})
_MOST_NAMES = 3


class PoolerSessions:
    def __init__(self, console: Console, listen_file: Path, databases_file: Path) -> None:
        """Start from what an earlier node process has written, because PgBouncer may be down."""
        self._console = console
        self._listen_file = listen_file
        self._databases_file = databases_file
        self.settings = listen_file.read_text("utf-8").partition("\n")[2]
        """for the [pgbouncer] section"""
        entry = databases_file.read_text("utf-8").rstrip()
        _, keyword, query = entry.partition(" connect_query=")
        self.connect_option = keyword + query
        self.pool_mode = own_entries.pool_mode(entry)
        """of the node's entry; empty: PgBouncer's global mode"""
        self.needs_restart = False
        self.not_pooled = ""
        """why each client gets its own server connection"""
        self.closed = ""
        """why its port is closed: the operator's settings would mix the clients' sessions"""
        self._has_own_reset_query = False
        self._sharing: tuple[int, bool] | None = None
        """the process that was checked last, and whether it shared prepared statements"""

    @property
    def entry_options(self) -> str:
        mode = f" pool_mode={self.pool_mode}" if self.pool_mode else ""
        return mode + self.connect_option

    def choose(self, offered: Sessions) -> None:
        """Raises PostgresError."""
        version = parse_version(self._console.run("SHOW VERSION")[0]["version"])
        running = self._console.settings()
        users = {row["name"]: row["pool_mode"] for row in self._console.run("SHOW USERS") if row["pool_mode"]}
        conffile = Path(running.get("conffile", ""))
        tracked = sessions.parameter_names(running.get("track_extra_parameters", ""))

        wants_sessions = own_entries.global_pool_mode(conffile) == "session"
        self.not_pooled = "" if wants_sessions else _why_not_pooled(version, tracked, offered, users)
        is_pooled = not wants_sessions and not self.not_pooled
        mode = "transaction" if is_pooled else "session"
        # After a mere reload, a connected client would go on without its session's state.
        self.needs_restart |= bool(self.connect_option) and mode != (self.pool_mode or running["pool_mode"])
        sharing = (self._console.pid, is_pooled and running.get(STATEMENTS, "0") != "0")
        self.needs_restart |= self._sharing == (sharing[0], not sharing[1])  # or without its statements
        self._sharing = None if self.needs_restart else sharing
        self.pool_mode = mode
        if is_pooled:
            self.connect_option = sessions.connect_option(version, tracked, offered, self._pool_options(running))
        else:
            self.connect_option = sessions.session_option(offered)
        self.closed = "" if offered.mode == "off" else self._why_closed(conffile, running["pool_mode"], users)

        in_use = offered if is_pooled else Sessions()
        # A list in the main file stays in force after a restart, so only the node's own list justifies one.
        if "track_extra_parameters" in self.settings and sessions.drops_startup_parameters(version, tracked, in_use):
            self.needs_restart = True
        wanted = sessions.tracked_parameters(version, has_module=in_use.uses_module)
        is_printed = wanted == sessions.tracked_parameters(version, has_module=False)
        statements = sessions.statements_line(version, offered)
        self.needs_restart |= is_pooled and STATEMENTS in self.settings and statements not in self.settings
        self.settings = statements if is_printed else statements + sessions.tracking_line(wanted)
        if not in_use.uses_module:
            self.settings += self._reset_settings(running, is_pooled=is_pooled and "session" not in users.values())

    def _pool_options(self, running: Mapping[str, str]) -> PoolOptions:
        conffile = Path(running.get("conffile", ""))
        is_chosen = own_entries.has_chosen_statements(conffile, self._listen_file, running["auth_type"])
        return PoolOptions(
            shares_statements=is_chosen and running.get(STATEMENTS, "0") != "0",
            port=int(running["listen_port"]),
            size=sessions.pool_size(running),
        )

    def _why_closed(self, conffile: Path, global_mode: str, users: Mapping[str, str]) -> str:
        """Find the operator's settings with which clients would share connections that the module does not protect."""
        is_protected = sessions.has_protected(self.connect_option)
        shared_users = [name for name, mode in users.items() if mode in _SHARED_MODES]
        if shared_users and not is_protected:
            return f"pgbouncer.ini sets a pool_mode for the user {_listed(shared_users)}"
        entries = own_entries.own_entries(conffile, self._databases_file)
        if entries is None:
            is_shared = shared_users or global_mode in _SHARED_MODES
            return f"the node cannot read {conffile}, which sets a pool_mode" if is_shared else ""
        names = [
            name
            for name, entry in entries.items()
            if (shared_users or (own_entries.pool_mode(entry) or global_mode) in _SHARED_MODES)
            and not (is_protected and sessions.has_protected(entry) and self._has_current_marker(entry))
        ]
        return f"pgbouncer.ini pools its own entry for {_listed(names)} by transaction" if names else ""

    def _has_current_marker(self, entry: str) -> bool:
        return sessions.marker_in(entry) == sessions.marker_in(self.connect_option)

    def _reset_settings(self, running: Mapping[str, str], *, is_pooled: bool) -> str:
        """Choose what a connection without the module runs between two clients. An operator's own query stays."""
        has_sessions = not is_pooled or self._has_session_database()
        if not has_sessions:
            return "" if self._has_own_reset_query else RESET_SETTINGS
        is_ours = running.get("server_reset_query") in {"DISCARD ALL", SESSION_RESET_QUERY, RESET_QUERY}
        return f"server_reset_query = {SESSION_RESET_QUERY}\n" if is_ours else ""

    def _has_session_database(self) -> bool:
        conffile = Path(self._console.setting("conffile"))
        entries = own_entries.own_entries(conffile, self._databases_file) or {}
        default = own_entries.global_pool_mode(conffile) or "session"
        return any((own_entries.pool_mode(entry) or default) == "session" for entry in entries.values())

    def is_overruled(self) -> bool:
        """Call this after a reload. An operator's reset query, such as DISCARD ALL, must not end each transaction."""
        if RESET_SETTINGS not in self.settings:
            return False
        running = self._console.settings()
        in_force = running["server_reset_query"] == RESET_QUERY and running["server_reset_query_always"] == "1"
        self._has_own_reset_query = not in_force
        return not in_force


def _why_not_pooled(
    version: tuple[int, ...], tracked: Collection[str], offered: Sessions, users: Mapping[str, str]
) -> str:
    """The module cannot tell a user's sessions from the pooled clients of the same entry."""
    with_sessions = [name for name, mode in users.items() if mode == "session"]
    if with_sessions and offered.mode != "off":
        return f"pgbouncer.ini sets a pool_mode for the user {_listed(with_sessions)}"
    return sessions.why_not_pooled(version, tracked, offered)


def _listed(names: Collection[str]) -> str:
    shown = ", ".join(escaped(name) for name in sorted(names)[:_MOST_NAMES])
    return shown if len(names) <= _MOST_NAMES else f"{shown} and {len(names) - _MOST_NAMES} more"
