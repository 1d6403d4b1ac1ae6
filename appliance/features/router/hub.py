"""The routers' connections to one member. One thread serves all of them, and never waits for any."""

import os
import select
import ssl
from collections import deque
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field

from appliance.features.router.messages import SILENCE_S, Grant, Hello, Pinned, Reader, Status
from appliance.node.runtime.clock import boottime_s

MOST_ROUTERS = 500
RECORD_BYTES = 16 << 10
"""One `recv` takes a whole TLS record, so no data hide from `poll`."""
_LOST_KEPT_S = 600.0
_MOST_PER_S = 100
_UNSENT_BYTES = 1 << 20


@dataclass
class Peer:
    hello: Hello
    address: str
    socket: ssl.SSLSocket | None
    heard_s: float
    status: Status = field(default_factory=Status)
    reader: Reader = field(default_factory=lambda: Reader(RECORD_BYTES))
    directory: bytes = b""
    view: bytes = b""
    pinned: Pinned | None = None
    grant: Grant | None = None
    """the last ones sent"""
    unsent: bytes = b""
    burst: float = 0.0

    @property
    def key(self) -> tuple[str, str]:
        return self.hello.token, self.hello.instance


class Hub:
    """`add`, `wake` and `peers` are for any thread."""

    def __init__(self) -> None:
        self.peers: Mapping[tuple[str, str], Peer] = {}
        """replaced, never changed; a lost router stays for a while, because its PgBouncers may still run"""
        self._new = deque[Peer]()
        self._open: dict[int, Peer] = {}
        self._alarm = os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC)
        self._poll = select.poll()
        self._poll.register(self._alarm, select.POLLIN)

    def add(self, peer: Peer) -> None:
        self._new.append(peer)
        self.wake()

    def wake(self) -> None:
        os.eventfd_write(self._alarm, 1)

    def receive(self, limit_s: float) -> None:
        for descriptor, _ in self._poll.poll(1000 * max(0.0, limit_s)):
            if descriptor == self._alarm:
                os.eventfd_read(self._alarm)
            else:
                self._read(self._open[descriptor])
        while self._new:
            peer = self._new.popleft()
            assert peer.socket is not None
            if peer.key in self.peers:
                self._close(self.peers[peer.key])
            peer.socket.setblocking(False)
            self._poll.register(peer.socket, select.POLLIN)
            self._open[peer.socket.fileno()] = peer
            self.peers = {**self.peers, peer.key: peer}

    def _read(self, peer: Peer) -> None:
        assert peer.socket is not None
        try:
            messages = peer.reader.feed(peer.socket.recv(RECORD_BYTES))
        except ssl.SSLWantReadError:
            messages = []
        except OSError:
            return self._close(peer)
        before_s, peer.heard_s = peer.heard_s, boottime_s()
        peer.status = next((each for each in reversed(messages) if isinstance(each, Status)), peer.status)
        peer.burst = max(0.0, peer.burst - (peer.heard_s - before_s) * _MOST_PER_S) + max(1, len(messages))
        return self._close(peer) if peer.burst > _MOST_PER_S else None

    def send(self, peer: Peer, data: bytes) -> None:
        if peer.socket is None:
            return
        peer.unsent += data
        try:
            with suppress(ssl.SSLWantWriteError):
                while peer.unsent:
                    peer.unsent = peer.unsent[peer.socket.send(peer.unsent) :]
        except OSError:
            self._close(peer)
        if len(peer.unsent) > _UNSENT_BYTES:
            self._close(peer)

    def expire(self, is_allowed: Callable[[Peer], bool]) -> None:
        now_s, kept = boottime_s(), {}
        for key, peer in self.peers.items():
            if is_allowed(peer) and peer.status.state != "stopped" and now_s - peer.heard_s < _LOST_KEPT_S:
                kept[key] = peer
            if key not in kept or now_s - peer.heard_s > SILENCE_S:
                self._close(peer)
        self.peers = kept

    def _close(self, peer: Peer) -> None:
        if (connection := peer.socket) is not None:
            peer.socket, peer.unsent = None, b""
            self._poll.unregister(connection)
            del self._open[connection.fileno()]
            connection.close()
