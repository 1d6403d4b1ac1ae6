"""Find the Raft peers to which this node loses packets, from the kernel's counts of TCP retransmissions."""

from collections import deque
from collections.abc import Iterable

from raft import PeerStatus

WINDOW_S = 5.0
LEAST_PACKETS = 3
"""A Raft leader sends each peer over 100 packets in WINDOW_S, so this is a loss of 2 to 3 %."""


class LossWatch:
    """Used by the control loop only."""

    def __init__(self) -> None:
        self._samples: deque[tuple[float, dict[str, int]]] = deque()

    def lossy(self, peers: Iterable[PeerStatus], now_s: float) -> frozenset[str]:
        """Record the counts, and return the peers whose count has risen. A new connection counts from zero."""
        counts = {peer.name: peer.retransmitted for peer in peers}
        self._samples.append((now_s, counts))
        while self._samples[0][0] < now_s - WINDOW_S:
            self._samples.popleft()
        return frozenset(
            name for name, count in counts.items() if count and count - self._lowest(name) >= LEAST_PACKETS
        )

    def _lowest(self, name: str) -> int:
        return min(counts[name] for _, counts in self._samples if name in counts)
