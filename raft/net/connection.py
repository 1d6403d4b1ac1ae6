"""A connection with or without TLS. Its own thread opens and reads it; any thread can send without blocking.

TLS runs on memory buffers (`tls.Sealed`), under a lock that is never held while waiting for a socket. The Raft thread
therefore encrypts and sends a message itself, without waking another thread. A peer that does not read only fills its
own backlog.
"""

from __future__ import annotations

import contextlib
import math
import select
import socket
import ssl
import threading
import time
from collections.abc import Callable
from datetime import UTC, datetime
from typing import Protocol

from raft import address, tls
from raft.certificates import CertificateError, Subject
from raft.clock import boottime_s
from raft.net import codec
from raft.net.codec import FrameReader, Message
from raft.refusals import RefusedError
from raft.tls import Sealed

HANDSHAKE_LIMIT_S = 2.0
HANDSHAKE_LIMIT_BYTES = 64 * 1024
PING_S = 1.0
SILENCE_S = 3.0
"""The accepting side drops a connection on which nothing arrives for this long."""
EXPIRY_GRACE_S = 2.0
"""When a certificate expires, the connecting side closes the connection and can reconnect immediately. The accepting
side closes it this much later.
"""
BACKLOG_LIMIT_BYTES = 2 * codec.FRAME_LIMIT_BYTES
_READ_BYTES = 64 * 1024
_WRITE_BYTES = 256 * 1024
_PARTING_S = 0.5
_TLS_HANDSHAKE = b"\x16\x03"
"""The first bytes of a TLS connection. As a frame length they would be far above the limit."""
LINK_MARK = b"LINK"
"""Starts a connection that shares the port, but is not for Raft. It is no valid frame length either."""
_PING = codec.encode({"type": "ping", "fill": codec.FILL})


class ExpiredError(ConnectionAbortedError):
    """A certificate used to open the connection has expired. A new connection can use a renewed one."""


class NoTlsError(ConnectionResetError):
    """The peer closed the connection during the TLS handshake, as a replica without TLS does."""


class Cipher(Protocol):
    def seal(self, data: bytes) -> bytes: ...

    def open(self, data: bytes) -> bytes: ...


class Clear:
    """No encryption: bytes pass through unchanged."""

    def seal(self, data: bytes) -> bytes:
        return data

    def open(self, data: bytes) -> bytes:
        return data


