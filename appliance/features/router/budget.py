"""A member's account of the routers' connections."""

from collections.abc import Iterable, Mapping

from appliance.features.router.hub import Peer
from appliance.features.router.messages import Grant, Usage
from appliance.features.router.rules import shares
from appliance.features.router.rules.routing import ENDPOINTS
from appliance.features.router.rules.shares import Claim

_MOST = 10**6


class Budget:
    def __init__(self) -> None:
        self.total = 0
        """for all routers; 0 until PostgreSQL has answered"""
        self._granted: dict[Claim, int] = {}
        self._measured: tuple[frozenset[tuple[str, str]], int] = (frozenset(), 0)
        """the lost routers at the last count, and the connections that may be theirs"""

    def measure(self, peers: Iterable[Peer], sessions: int, *, is_standby: bool) -> None:
        """`sessions` counts those of the routers' roles. A lost router keeps what no other accounts for."""
        lost = []
        for peer in peers:
            if peer.socket is None:
                lost.append(peer)
            else:
                sessions -= sum(each.open for each in _usage(peer).values() if each.on_standby == is_standby)
        at_most = sum(max(each.open, each.limit) for peer in lost for each in _usage(peer).values())
        if not all(peer.hello.reports_usage for peer in lost):
            at_most = self.total
        self._measured = (frozenset(peer.key for peer in lost), min(max(0, sessions), at_most))

    def _available(self, peers: Iterable[Peer]) -> int:
        counted, kept = self._measured
        just_lost = (peer for peer in peers if peer.socket is None and peer.key not in counted)
        return max(0, self.total - kept - sum(each.open for peer in just_lost for each in _usage(peer).values()))

    def equal_share(self, peers: list[Peer]) -> int:
        connected = sum(peer.socket is not None for peer in peers)
        return self.total and max(1, self._available(peers) // max(1, connected))

    def grant(self, peers: list[Peer]) -> Mapping[tuple[str, str], Grant]:
        """Return the routers' grants for the primary, which any member may become, and for this member's reads."""
        connected = [peer for peer in peers if peer.socket is not None]
        fixed = self.equal_share(peers) * sum(not peer.hello.reports_usage for peer in connected)
        available = max(0, self._available(peers) - fixed)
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
        name: Usage(_count(each.open), _count(each.wanted), _count(each.limit), each.on_standby)
        for name, each in peer.status.usage.items()
        if name in ENDPOINTS
    }


def _count(number: int) -> int:
    return min(max(0, number), _MOST)
