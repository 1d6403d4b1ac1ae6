"""Lift a pause for a moment if transactions are stuck behind it. Members and routers share this.

A transaction that waits for a query on a second connection cannot end while the pause holds that query.
PgBouncer lets all waiting clients in or none, so a long query among them can be cut.
"""

import time
from collections import Counter
from itertools import cycle

from appliance.node.routing.control import Control

_QUIET_S = 0.1
"""No query has ended for this long."""
_SERVED_LIMIT_S = 0.3
_OPEN_S = (0.06, 0.0, 0.02, 0.0, 0.04, 0.0)
"""The next pause can catch new transactions in the same way, so each attempt meets them at another point."""
_MOST_ATTEMPTS = 2
"""for one transaction; it then waits for something else, and new ones would only prolong the drain"""
_PATIENCE_S = 1.0
_FIRST_SHARE = 1 / 3
_LAST_SHARE = 2 / 3
"""of drain_timeout. Most idle transactions end by themselves before the first. Those that were let in need the rest."""


class StalledDrain:
    """One for each drain. Every method may raise PostgresError."""

    def __init__(self, control: Control, drain_timeout_s: float) -> None:
        self._control = control
        self._from_s = time.monotonic() + min(_PATIENCE_S, drain_timeout_s * _FIRST_SHARE)
        self._until_s = time.monotonic() + drain_timeout_s * _LAST_SHARE
        self._queries = ""
        self._quiet_since_s = 0.0
        self._attempts = Counter[str]()
        """by backend"""
        self._open_s = cycle(_OPEN_S)

    def step(self) -> None:
        """Call this often while PgBouncer is paused and has transactions. It is paused again afterwards."""
        if not self._from_s < time.monotonic() < self._until_s or not self._is_quiet():
            return
        stuck = self._stuck_backends()
        self._attempts.update(stuck)
        if any(self._attempts[backend] > _MOST_ATTEMPTS for backend in stuck):
            self._until_s = 0.0
        elif stuck:
            self._let_through()
        self._quiet_since_s = time.monotonic()

    def _is_quiet(self) -> bool:
        totals = {row["name"]: row["value"] for row in self._control.run("SHOW TOTALS")}
        if totals["total_query_count"] != self._queries:
            self._queries = totals["total_query_count"]
            self._quiet_since_s = time.monotonic()
        return time.monotonic() - self._quiet_since_s >= _QUIET_S

    def _stuck_backends(self) -> list[str]:
        """List those that are idle in a transaction, if another client waits."""
        clients = self._control.run("SHOW CLIENTS")
        if not any(client["state"].startswith("waiting") for client in clients):
            return []
        without_query = {client["link"] for client in clients if client["wait"] == client["wait_us"] == "0"}
        return [server["remote_pid"] for server in self._control.servers() if server["ptr"] in without_query]

    def _let_through(self) -> None:
        control = self._control
        control.run("RECONNECT", "RESUME")  # a backend then ends with its transaction, and so identifies it
        try:
            control.await_pools(lambda pool: pool["cl_waiting"] == "0", _SERVED_LIMIT_S)
            time.sleep(next(self._open_s))
            control.await_logins()
        finally:
            control.start("PAUSE")
