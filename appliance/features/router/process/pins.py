"""Find the pinned clients of one PgBouncer. They get connections beside their pool's part; the module limits them."""

from collections import Counter
from collections.abc import Collection, Sequence

from appliance.features.router.rules.shares import Pool
from appliance.node.routing.console import Row

_LASTING_S = 1.5
"""A shorter pin is like a transaction: its connection comes back soon."""


class Pins:
    def __init__(self) -> None:
        self._since_s: dict[tuple[str, str], float] = {}
        """by backend and client"""
        self.pinned = Counter[Pool]()

    def observe(self, servers: Sequence[Row], pids: Collection[int], now_s: float) -> None:
        """Take the rows of SHOW SERVERS, and the backends that the server has reported as pinned."""
        since_s = {}
        self.pinned = Counter()
        for server in servers:
            if server["state"] == "active" and int(server["remote_pid"]) in pids:
                link = (server["remote_pid"], server["link"])
                since_s[link] = self._since_s.get(link, now_s)
                if now_s - since_s[link] >= _LASTING_S:
                    self.pinned[server["user"], server["database"]] += 1
        self._since_s = since_s
