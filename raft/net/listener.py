"""The Raft port: accept connections, limit unauthenticated clients, and receive messages from members.

Every connection has its own thread and its own limits, so a slow or hostile client does not affect the others.
"""

from __future__ import annotations

import contextlib
import socket
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, field

from raft import address, messages
from raft.certificates import Subject
from raft.net import codec
from raft.net.codec import CodecError, Message, OtherProtocol
from raft.net.connection import HANDSHAKE_LIMIT_S, Connection
from raft.net.handshake import Introducer, introduction_of
from raft.refusals import Refusals, RefusedError
from raft.tls import Contexts

CONNECTION_LIMIT = 128
"""Maximum number of accepted connections."""
UNKNOWN_LIMIT = 16
"""Maximum number of unidentified connections from one address."""
GUEST_LIMIT = 8
"""Maximum number of guests: connected replicas that are not in the local membership."""
INBOX_LIMIT_BYTES = 16 * 1024 * 1024
INBOX_LIMIT_MESSAGES = 1024
"""Limits on the messages from one peer that the Raft thread has not processed yet."""
JOINING_LIMIT = 4
_QUESTIONS = frozenset({"request", "ping"})


class Incoming:
    """A connection that a member or a guest opened to this replica."""

    def __init__(self, connection: Connection, hello: Message) -> None:
        self.connection = connection
        self.peer: str = hello["from"]
        self.kind: str = hello["kind"]
        self.session: str = hello["session"]
        self.replica_id: str = hello["replica_id"]
        self.said = introduction_of(hello)

    def answer(self, message: Message) -> None:
        """Send a message if the connection is still open. Never blocks."""
        self.connection.send(codec.encode(message))


class Inbox:
    """Limits one peer's messages that wait for the Raft thread. At the limit, only that peer's connection blocks."""

    def __init__(self) -> None:
        self._change = threading.Condition()
        self._messages = 0
        self._bytes = 0

    def enter(self, size_bytes: int, wanted: Callable[[], bool]) -> bool:
        """Wait for capacity and reserve it. Return False if the message is no longer wanted."""
        with self._change:
            while wanted() and (self._messages >= INBOX_LIMIT_MESSAGES or self._bytes >= INBOX_LIMIT_BYTES):
                self._change.wait(0.1)
            if not wanted():
                return False
            self._messages += 1
            self._bytes += size_bytes
        return True

    def leave(self, size_bytes: int) -> None:
        with self._change:
            self._messages -= 1
            self._bytes -= size_bytes
            self._change.notify()


@dataclass(frozen=True, slots=True)
class PortEvents:
    """The port's callbacks. They run in the connections' threads, so the owner must only enqueue."""

    on_hello: Callable[[Message], None]
    """A peer's hello was accepted."""
    on_parted: Callable[[str], None]
    """A Raft connection has ended and was not replaced."""
    on_message: Callable[[str, messages.Message, Callable[[], None]], None]
    """A peer sent a message. Call the last argument once the message has been processed or dropped."""
    on_request: Callable[[Incoming, Message], None]
    on_join: Callable[[str, bytes], bytes]
    """Handles a join request from a non-member: returns the answer, or raises with the reason for refusing.

    The name is unauthenticated. This runs in the connection's own thread, so it may block.
    """
    on_link: Callable[[socket.socket], None] = socket.socket.close
    """Takes over a connection of another protocol, which starts with LINK_MARK."""


@dataclass(slots=True)
class _Client:
    """What is known about the client of an incoming connection."""

    host: str
    name: str = ""
    """The name that the client claims."""
    proven: bool = False
    """Whether its certificate confirms the name, or the connection is unencrypted."""


@dataclass(slots=True)
class _Visitors:
    """All accepted connections, and the addresses of the unidentified ones, oldest first."""

    all: set[Connection] = field(default_factory=set)
    unknown: dict[Connection, str] = field(default_factory=dict)

    def crowding(self, host: str) -> list[Connection] | None:
        """Return None if a connection can be accepted, otherwise the oldest unidentified one to evict, if any."""
        same = [connection for connection, other in self.unknown.items() if other == host]
        if len(same) >= UNKNOWN_LIMIT:
            return same[:1]
        if len(self.all) >= CONNECTION_LIMIT:
            return list(self.unknown)[:1]
        return None


