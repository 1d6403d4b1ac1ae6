"""Choose the session settings of a member's PgBouncer, whose main file belongs to the operator."""

from collections.abc import Collection, Mapping
from pathlib import Path

from appliance.frozen import replace
from appliance.node.routing import own_entries, sessions
from appliance.node.routing.console import Console
from appliance.node.routing.pgbouncer_version import parse_version
from appliance.node.routing.sessions import RESET_QUERY, RESET_SETTINGS, SESSION_RESET_QUERY, Sessions
from appliance.words import escaped

_WEAKENS = "so a pooled client can even weaken another's commits"
_SHARED_MODES = frozenset({"transaction", "statement"})
_MIXED = "PgBouncer has mixed pool modes"
_MOST_NAMES = 3


class PoolerSessions:
    def __init__(self, console: Console, listen_file: str, databases_file: str) -> None:
        """Start from the texts that an earlier node process has written, because PgBouncer may be down."""
        self._console = console
        self.settings = listen_file.partition("\n")[2]
        """for the [pgbouncer] section"""
        _, keyword, query = databases_file.rstrip().partition(" connect_query=")
        self.connect_option = keyword + query
        self.needs_restart = False
        self.limit = ""
        """why this PgBouncer cannot keep sessions apart even with the module"""
        self.closed = ""
        """why it refuses its clients"""
        self.may_listen = True
        """False if only a closed port can refuse them"""
        self._has_own_reset_query = False

    @property
    def protects(self) -> bool:
        return sessions.has_protected(self.connect_option) and sessions.marks(self.connect_option)

    def choose(self, offered: Sessions) -> None:
        """Raises PostgresError."""
        version = parse_version(self._console.run("SHOW VERSION")[0]["version"])
        running = self._console.settings()
        users = {row["name"]: row["pool_mode"] for row in self._console.run("SHOW USERS") if row["pool_mode"]}
        self._choose_default_entry(offered, version, running, users)
        if offered.mode != "off" and (names := self._unprotected_entries(running, users)):
            self.limit = "; ".join(filter(None, (self.limit, f"pgbouncer.ini has its own entry for {_listed(names)}")))

    def _unprotected_entries(self, running: Mapping[str, str], users: Mapping[str, str]) -> list[str]:
        """Return the operator's entries that share server connections without the connect_query of the `*` entry."""
        marker = sessions.marker_in(self.connect_option)
        names = []
        for name, entry in own_entries.named_entries(Path(running.get("conffile", ""))).items():
            modes = {own_entries.pool_mode(entry) or running["pool_mode"], *users.values()}
            is_protected = sessions.has_protected(entry) and sessions.marks(entry)
            is_current = sessions.marker_in(entry) == marker or bool(self.closed)
            if modes & _SHARED_MODES and not (is_protected and is_current):
                names.append(name)
        return names

    def _choose_default_entry(
        self, offered: Sessions, version: tuple[int, ...], running: Mapping[str, str], users: Mapping[str, str]
    ) -> None:
        tracked = sessions.parameter_names(running.get("track_extra_parameters", ""))
        modes = {running["pool_mode"], *users.values()}
        is_shared = bool(modes & _SHARED_MODES)
        has_session_users = is_shared and "session" in modes
        has_own_entry = own_entries.has_default_entry(Path(running.get("conffile", "")))

        offered = replace(offered, was_protected=offered.mode != "off" and sessions.has_protected(self.connect_option))
        self.closed = sessions.why_closed(version, tracked, offered) if is_shared else ""
        if is_shared and offered.was_protected and has_session_users:
            self.closed = _MIXED
        if is_shared and has_own_entry and (self.closed or offered.was_protected):
            self.closed = "pgbouncer.ini has its own * entry"
        self.may_listen = not (self.closed and has_own_entry)
        if self.closed:  # the settings stay, so that it needs no restart to serve clients again
            self._close(offered, [name for name, mode in users.items() if mode != running["pool_mode"]])
            return

        for_sessions = sessions.session_option(offered)
        if has_session_users or has_own_entry or not is_shared:  # the module would refuse what their sessions may do
            offered = Sessions()
        # With mixed pool modes, the drain of sessions would also disconnect pooled clients.
        self.connect_option = sessions.connect_option(version, tracked, offered) if is_shared else for_sessions
        self.limit = sessions.why_not_carried(version, tracked) if is_shared else ""

        # A list in the main file stays in force after a restart, so only the node's own list justifies one.
        if "track_extra_parameters" in self.settings and sessions.drops_startup_parameters(version, tracked, offered):
            self.needs_restart = True
        wanted = sessions.tracked_parameters(version, has_module=not offered.why_unprotected)
        is_printed = wanted == sessions.tracked_parameters(version, has_module=False)
        self.settings = "" if is_printed else sessions.tracking_line(wanted)

        if has_session_users:
            self.limit = f"a PgBouncer user has pool_mode session, {_WEAKENS}"
        elif is_shared and (self.limit or offered.why_unprotected):
            self.limit = "pgbouncer.ini has its own * entry" if has_own_entry else self.limit
            self._protect_commits()

        has_module = offered.has_module and sessions.marks(self.connect_option)
        if not has_module and RESET_SETTINGS not in self.settings:
            has_sessions = has_session_users or not is_shared or self._has_session_mode("DATABASES")
            if has_sessions and running.get("server_reset_query") in {"DISCARD ALL", SESSION_RESET_QUERY}:
                self.settings += f"server_reset_query = {SESSION_RESET_QUERY}\n"

    def _close(self, offered: Sessions, users_with_other_mode: Collection[str]) -> None:
        advice = "use the session port" if offered.refuses_pooled else "see appliance status"
        self.connect_option = sessions.closing_option(self.closed, offered, advice)
        if self.closed == _MIXED:
            self.closed += f" (user {_listed(users_with_other_mode)})"
        self.limit = ""

    def _protect_commits(self) -> None:
        if self._has_own_reset_query:
            self.limit = f"pgbouncer.ini has its own server_reset_query, {_WEAKENS}"
        elif self._has_session_mode("DATABASES"):  # its sessions need PgBouncer's own reset query
            self.limit = f"a PgBouncer database has pool_mode session, {_WEAKENS}"
        else:
            self.settings += RESET_SETTINGS

    def _has_session_mode(self, table: str) -> bool:
        return any(row["pool_mode"] == "session" for row in self._console.run(f"SHOW {table}"))

    def is_overruled(self) -> bool:
        """Call this after a reload. An operator's reset query, such as DISCARD ALL, must not end each transaction."""
        if RESET_SETTINGS not in self.settings:
            return False
        running = self._console.settings()
        in_force = running["server_reset_query"] == RESET_QUERY and running["server_reset_query_always"] == "1"
        self._has_own_reset_query = not in_force
        return not in_force


def _listed(names: Collection[str]) -> str:
    shown = ", ".join(escaped(name) for name in sorted(names)[:_MOST_NAMES])
    return shown if len(names) <= _MOST_NAMES else f"{shown} and {len(names) - _MOST_NAMES} more"
