"""The router's connection to one member, with a thread of its own."""

import os
import select
import socket
import ssl
import time
from collections.abc import Callable
from threading import Thread
from typing import Any

from appliance.cluster.addresses import split_address
from appliance.features.router import messages
from appliance.features.router.messages import (
    Directory,
    Grant,
    Hello,
    Pinned,
    Place,
    Reader,
    Refusal,
    Status,
    View,
    encode,
)
from appliance.features.router.rules.routing import Heard

_OPEN_LIMIT_S = 2.0
_SILENCE_S = 3.0
_USAGE_S = 0.1
"""A member disconnects a router that sends too many messages."""
_SSL_REQUEST = bytes.fromhex("0000000804d2162f")
_LIMIT_BYTES = 1 << 20


class Channel:
    def __init__(
        self, cluster: str, member: str, place: Place, ca: str, hello: Hello, on_change: Callable[[], None]
    ) -> None:
        self.cluster, self.member, self.place, self.ca = cluster, member, place, ca
        self._hello, self._on_change = hello, on_change
        self.view, self._status, self._heard_s = View(), Status(), time.monotonic()
        self.directory: Directory | None = None
        self._sent = Status()
        self._sent_s = 0.0
        self.grant: Grant | None = None
        self.pinned = Pinned()
        self.refusal: Refusal | None = None
        self.problem = "no answer yet"
        self._host_answers, self._closed = False, False
        self._alarm = os.fdopen(os.eventfd(0), "r+b", buffering=0)
        self.thread = Thread(target=self._run, name=member, daemon=True)
        self.thread.start()

    def heard(self, now_s: float) -> Heard:
        return Heard(self.cluster, self.member, self.place, self.view, now_s - self._heard_s, self._host_answers)

    def report(self, status: Status) -> None:
        """Send a confirmation, a request or another usage at once, and the rest with the next heartbeat."""
        before, self._status = self._status, status
        usage_is_due = status.usage != self._sent.usage and time.monotonic() - self._sent_s > _USAGE_S
        confirms = status.drained not in {0, before.drained}
        abandons = not set(status.abandoned) <= set(before.abandoned)
        if confirms or abandons or status.state == "stopped" or usage_is_due:
            os.eventfd_write(self._alarm.fileno(), 1)

    def close(self) -> None:
        self._closed = True
        self.report(Status(state="stopped"))

    def _run(self) -> None:
        while not self._closed:
            try:
                with socket.create_connection(split_address(self.place.raft), _OPEN_LIMIT_S) as plain:
                    plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    plain.sendall(b"LINK" + messages.PROTOCOL.encode())
                    with self._context().wrap_socket(plain) as secured:
                        self._check_cluster(secured.getpeercert())
                        self._follow(secured)
            except (OSError, ValueError) as error:
                self.problem, self._host_answers = (
                    str(error),
                    isinstance(error, ConnectionError | ssl.SSLError) or self._postgres_answers(),
                )
                self._on_change()
                time.sleep(0.2 + os.urandom(1)[0] / 1000)

    def _postgres_answers(self) -> bool:
        """Tell a lost host from one on which only the node process hangs."""
        try:
            with socket.create_connection(split_address(self.place.postgres), 1.0) as probe:
                probe.sendall(_SSL_REQUEST)
                return bool(probe.recv(1))
        except (OSError, ValueError):
            return False

    def _context(self) -> ssl.SSLContext:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.minimum_version, context.check_hostname = ssl.TLSVersion.TLSv1_3, False
        context.load_verify_locations(cadata=self.ca)
        return context

    def _check_cluster(self, certificate: Any) -> None:
        subject = dict(pair for part in certificate["subject"] for pair in part)
        if (subject.get("organizationName"), subject.get("commonName")) != (self.cluster, self.member):
            raise ConnectionError(f"its certificate is not that of {self.member} in {self.cluster}")

    def _follow(self, connection: ssl.SSLSocket) -> None:
        self.grant = None
        connection.sendall(encode(self._hello))
        reader, sent_s = Reader(_LIMIT_BYTES), -messages.REPORT_S
        self._receive(reader.feed(connection.recv(1 << 14)))
        while ready := select.select([connection.fileno(), self._alarm.fileno()], [], [], _SILENCE_S)[0]:
            if connection.fileno() in ready:
                self._receive(reader.feed(connection.recv(1 << 14)))
            if (self._alarm.fileno() in ready and self._alarm.read(8)) or time.monotonic() - sent_s > messages.REPORT_S:
                status, sent_s = self._status, time.monotonic()
                self._sent = status
                self._sent_s = sent_s
                connection.sendall(encode(status))
                if status.state == "stopped":
                    return
        raise TimeoutError("it sends no heartbeat")

    def _receive(self, received: list[object]) -> None:
        before = self.view, self.directory, self.grant, self.pinned, self.problem
        for message in received:
            if isinstance(message, Refusal):
                self.refusal = message
                raise ConnectionError(message.reason)
            if isinstance(message, Directory):
                self.directory = message
            elif isinstance(message, Grant):
                self.grant = message
            elif isinstance(message, Pinned):
                self.pinned = message
            elif isinstance(message, View):
                self.view, self._heard_s = message, time.monotonic()
                self.problem, self.refusal, self._host_answers = "", None, False
        if (self.view, self.directory, self.grant, self.pinned, self.problem) != before:
            self._on_change()