class Port:
    """Accepts connections on the Raft port between `open()` and `close()`."""

    def __init__(
        self,
        listen: str,
        *,
        introducer: Introducer,
        contexts: Contexts | None,
        refusals: Refusals,
        events: PortEvents,
    ) -> None:
        self._listen = listen
        self._introducer = introducer
        self._contexts = contexts
        self._refusals = refusals
        self._events = events
        self._mutex = threading.Lock()
        self._visitors = _Visitors()
        self._incoming: dict[tuple[str, str], Incoming] = {}
        self._genuine: dict[str, str] = {}
        """The replica ID that answers at each member's own address."""
        self._inboxes: dict[str, Inbox] = {}
        self._joining = threading.Semaphore(JOINING_LIMIT)
        self._closed = threading.Event()
        self._listener: socket.socket | None = None

    def open(self) -> None:
        """Start accepting connections. Raise ReplicaError if the port cannot be opened."""
        self._listener = address.listener(self._listen)
        threading.Thread(target=self._accept, args=(self._listener,), name="raft accept", daemon=True).start()

    def close(self) -> None:
        with self._mutex:
            self._closed.set()
            connections = list(self._visitors.all)
        if self._listener is not None:
            address.shut(self._listener)
            self._listener.close()
        for connection in connections:
            connection.end()

    def found(self, peer: str, replica_id: str) -> None:
        """Record the replica ID that answers at the peer's address, and disconnect others that use its name."""
        with self._mutex:
            self._genuine[peer] = replica_id
            for incoming in self._incoming.values():
                if incoming.peer == peer and incoming.replica_id != replica_id:
                    incoming.connection.end()

    def lost(self, peer: str) -> None:
        """Record that nothing answers at the peer's address."""
        with self._mutex:
            self._genuine.pop(peer, None)

    def look_again(self) -> None:
        """Disconnect clients that are no longer members or guests, or that now belong to another group."""
        with self._mutex:
            for incoming in self._incoming.values():
                if not self._may_stay(incoming):
                    incoming.connection.end()
            for peer in [peer for peer in self._inboxes if not self._introducer.is_peer(peer)]:
                del self._inboxes[peer]

    def hosts(self, name: str) -> bool:
        """Return whether this non-member is connected as a guest."""
        with self._mutex:
            incoming = self._incoming.get((name, "raft"))
            return incoming is not None and not self._introducer.is_peer(name) and self._may_stay(incoming)

    # -- accepting -----------------------------------------------------------------------------------

    def _accept(self, listener: socket.socket) -> None:
        while not self._closed.is_set():
            try:
                accepted, place = listener.accept()
            except OSError:
                time.sleep(0.1)  # out of descriptors, or closed: keep trying until `close()`
                continue
            host = str(place[0]).removeprefix("::ffff:")
            with contextlib.suppress(OSError, RuntimeError):  # already reset, or no thread can be started
                self._receive(accepted, host)

    def _receive(self, accepted: socket.socket, host: str) -> None:
        connection = Connection(accepted)
        with self._mutex:
            crowd = self._visitors.crowding(host)
            if crowd is None and not self._closed.is_set():
                self._visitors.all.add(connection)
                self._visitors.unknown[connection] = host
        if crowd is not None:
            # Also evict the oldest unidentified client, so that idle clients cannot lock out a member that retries.
            self._refusals.note(
                RefusedError("crowded", f"too many concurrent connections, from {host} or in total"), host
            )
            for stranger in crowd:
                stranger.end()
        if crowd is not None or self._closed.is_set():
            connection.close()
            return
        thread = threading.Thread(target=self._serve, args=(connection, host), name=f"raft from {host}", daemon=True)
        try:
            thread.start()
        except RuntimeError:
            self._forget(connection)
            raise

    def _serve(self, connection: Connection, host: str) -> None:
        client = _Client(host)
        try:
            self._converse(connection, client)
        except RefusedError as error:
            self._note(client, error)
        except CodecError as error:
            self._note(client, RefusedError("junk", f"sent an invalid message: {error}"))
        except OSError:
            pass  # the peer reconnects twice a second, and its own link reports the reason
        except Exception as error:  # noqa: BLE001  a bug triggered by a client must only end its connection
            self._note(client, RefusedError("defect", f"caused an internal error: {type(error).__name__}: {error}"))
        finally:
            self._forget(connection)

    def _forget(self, connection: Connection) -> None:
        connection.close()
        with self._mutex:
            self._visitors.all.discard(connection)
            self._visitors.unknown.pop(connection, None)

    def _note(self, client: _Client, error: RefusedError) -> None:
        peer = client.name if client.proven and self._introducer.is_peer(client.name) else None
        if peer is not None:
            subject = f"peer {peer} at {self._introducer.members.get(peer)}"
        elif client.name:
            subject = f"a node claiming to be {client.name[:64]!r} at {client.host}"
        else:
            subject = f"a client at {client.host}"
        self._refusals.note(RefusedError(error.reason, f"{subject} {error}", peer), client.host)

    # -- serving a connection ------------------------------------------------------------------------

    def _converse(self, connection: Connection, client: _Client) -> None:
        try:
            if self._contexts is not None and (link := connection.as_link()) is not None:
                self._events.on_link(link)
                return
            shown = self._shake_hands(connection)
            hello = self._read_hello(connection)
        except TimeoutError as error:
            raise RefusedError("silent", f"sent no complete message within {HANDSHAKE_LIMIT_S:g} s") from error
        incoming = Incoming(connection, hello)
        client.name = incoming.peer
        client.proven = not connection.encrypted or (shown is not None and shown.member == incoming.peer)
        try:
            self._introducer.check_hello(hello, shown, unencrypted=not connection.encrypted)
            if incoming.kind == "join":
                self._answer_join(connection, hello)
                return
            self._introducer.check_key(incoming.peer, incoming.kind, connection.peer_key, established=False)
            self._register(incoming)
        except RefusedError as error:
            connection.part(self._introducer.refuse(repr(incoming.peer[:64]), error))
            raise
        try:
            # Send the welcome before passing on the hello, so that it shows the state from before that hello.
            connection.say(self._introducer.welcome())
            self._events.on_hello(hello)
            if connection.begin():
                self._listen_to(incoming)
        finally:
            self._unregister(incoming)

    def _shake_hands(self, connection: Connection) -> Subject | None:
        if self._contexts is None or not (self._contexts.required or connection.starts_tls()):
            return None
        own = self._contexts.current()
        return connection.secure(own.server, server=True, own_expires_at=own.expires_at)

    def _answer_join(self, connection: Connection, hello: Message) -> None:
        """Answer a join request."""
        question = codec.decode(connection.hear(), frozenset({"request"}))
        if not self._joining.acquire(blocking=False):
            raise RefusedError(
                "crowded", f"asked to join while {JOINING_LIMIT} other join requests were in progress: try again"
            )
        try:
            payload = self._events.on_join(hello["from"], question["payload"])
        except Exception as error:
            raise RefusedError("stranger", f"could not join: {error}") from error
        finally:
            self._joining.release()
        connection.part({"type": "answer", "id": question["id"], "ok": True, "payload": payload})

    def _read_hello(self, connection: Connection) -> Message:
        try:
            return codec.decode(connection.hear(), frozenset({"hello"}))
        except OtherProtocol as error:
            refused = RefusedError("protocol", str(error))
            connection.part(self._introducer.refuse("this node", refused))
            raise refused from error

    def _register(self, incoming: Incoming) -> None:
        """Register a connection for its peer. Raise RefusedError if another process already uses the name."""
        key = (incoming.peer, incoming.kind)
        with self._mutex:
            genuine = self._genuine.get(incoming.peer, incoming.replica_id) == incoming.replica_id
            held = [other for other in self._incoming.values() if other.peer == incoming.peer]
            if not genuine or any(other.session != incoming.session for other in held):
                raise RefusedError(
                    "double",
                    f"is a duplicate: another process is already connected as {incoming.peer!r};"
                    " give each node a unique name",
                )
            # Check again: the peer may just have been removed, or this replica may just have joined another group.
            self._check_caller(incoming)
            self._check_room(incoming.peer)
            if key in self._incoming:
                self._incoming[key].connection.end()
            self._incoming[key] = incoming
            self._visitors.unknown.pop(incoming.connection, None)

    def _may_stay(self, incoming: Incoming) -> bool:
        try:
            self._check_caller(incoming)
        except RefusedError:
            return False
        return True

    def _check_caller(self, incoming: Incoming) -> None:
        self._introducer.check_caller(incoming.peer, incoming.kind, incoming.said)
        self._introducer.check_introduction(incoming.said)

    def _check_key(self, incoming: Incoming) -> None:
        self._introducer.check_key(incoming.peer, incoming.kind, incoming.connection.peer_key, established=True)

    def _check_room(self, name: str) -> None:
        """Enforce the guest limit. Guests never displace members or each other."""
        guests = {peer for peer, _ in self._incoming if not self._introducer.is_peer(peer)}
        if not self._introducer.is_peer(name) and len(guests | {name}) > GUEST_LIMIT:
            raise RefusedError("crowded", f"exceeds the limit of {GUEST_LIMIT} connected non-members")

    def _unregister(self, incoming: Incoming) -> None:
        with self._mutex:
            current = self._is_current(incoming)
            if current:
                del self._incoming[incoming.peer, incoming.kind]
            if not self._introducer.is_peer(incoming.peer):
                self._inboxes.pop(incoming.peer, None)
        if current and incoming.kind == "raft":
            self._events.on_parted(incoming.peer)

    def _is_current(self, incoming: Incoming) -> bool:
        return self._incoming.get((incoming.peer, incoming.kind)) is incoming

    def _listen_to(self, incoming: Incoming) -> None:
        if incoming.kind == "request":
            incoming.connection.run(lambda body: self._take_question(incoming, body), pings=False)
            return
        with self._mutex:
            inbox = self._inboxes.setdefault(incoming.peer, Inbox())
        incoming.connection.run(lambda body: self._take(incoming, inbox, body), pings=False)

    def _take_question(self, incoming: Incoming, body: bytes) -> None:
        self._check_key(incoming)
        message = codec.decode(body, _QUESTIONS)
        if message["type"] != "ping":
            self._events.on_request(incoming, message)

    def _take(self, incoming: Incoming, inbox: Inbox, body: bytes) -> None:
        self._check_caller(incoming)  # a guest may stay only while it might be a new member
        self._check_key(incoming)
        message = codec.decode_log(body)
        # Drop messages from a replaced connection: they are older than those from its successor.
        if message is not None and inbox.enter(len(body), lambda: self._is_current(incoming)):
            self._events.on_message(incoming.peer, message, lambda: inbox.leave(len(body)))
