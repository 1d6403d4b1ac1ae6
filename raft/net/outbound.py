"""One outgoing connection to one peer. A dedicated thread resolves the address, connects, reads and reconnects."""

from __future__ import annotations

import random
import socket
import threading
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from raft import address
from raft.api import HeardRefusal
from raft.errors import ReplicaError
from raft.members import Introduction
from raft.net import codec
from raft.net.codec import CodecError, Message, OtherProtocol
from raft.net.connection import Connection, ExpiredError, NoTlsError
from raft.net.handshake import Introducer, Kind, introduction_of
from raft.refusals import Refusals, RefusedByPeerError, RefusedError
from raft.tls import Contexts

CONNECT_LIMIT_S = 1.0
_RETRY_S = (0.2, 0.5)
_ANSWERS = frozenset({"welcome", "refuse"})


@dataclass(frozen=True, slots=True)
class LinkEvents:
    """The link's callbacks. They run in the link's thread."""

    on_up: Callable[[Message], None]
    """Called with the peer's welcome message."""
    on_down: Callable[[], None]
    on_message: Callable[[Message], None]


class Link:
    """Keeps a connection to a peer open between `start()` and `close()`.

    The public methods may be called from any thread, and never block.
    """

    def __init__(
        self,
        peer: str,
        places: Sequence[str],
        kind: Kind,
        *,
        introducer: Introducer,
        contexts: Contexts | None,
        refusals: Refusals,
        receives: frozenset[str],
        events: LinkEvents,
    ) -> None:
        self.peer = peer
        self.place = places[0]
        """The address that is connected, or that was tried last."""
        self.places = places
        self._kind = kind
        self._introducer = introducer
        self._contexts = contexts
        self._refusals = refusals
        self._receives = receives
        self._events = events
        self._opening: Connection | None = None
        self._met = False
        self._refused = False
        self._expired = False
        self._connection: Connection | None = None
        self._problem: str | None = f"peer {peer} at {self.place}: not connected yet"
        self._refusal: str | None = None
        self._heard: tuple[RefusedByPeerError, float] | None = None
        self._introduced: Introduction | None = None
        self._unreachable = False
        self._retry = threading.Event()
        self._closed = threading.Event()
        self._thread = threading.Thread(target=self._run, name=f"raft {kind} to {peer}", daemon=True)

    @property
    def connected(self) -> bool:
        return self._connection is not None

    @property
    def encrypted(self) -> bool | None:
        """Whether the connection uses TLS; None without a connection."""
        connection = self._connection
        return None if connection is None else connection.encrypted

    @property
    def retransmitted(self) -> int:
        connection = self._connection
        return 0 if connection is None else connection.retransmitted

    @property
    def problem(self) -> str | None:
        """Why there is no connection; None while connected."""
        return self._problem

    @property
    def refusal(self) -> str | None:
        """Why either side refused the last attempt; None if neither did, or if the peer was unreachable."""
        return self._refusal

    @property
    def heard(self) -> HeardRefusal | None:
        """The peer's last refusal, however old; None once it has accepted a connection."""
        heard = self._heard
        if heard is None:
            return None
        refused, at_s = heard
        return HeardRefusal(refused.words, time.monotonic() - at_s, no_member=refused.no_member)

    def start(self) -> None:
        self._thread.start()

    def send(self, frame: bytes) -> bool:
        """Send or queue a frame. Return False if there is no connection. Never blocks."""
        if (connection := self._connection) is None:
            return False
        try:
            self._introducer.check_key(self.peer, self._kind, connection.peer_key, established=True)
        except RefusedError:
            connection.end()  # the next attempt reports the reason
            return False
        return connection.send(frame)

    def move(self, places: Sequence[str]) -> None:
        """Set the peer's candidate addresses, most likely first. An existing connection to one of them is kept."""
        self.places = places
        if self.place not in places:
            self.place = places[0]
            self._end()

    def look_again(self) -> None:
        """Disconnect if this replica would now refuse the peer. The next attempt reports the reason."""
        if self._introduced is not None and not self._introducer.fits(self._introduced):
            self._end()

    def retry_now(self) -> None:
        """Skip the delay if the port was unreachable. After a refusal, two peers could keep waking each other."""
        if self._unreachable:
            self._retry.set()

    def close(self) -> None:
        """Stop the thread without waiting for it, because it may be blocked in a DNS lookup."""
        self._closed.set()
        self._retry.set()
        self._end()

    def _end(self) -> None:
        if (opening := self._opening) is not None:
            opening.end()

    def _run(self) -> None:
        while not self._closed.is_set():
            places, self._refused, self._expired = self.places, False, False
            for place in places:
                if self._try_address(place) or self._closed.is_set() or places is not self.places:
                    break
            # No delay after a certificate expiry: all connections may end in the same second.
            if not (self._expired or self._closed.is_set()):
                self._retry.wait(random.uniform(*_RETRY_S))  # noqa: S311  jitter, not a secret
                self._retry.clear()

    def _try_address(self, place: str) -> bool:
        """Connect to one address and serve the connection until it ends. Return True if the peer was there."""
        self._met = False
        try:
            self._connect(place)
        except RefusedError as error:
            self._note(place, error)
        except OtherProtocol as error:
            self._note(place, RefusedError("protocol", str(error)))
        except CodecError as error:
            self._note(place, RefusedError("junk", f"sent an invalid message: {error}"))
        except (OSError, ReplicaError) as error:
            self._expired = isinstance(error, ExpiredError)
            if not self._refused:  # a refusal from another address in this round is more informative
                self._problem, self._refusal = f"peer {self.peer} at {place}: {address.reason(error)}", None
        except Exception as error:  # noqa: BLE001  the thread must survive, or the peer is never reconnected
            self._note(place, RefusedError("defect", f"caused an internal error: {type(error).__name__}: {error}"))
        return self._met

    def _note(self, place: str, error: RefusedError) -> None:
        described = RefusedError(error.reason, f"peer {self.peer} at {place} {error}", self.peer)
        self._problem = self._refusal = str(described)
        self._refused = True
        if isinstance(error, RefusedByPeerError):
            self._heard = error, time.monotonic()
        self._refusals.note(described, place)

    def _connect(self, place: str) -> None:
        """Use TLS if this replica has it. A rejected certificate or a timeout never causes a fallback."""
        self.place = place
        try:
            self._open(place, self._contexts)
        except NoTlsError:
            if self._contexts is None or self._contexts.required:
                raise
            self._open(place, None)

    def _open(self, place: str, contexts: Contexts | None) -> None:
        self._unreachable = True
        connection = Connection(socket.create_connection(address.parse(place), timeout=CONNECT_LIMIT_S))
        self._unreachable = False
        self._retry.clear()
        try:
            self._opening = connection
            if self._closed.is_set() or place not in self.places:
                return
            self._converse(connection, contexts)
        finally:
            self._opening = None
            connection.close()

    def _converse(self, connection: Connection, contexts: Contexts | None) -> None:
        if contexts is not None:
            own = contexts.current()
            shown = connection.secure(own.client, server=False, own_expires_at=own.expires_at)
            self._introducer.check_server(self.peer, shown)
        connection.say(self._introducer.hello(self.peer, self._kind))
        welcome = codec.decode(connection.hear(), _ANSWERS)
        self._introducer.check_answer(self.peer, welcome)
        # Only now, so that a peer that also refuses this replica has given its reason. A hello contains no secret.
        self._introducer.check_key(self.peer, self._kind, connection.peer_key, established=False)
        self._introduced = introduction_of(welcome)
        self.look_again()  # this replica may have joined a group in the meantime
        if not connection.begin():
            return
        self._connection = connection
        self._met = True
        self._problem = self._refusal = self._heard = None
        self._events.on_up(welcome)
        try:
            connection.run(lambda body: self._events.on_message(codec.decode(body, self._receives)), pings=True)
        finally:
            self._connection = None
            self._problem = f"peer {self.peer} at {self.place}: connection lost"
            self._events.on_down()
