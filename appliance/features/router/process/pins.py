"""Find the pinned clients of one PgBouncer, and keep them from starving the other clients of their pools."""

from collections import Counter
from collections.abc import Collection, Sequence

from appliance.features.router.rules.shares import Pool
from appliance.node.routing.console import Row

_LASTING_S = 1.5
"""A shorter pin is like a transaction: its connection comes back soon."""
_STARVED_S = 5


class Pins:
    """Pinned clients get connections beside their pool's part, until the sessions' share is used up.

    They then compete with the transactions. PgBouncer cannot keep a connection for unpinned clients, so they may take
    a whole pool. Only then are further pins refused, and each pool gets one more connection, which stays unpinned.
    """

    def __init__(self) -> None:
        self._since_s: dict[tuple[str, str], float] = {}
        """by backend and client"""
        self.pinned = Counter[Pool]()
        self._ceiling: Counter[Pool] | None = None
        """the most pinned clients that get a connection of their own; None while the share is not used up"""
        self.are_refused = False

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

    @property
    def beside_pools(self) -> Counter[Pool]:
        return self.pinned if self._ceiling is None else self.pinned & self._ceiling

    def limit(self, pools: Sequence[Row], *, share_is_used_up: bool) -> None:
        """Take the rows of SHOW POOLS."""
        if not share_is_used_up:
            self._ceiling = None
            self.are_refused = False
        elif self._ceiling is None or not self.pinned:
            self._ceiling = self.pinned
            self.are_refused = False
        elif not self.are_refused and any(map(self._is_starved, pools)):
            # The refusal holds for new connections, so each open one can still become pinned.
            self._ceiling = Counter({(row["user"], row["database"]): int(row["sv_active"]) for row in pools})
            self.are_refused = True

    def _is_starved(self, pool: Row) -> bool:
        """A pool without any connection starves too, if the role's pinned clients in another database have them all."""
        role = pool["user"]
        has_only_pinned = self.pinned[role, pool["database"]] >= int(pool["sv_active"])
        role_has_pinned = any(role == own for own, _ in self.pinned)
        return int(pool["maxwait"]) >= _STARVED_S and has_only_pinned and role_has_pinned
