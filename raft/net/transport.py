"""The transport for Raft messages and requests between peers.

Each replica sends on connections that it opened and receives on connections that it accepted. A Raft connection
therefore has one writer and one reader, and the lock on its cipher is rarely contended.
"""

from __future__ import annotations

import socket
import threading
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

from raft import messages
from raft.api import PeerKey, PeerStatus
from raft.certificates import Subject
from raft.errors import ReplicaError
from raft.members import Introduction
from raft.net import codec
from raft.net.codec import Message
from raft.net.handshake import Introducer, Kind, any_key, introduction_of
from raft.net.listener import Incoming, Port, PortEvents
from raft.net.outbound import Link, LinkEvents
from raft.refusals import Reason, Refusals
from raft.tls import CertificateStatus, Contexts, Tls


def nobody_joins(name: str, question: bytes) -> bytes:  # noqa: ARG001  has the signature of `on_join`
    raise ReplicaError("this member does not accept join requests")


@dataclass(frozen=True, slots=True)
class TransportEvents:
    """The transport's callbacks. They run in its threads, so the owner must only enqueue."""

    on_introduced: Callable[[str, Introduction], None]
    """A peer announced its identity. Called before `on_connected`."""
    on_connected: Callable[[str], None]
    on_disconnected: Callable[[str], None]
    on_message: Callable[[str, messages.Message, Callable[[], None]], None]
    """A peer sent a message. Call the last argument once the message has been processed or dropped.

    The transport stops reading from a peer that has too many unprocessed messages.
    """
    on_request: Callable[[Incoming, Message], None]
    on_answer: Callable[[str, Message], None]
    on_unanswered: Callable[[str], None]
    """Pending requests to this peer will never be answered."""
    on_refused: Callable[[str, str], None]
    """Takes the peer or address, and the reason. Called once per kind of reason until the peer connects again."""
    on_join: Callable[[str, bytes], bytes] = nobody_joins
    """See `PortEvents.on_join`."""
    on_link: Callable[[socket.socket], None] = socket.socket.close


@dataclass(frozen=True, slots=True)
class _Peer:
    """The two connections to one peer, so that requests never wait behind log replication."""

    raft: Link
    request: Link

    def both(self) -> tuple[Link, Link]:
        return self.raft, self.request