class Connection:
    """One connection. Its thread calls `secure`, `say` and `hear`, each with a timeout, then `begin` and `run`.

    After `begin`, any thread may call `send`. Delivery is not guaranteed, but frames arrive complete and in order.
    """

    def __init__(self, connection: socket.socket, opening_limit_s: float = HANDSHAKE_LIMIT_S) -> None:
        self._socket = connection
        self._mutex = threading.Lock()
        self._cipher: Cipher = Clear()
        self._reader = FrameReader(codec.HELLO_LIMIT_BYTES)
        self._early: list[bytes] = []
        self._backlog = bytearray()
        self._epoll: select.epoll | None = None
        self._opening_limit_s = opening_limit_s
        self._deadline_s = time.monotonic() + opening_limit_s
        self._expires_s = math.inf
        """The earlier expiry of the two certificates, on CLOCK_BOOTTIME, so that a wall clock step has no effect."""
        self._ended = False
        self.peer_key = ""
        """The digest of the key in the peer's certificate; empty without one."""
        try:
            address.tune(connection, SILENCE_S)
        except OSError:  # already reset
            connection.close()
            raise

    @property
    def encrypted(self) -> bool:
        return not isinstance(self._cipher, Clear)

    @property
    def retransmitted(self) -> int:
        return address.retransmitted(self._socket)

    # -- opening: its own thread, until begin() --------------------------------------------------------

    def starts_tls(self) -> bool:
        """Wait for the client's first byte, without consuming it. Return whether it starts a TLS handshake."""
        return self._peek(1) == _TLS_HANDSHAKE[:1]

    def as_link(self) -> socket.socket | None:
        """Return a duplicate of the socket if the client starts with LINK_MARK. It outlives `close`."""
        return self._socket.dup() if self._peek(len(LINK_MARK)) == LINK_MARK else None

    def _peek(self, count: int) -> bytes:
        """Wait for the first `count` bytes, without consuming them. Return fewer if the client has closed."""
        self._socket.settimeout(self._left_s())
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVLOWAT, count)
        try:
            return self._socket.recv(count, socket.MSG_PEEK)
        finally:
            self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVLOWAT, 1)

    def secure(
        self, context: ssl.SSLContext, *, server: bool, own_expires_at: datetime | None = None
    ) -> Subject | None:
        """Perform the TLS handshake. Return the subject of the peer's certificate, if it presented one.

        `own_expires_at` is the expiry of the local certificate. Expiry of either certificate ends the connection.
        """
        sealed = Sealed(context, server=server)
        try:
            self._shake_hands(sealed)
            self._cipher = sealed
            self._take_in(b"")
            self._note_expiry(own_expires_at, sealed.peer_expires_at())
            self.peer_key = sealed.peer_key()
            return sealed.peer()
        except ssl.SSLError as error:
            self._part(sealed.to_send())  # send the TLS alert to the peer
            certificate = isinstance(error, ssl.SSLCertVerificationError)
            raise RefusedError("certificate" if certificate else "tls", tls.explain(error)) from error
        except CertificateError as error:
            raise RefusedError(
                "certificate", f"presented a certificate that does not identify a member: {error}"
            ) from error

    def say(self, message: Message) -> None:
        self._send_all(self._cipher.seal(codec.encode(message)))

    def hear(self) -> bytes:
        """Wait for the next frame and return its body."""
        while not self._early:
            data = self._receive()
            if data.startswith(_TLS_HANDSHAKE) and not self.encrypted:
                raise RefusedError("tls", "uses TLS, but TLS is disabled on this node")
            self._take_in(data)
        return self._early.pop(0)

    def part(self, message: Message) -> None:
        """Send a final message, and give it time to arrive."""
        self._part(self._cipher.seal(codec.encode(message)))

    def begin(self) -> bool:
        """Allow any thread to send from now on. Return False if the connection has already ended."""
        self._reader.limit_bytes = codec.FRAME_LIMIT_BYTES
        self._socket.setblocking(False)
        with self._mutex:
            if self._ended:
                return False
            self._epoll = select.epoll(1)
            self._epoll.register(self._socket, select.EPOLLIN)
        return True

    def _shake_hands(self, sealed: Sealed) -> None:
        left_bytes = HANDSHAKE_LIMIT_BYTES
        while not sealed.established():
            self._send_all(sealed.to_send())
            try:
                data = self._receive()
            except ConnectionError as error:
                raise NoTlsError(
                    "the peer closed the connection during the TLS handshake; check whether TLS is enabled on it"
                ) from error
            left_bytes -= len(data)
            if left_bytes < 0:
                raise RefusedError("tls", f"sent more than {HANDSHAKE_LIMIT_BYTES} bytes of TLS handshake")
            sealed.receive(data)
        self._send_all(sealed.to_send())

    def _note_expiry(self, own: datetime | None, other: datetime | None) -> None:
        """Record when the connection expires. If the local certificate has already expired, let the peer decide."""
        now = datetime.now(UTC)
        own_s, other_s = (math.inf if end is None else (end - now).total_seconds() for end in (own, other))
        self._expires_s = boottime_s() + min(other_s, own_s if own_s > 0 else math.inf)

    def _take_in(self, data: bytes) -> None:
        self._early += self._reader.feed(self._unseal(data))

    def _unseal(self, data: bytes) -> bytes:
        try:
            return self._cipher.open(data)
        except ssl.SSLError as error:
            raise RefusedError("tls", tls.explain(error)) from error

    def _receive(self) -> bytes:
        self._socket.settimeout(self._left_s())
        data = self._socket.recv(_READ_BYTES)
        if not data:
            if self._reader.unfinished:
                raise RefusedError("junk", "closed the connection in the middle of a message")
            raise ConnectionResetError("the peer closed the connection during the handshake")
        return data

    def _send_all(self, data: bytes) -> None:
        if data:
            self._socket.settimeout(self._left_s())
            self._socket.sendall(data)

    def _left_s(self) -> float:
        left_s = self._deadline_s - time.monotonic()
        if left_s <= 0:
            raise TimeoutError(f"no complete message received within {self._opening_limit_s:g} s")
        return left_s

    def _part(self, data: bytes) -> None:
        """Send final bytes and read briefly. Closing with unread data would reset the connection and discard them."""
        self._deadline_s = time.monotonic() + _PARTING_S
        left_bytes = HANDSHAKE_LIMIT_BYTES
        with contextlib.suppress(OSError):
            self._send_all(data)
            self._socket.shutdown(socket.SHUT_WR)
            while left_bytes > 0 and self._left_s():
                self._socket.settimeout(self._left_s())
                if not (read := self._socket.recv(_READ_BYTES)):
                    return
                left_bytes -= len(read)

    # -- open: any thread ------------------------------------------------------------------------------

    def send(self, frame: bytes) -> bool:
        """Send, or queue, a frame; False when it will not be sent. Never waits."""
        with self._mutex:
            if self._epoll is None or self._ended:
                return False
            if len(self._backlog) + len(frame) > BACKLOG_LIMIT_BYTES:
                self._end()
                return False
            try:
                self._queue_rest(self._cipher.seal(frame))
            except OSError:
                self._end()
                return False
        return True

    def end(self) -> None:
        """Shut the connection down, which wakes its thread."""
        with self._mutex:
            self._end()

    def close(self) -> None:
        """Release the socket. Called last, by the connection's own thread."""
        with self._mutex:
            self._ended = True
            self._backlog.clear()
            self._socket.close()
            if self._epoll is not None:
                self._epoll.close()
                self._epoll = None

    def _queue_rest(self, data: bytes) -> None:
        if self._backlog:
            self._backlog += data
            return
        sent = self._send_some(data)
        if sent < len(data):
            self._backlog += memoryview(data)[sent:]
            self._watch(select.EPOLLIN | select.EPOLLOUT)

    def _send_some(self, data: bytes | memoryview) -> int:
        try:
            return self._socket.send(data)
        except BlockingIOError:
            return 0

    def _end(self) -> None:
        self._ended = True
        address.shut(self._socket)

    def _watch(self, events: int) -> None:
        """Change the epoll events. This also affects a wait that is in progress."""
        assert self._epoll is not None
        self._epoll.modify(self._socket, events)

    # -- open: its own thread --------------------------------------------------------------------------

    def run(self, take: Callable[[bytes], None], *, pings: bool) -> None:
        """Pass each received frame to `take` until the connection ends with an OSError.

        One side sends pings, and the other drops the connection after SILENCE_S without input. Both check certificate
        expiry once a second, regardless of traffic.
        """
        for body in self._early:
            take(body)
        self._early.clear()
        epoll = self._epoll
        assert epoll is not None
        heard_s = time.monotonic()
        look_s = heard_s + PING_S
        while True:
            for _, event in epoll.poll(PING_S, 1):
                if event & select.EPOLLOUT:
                    self._drain()
                if event & ~select.EPOLLOUT:
                    self._read(take)
                    heard_s = time.monotonic()
            now_s = time.monotonic()
            if not pings and now_s - heard_s > SILENCE_S:
                raise TimeoutError(f"nothing received for {SILENCE_S:g} s")
            if now_s >= look_s:
                look_s = now_s + PING_S
                if pings:  # also on a busy connection, where all other frames may be small
                    self.send(_PING)
                self._check_expiry(0.0 if pings else EXPIRY_GRACE_S)

    def _check_expiry(self, grace_s: float) -> None:
        if boottime_s() >= self._expires_s + grace_s:
            raise ExpiredError("a certificate used to open this connection has expired")

    def _drain(self) -> None:
        """Send one piece of the backlog, so that senders can take the lock between pieces."""
        with self._mutex:
            with memoryview(self._backlog)[:_WRITE_BYTES] as piece:
                sent = self._send_some(piece)
            del self._backlog[:sent]
            if not self._backlog:
                self._watch(select.EPOLLIN)

    def _read(self, take: Callable[[bytes], None]) -> None:
        try:
            data = self._socket.recv(_READ_BYTES)
        except BlockingIOError:
            return
        if not data:
            raise ConnectionResetError("the peer closed the connection")
        with self._mutex:
            plain = self._unseal(data)
        for body in self._reader.feed(plain):
            take(body)
