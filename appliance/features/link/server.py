"""Serve the connections of links, each in a thread of its own. No Raft or member request ever waits for one."""

import socket
import threading
import time
from collections.abc import Callable
from contextlib import suppress

from appliance.cluster.links.values import Link
from appliance.features.link.messages import Accept, Declined, LinkError
from appliance.features.link.wire import OPEN_LIMIT_S, Connection, Identity, explained, read_link_id
from raft import address

_MOST_CERTIFIED = 256
_MOST_UNKNOWN = 16
_MOST_GUESTS = 64
_IDLE_LIMIT_S = 10.0
_LIFE_S = 600.0
"""A client then connects again, which checks its certificate."""


class LinkServer:
    def __init__(
        self,
        own: Identity | None,
        find: Callable[[str], Link | None],
        handle: Callable[[Link, object], object],
        on_refused: Callable[[str], None],
        is_revoked: Callable[[Link, str], bool] = lambda _link, _key: False,
    ) -> None:
        """`handle` returns the answer to a message, or raises LinkError. It may block."""
        self._is_revoked = is_revoked
        self._own, self._find, self._handle, self._on_refused = own, find, handle, on_refused
        self._lock = threading.Lock()
        self._unknown: list[socket.socket] = []
        """duplicates of the connections that have shown no certificate yet, oldest first"""
        self._arriving: list[socket.socket] = []
        """the same for guests, so that they evict no link"""
        self._room = threading.Semaphore(_MOST_CERTIFIED)
        self.guests: dict[str, Callable[[socket.socket], None]] = {}
        """the handshakes of other protocols, by the name that they send in place of a link's ID"""

    def receive(self, plain: socket.socket) -> None:
        """Take over an accepted connection. Evict the oldest unidentified one, so that none can lock the peer out."""
        handle = self._queue(plain, self._unknown, _MOST_UNKNOWN)
        threading.Thread(target=self._run, args=(plain, handle), name="link in", daemon=True).start()

    def _queue(self, plain: socket.socket, queue: list[socket.socket], most: int) -> socket.socket:
        with self._lock:
            queue.append(handle := plain.dup())
            for evicted in queue[:-most]:
                address.shut(evicted)
        return handle

    def _identified(self, handle: socket.socket) -> None:
        with self._lock, suppress(ValueError):
            (self._arriving if handle in self._arriving else self._unknown).remove(handle)
            handle.close()

    def _run(self, plain: socket.socket, handle: socket.socket) -> None:
        try:
            with plain:
                if (name := read_link_id(plain)) in self.guests:
                    self._identified(handle)
                    with explained():
                        handle = self._queue(plain, self._arriving, _MOST_GUESTS)
                        self.guests[name](plain)
                    return
                link = self._find(name)
                if link is None or self._own is None:
                    raise LinkError("it names an unknown link")
                with Connection.accept(plain, link.card, self._own) as connection:
                    if not connection.certified:
                        self._answer(connection, link, connection.receive(OPEN_LIMIT_S))
                    elif self._room.acquire(blocking=False):
                        self._identified(handle)
                        self._serve(connection, link)
        except LinkError as error:
            self._on_refused(str(error))
        finally:
            self._identified(handle)

    def _serve(self, connection: Connection, opened: Link) -> None:
        """End when the link is removed or the peer's CAs change. A client that goes away is no refusal."""
        with suppress(LinkError):
            try:
                while time.monotonic() - connection.opened_s < 2 * _LIFE_S:
                    message, link = connection.receive(_IDLE_LIMIT_S), self._find(opened.id)
                    if (
                        link is None
                        or not (link.card and opened.card)
                        or link.card.authorities != opened.card.authorities
                    ):
                        return
                    self._answer(connection, link, message)
            finally:
                self._room.release()

    def _answer(self, connection: Connection, link: Link, message: object) -> None:
        try:
            if not (connection.certified or isinstance(message, Accept)):
                raise LinkError(f"{type(message).__name__} needs a certificate of {link.peer or 'the peer'}")
            if self._is_revoked(link, connection.key):
                self._on_refused(f"a former host of {link.peer} has used its revoked key")
                raise LinkError(f"{link.peer} has revoked this key")
            answer = self._handle(link, message)
        except LinkError as error:
            answer = Declined(str(error))
        connection.send(answer)


def is_old(connection: Connection) -> bool:
    return time.monotonic() - connection.opened_s > _LIFE_S
