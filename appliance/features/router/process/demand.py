"""Measure the demand on one PgBouncer's pools, and size them within the member's grant."""

from collections import Counter, deque
from collections.abc import Collection, Sequence

from appliance.features.router.messages import Usage
from appliance.features.router.process.config import Pools, Route
from appliance.features.router.rules import shares
from appliance.features.router.rules.shares import Pool
from appliance.node.routing.console import Row

_PEAK_S = 3.0
_OPEN = ("sv_active", "sv_idle", "sv_used", "sv_tested", "sv_login")
_LASTING_S = 1.5
"""A shorter pin is like a transaction: its connection comes back soon."""


class Pins:
    """Finds the pinned clients. They get connections beside their pool's part; the module limits them."""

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


class Demand:
    def __init__(self, endpoint: str) -> None:
        self._floor = shares.floor_of(endpoint)
        self._samples = deque[tuple[float, Counter[Pool]]]()
        self._open = Counter[Pool]()
        self._has_waiting = False
        self._limit: int | None = None
        self.pins = Pins()

    def observe(self, pools: Sequence[Row], now_s: float) -> None:
        """Take the rows of SHOW POOLS."""
        busy = Counter[Pool]()
        self._open = Counter()
        for row in pools:
            pool = (row["user"], row["database"])
            count = sum(int(row[state]) for state in _OPEN)
            if count or row["cl_active"] != "0" or row["cl_waiting"] != "0":  # PgBouncer never forgets a pool
                self._open[pool] = count
                busy[pool] = int(row["sv_active"]) + int(row["cl_waiting"])
        self._has_waiting = any(row["cl_waiting"] != "0" for row in pools)
        self._samples.append((now_s, busy))
        while self._samples[0][0] < now_s - _PEAK_S:
            self._samples.popleft()

    def _wants(self) -> dict[Pool, int]:
        """Leave out the pinned clients that have connections beside their pools."""
        pinned = self.pins.pinned
        peaks = {pool: max(busy[pool] for _, busy in self._samples) for pool in self._open}
        return {pool: shares.with_headroom(max(0, peak - pinned[pool])) for pool, peak in peaks.items()}

    @property
    def usage(self) -> Usage:
        wanted = sum(self._wants().values()) + self.pins.pinned.total()
        return Usage(self._open.total(), wanted, self._limit or 0, pinned=self.pins.pinned.total())

    def pools(self, route: Route) -> Pools:
        """Before its first grant, a PgBouncer that an earlier router has left keeps what it has open."""
        if route.connections is not None:
            self._limit = route.connections
        elif self._limit is None:
            self._limit = self._open.total()
        roles = tuple(route.verifiers)
        limits = shares.limits_with_pinned(self._limit, self._floor, roles, self._wants(), self.pins.pinned)
        by_role = Counter[str]()
        for (role, _), count in self._open.items():
            by_role[role] += count
        role_is_over = any(by_role[role] > limit for role, limit in limits.by_role.items())
        pool_is_over = any(count > limits.pool_size for count in self._open.values())
        must_shrink = (role_is_over or pool_is_over) and (route.returns_idle or self._has_waiting)
        return Pools(
            limits,
            closes_idle=must_shrink or route.returns_idle,
            closes_busy=must_shrink,
        )
