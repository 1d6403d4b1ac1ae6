"""A member's account of the routers' connections."""

import math
from collections.abc import Iterable, Mapping

from appliance.features.router.hub import Peer
from appliance.features.router.messages import Grant, Usage
from appliance.features.router.rules import shares
from appliance.features.router.rules.routing import ENDPOINTS, SESSIONS
from appliance.features.router.rules.shares import Claim
from appliance.frozen import frozen

_MOST = 10**6
_STEP = 4
"""Each change of a grant reloads a PgBouncer."""
_OTHERS_SHARE = 0.1
"""of max_connections. Other clients can use half of the reserve before the routers give way. The rest stays free."""


@frozen
class SessionCount:
    of_roles: int
    """of the roles that routers have"""
    of_all: int
    max_connections: int


class Budget:
    def __init__(self) -> None:
        self.total = 0
        """for all routers; 0 until PostgreSQL has answered"""
        self._granted: dict[Claim, int] = {}
        self._measured: tuple[frozenset[tuple[str, str]], int] = (frozenset(), 0)
        """the lost routers at the last count, and the connections that may be theirs"""
        self._crowding = (0, 0)
        """the connections that other clients have taken from the budget, at the last two counts"""

    def measure(self, peers: list[Peer], sessions: SessionCount, *, is_standby: bool) -> None:
        """A lost router keeps the sessions of its roles that no connected router accounts for."""
        lost = [peer for peer in peers if peer.socket is None]
        connected = [peer for peer in peers if peer.socket is not None]
        known = sum(each.open for peer in connected for each in _usage(peer).values() if each.on_standby == is_standby)
        at_most = sum(max(each.open, each.limit) for peer in lost for each in _usage(peer).values())
        if not all(peer.hello.reports_usage for peer in lost):
            at_most = self.total
        kept = min(max(0, sessions.of_roles - known), at_most)
        self._measured = (frozenset(peer.key for peer in lost), kept)
        others = sessions.of_all - known - kept - self._fixed_shares(peers)
        excess = max(0, others - int(sessions.max_connections * _OTHERS_SHARE))
        self._crowding = (self._crowding[1], math.ceil(excess / _STEP) * _STEP)

    def _available(self, peers: Iterable[Peer]) -> int:
        """A growing pool looks like other clients until its router has reported it, so these must be seen twice."""
        counted, kept = self._measured
        just_lost = (peer for peer in peers if peer.socket is None and peer.key not in counted)
        kept += sum(each.open for peer in just_lost for each in _usage(peer).values())
        return max(0, self.total - kept - min(self._crowding))

    def _fixed_shares(self, peers: list[Peer]) -> int:
        return self.equal_share(peers) * sum(peer.socket is not None and not peer.hello.reports_usage for peer in peers)

    def equal_share(self, peers: list[Peer]) -> int:
        connected = sum(peer.socket is not None for peer in peers)
        return self.total and max(1, self._available(peers) // max(1, connected))

    def grant(self, peers: list[Peer]) -> Mapping[tuple[str, str], Grant]:
        """Return the routers' grants for the primary, which any member may become, and for this member's reads."""
        connected = [peer for peer in peers if peer.socket is not None]
        available = max(0, self._available(peers) - self._fixed_shares(peers))
        usage = {(*peer.key, name): each for peer in connected for name, each in _usage(peer).items()}
        granted: dict[Claim, int] = {}
        for on_standby in (False, True):
            one_server = {claim: each for claim, each in usage.items() if each.on_standby == on_standby}
            granted |= shares.grants(available, one_server, self._granted)
        self._granted = granted
        return shares.messages(usage, granted)


def _usage(peer: Peer) -> dict[str, Usage]:
    """A router is not trusted, so limit what it has sent."""
    return {
        name: Usage(
            open=plausible(each.open),
            wanted=plausible(each.wanted),
            limit=plausible(each.limit),
            on_standby=each.on_standby,
            pinned=0 if name == SESSIONS else plausible(min(each.pinned, each.open, each.wanted)),
        )
        for name, each in peer.status.usage.items()
        if name in ENDPOINTS
    }


def plausible(number: int) -> int:
    return min(max(0, number), _MOST)