class Transport:
    """Connections between this replica and its peers, from `listen()` to `close()`."""

    def __init__(
        self,
        own: Subject,
        members: Mapping[str, Sequence[str]],
        listen: str,
        security: Tls | None,
        *,
        introduction: Callable[[], Introduction],
        admits: Callable[[str], bool],
        events: TransportEvents,
        key_problem: Callable[[PeerKey], str] = any_key,
    ) -> None:
        """Raise TlsError if there is no usable certificate for `own`."""
        self._events = events
        self._contexts = None if security is None else Contexts(security, own)
        self._refusals = Refusals(events.on_refused)
        self._introducer = Introducer(
            own, {}, introduction, admits=admits, certified=security is not None, key_problem=key_problem
        )
        self._port = Port(
            listen,
            introducer=self._introducer,
            contexts=self._contexts,
            refusals=self._refusals,
            events=PortEvents(
                self._on_hello, self._parted, events.on_message, events.on_request, events.on_join, events.on_link
            ),
        )
        self._started = False
        self._mutex = threading.Lock()
        self._peers: Mapping[str, _Peer] = {}
        """Members, and guests so that responses reach them. Replaced atomically under the mutex."""
        self.set_members(members)

    def listen(self) -> None:
        """Open the port and start accepting, or raise ReplicaError. Outgoing links start at `start()`."""
        self._port.open()

    def start(self) -> None:
        if self._contexts is not None:
            self._contexts.start()
        with self._mutex:  # the port is open already, so a guest may be added at any moment
            self._started = True
            for peer in self._peers.values():
                for link in peer.both():
                    link.start()

    def set_members(self, members: Mapping[str, Sequence[str]]) -> None:
        """Set all members, as a map from name to addresses with the most likely first.

        Call from the owner's thread only. Never blocks. A removed peer is reported as disconnected, and causes no
        further events.
        """
        with self._mutex:
            self._introducer.members = {name: places[0] for name, places in members.items()}
            self._port.look_again()
            guests = {name: places for name, places in self._places().items() if self._port.hosts(name)}
            others = {name: places for name, places in members.items() if self._introducer.is_peer(name)}
            self._replace_peers(guests | others)

    def look_again(self) -> None:
        """Close connections that would now be refused, after this replica has joined a group."""
        for peer in self._peers.values():
            for link in peer.both():
                link.look_again()
        self._port.look_again()

    def send(self, peer: str, message: messages.Message) -> bool:
        """Send a message without blocking. False means it was certainly not sent; True does not guarantee delivery."""
        known = self._peers.get(peer)
        return known is not None and known.raft.connected and known.raft.send(codec.encode_log(message))

    def ask(self, peer: str, message: Message) -> str | None:
        """Send a request. Return the reason if it could not be sent. Thread-safe."""
        known = self._peers.get(peer)
        if known is None:
            return f"{peer!r} is not a member of this cluster"
        if known.request.send(codec.encode(message)):
            return None
        return known.request.problem or f"{peer}: connection lost"

    def status(self, match_index: Mapping[str, int]) -> tuple[PeerStatus, ...]:
        return tuple(
            PeerStatus(
                name=name,
                address=peer.raft.place,
                connected=peer.raft.connected,
                match_index=match_index.get(name),
                refusal=peer.raft.refusal,
                problem=peer.raft.problem,
                refused_us=peer.request.heard,  # not `peer.raft`, which also accepts guests
                encrypted=peer.raft.encrypted,
                retransmitted=peer.raft.retransmitted + peer.request.retransmitted,
            )
            for name, peer in sorted(self._peers.items())
            if self._introducer.is_peer(name)
        )

    def refusals(self) -> Mapping[Reason, int]:
        """Return the number of refused or dropped connections, by reason."""
        return self._refusals.counts()

    def certificate(self) -> CertificateStatus | None:
        """Return the result of the last certificate check, without file I/O; None without TLS."""
        return None if self._contexts is None else self._contexts.certificate

    def close(self) -> None:
        self._port.close()
        if self._contexts is not None:
            self._contexts.close()
        for peer in self._peers.values():
            for link in peer.both():
                link.close()

    def _replace_peers(self, places: Mapping[str, Sequence[str]]) -> None:
        before = self._peers
        self._peers = {name: before.get(name) or self._make_peer(name, places[name]) for name in places}
        for name, peer in self._peers.items():
            for link in peer.both():
                link.move(places[name])
                if self._started and name not in before:
                    link.start()
        for name in before.keys() - self._peers.keys():
            self._refusals.forget(name)
            self._port.lost(name)
            for link in before[name].both():
                link.close()
            self._events.on_disconnected(name)

    def _make_peer(self, name: str, places: Sequence[str]) -> _Peer:
        raft = LinkEvents(
            on_up=lambda welcome: self._link_up(peer, welcome),
            on_down=lambda: self._link_down(peer),
            on_message=lambda _: None,
        )
        request = LinkEvents(
            on_up=lambda _: None,
            on_down=lambda: self._events.on_unanswered(name),
            on_message=lambda message: self._events.on_answer(name, message),
        )
        peer = _Peer(
            self._link(name, places, "raft", receives=frozenset(), events=raft),
            self._link(name, places, "request", receives=frozenset({"answer"}), events=request),
        )
        return peer

    def _link(
        self, name: str, places: Sequence[str], kind: Kind, *, receives: frozenset[str], events: LinkEvents
    ) -> Link:
        return Link(
            name,
            places,
            kind,
            introducer=self._introducer,
            contexts=self._contexts,
            refusals=self._refusals,
            receives=receives,
            events=events,
        )

    def _is_current(self, peer: _Peer) -> bool:
        """Return False for a peer that was removed, and perhaps added again. Events from its old links are stale."""
        return self._peers.get(peer.raft.peer) is peer

    def _link_up(self, peer: _Peer, welcome: Message) -> None:
        if self._is_current(peer):
            name = peer.raft.peer
            self._refusals.forget(name)
            self._port.found(name, welcome["replica_id"])
            self._events.on_introduced(name, introduction_of(welcome))
            self._events.on_connected(name)

    def _link_down(self, peer: _Peer) -> None:
        if self._is_current(peer):
            self._port.lost(peer.raft.peer)
            self._events.on_disconnected(peer.raft.peer)

    def _on_hello(self, hello: Message) -> None:
        name = hello["from"]
        with self._mutex:
            if not self._introducer.is_peer(name):
                self._replace_peers({**self._places(), name: (hello["address"],)})
        self._events.on_introduced(hello["from"], introduction_of(hello))
        if (peer := self._peers.get(name)) is not None:
            for link in peer.both():
                link.retry_now()

    def _parted(self, name: str) -> None:
        """Stop connecting to a guest that has disconnected."""
        with self._mutex:
            if name in self._peers and not self._introducer.is_peer(name) and not self._port.hosts(name):
                self._replace_peers({peer: places for peer, places in self._places().items() if peer != name})

    def _places(self) -> dict[str, Sequence[str]]:
        return {name: peer.raft.places for name, peer in self._peers.items()}
