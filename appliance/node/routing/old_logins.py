"""Keep the server connections of clients that logged in before their role's password changed.

PgBouncer logs in to PostgreSQL with the key of a role's last client. After a change of the password, it therefore
cannot open a connection for that role until one client has logged in with the new password. An earlier client that
finds no connection is disconnected, so that it logs in again as a direct one would have to.
"""

from collections.abc import Mapping

from appliance.cluster.pg_syntax import quoted
from appliance.node.routing.console import ADMIN, Row
from appliance.node.routing.control import Control

KEEP_SERVERS = ("SET server_idle_timeout = 0", "SET server_lifetime = 31536000")
"""These last until the next RELOAD."""
_WAIT_S = 2


class OldLogins:
    """Every method may raise PostgresError."""

    def __init__(self, console: Control) -> None:
        self._console = console
        self._verifiers: Mapping[str, str] = {}
        self._clients: dict[str, set[tuple[str, str]]] = {}
        """by role: the clients that were connected when its password changed"""
        self._databases: set[str] = set()
        """those in which such clients still have a server connection"""
        self._postponed: set[str] = set()

    @property
    def roles(self) -> list[str]:
        return sorted(self._clients)

    @property
    def keeps_servers(self) -> bool:
        return bool(self._databases)

    def observe(self, verifiers: Mapping[str, str]) -> None:
        """Call this before PgBouncer gets the verifiers. A role that was removed is not protected."""
        changed = {role for role, verifier in verifiers.items() if self._verifiers.get(role, verifier) != verifier}
        if changed or self._clients:
            clients = self._console.run("SHOW CLIENTS")
            connected = {role: _clients_of(role, clients) for role in {*changed, *self._clients} & verifiers.keys()}
            earlier = {**self._clients, **{role: connected[role] for role in changed}}
            self._clients = {role: now for role, now in connected.items() if now and now <= earlier[role]}
            servers = self._console.servers()
            self._databases = {server["database"] for server in servers if server["user"] in self._clients}
        self._verifiers = verifiers

    def end_waiting_clients(self) -> None:
        """Call this only while PgBouncer is not paused. Their transactions have not begun."""
        if self._clients:
            self._console.kill_clients(
                lambda client: (
                    client["user"] in self._clients and client["state"] == "waiting" and int(client["wait"]) >= _WAIT_S
                )
            )

    def reconnect_commands(self) -> list[str]:
        """Return the commands that replace the server connections, except those that could not be opened again."""
        self._postponed = set(self._databases)
        if not self._databases:
            return ["RECONNECT"]
        names = {pool["database"] for pool in self._console.pools()}
        return [f"RECONNECT {quoted(name)}" for name in sorted(names - self._databases - {ADMIN})]

    @property
    def reconnect_is_due(self) -> bool:
        return not self._postponed <= self._databases


def _clients_of(role: str, clients: list[Row]) -> set[tuple[str, str]]:
    """SHOW CLIENTS omits those that have not logged in yet."""
    return {(client["ptr"], client["connect_time"]) for client in clients if client["user"] == role}
