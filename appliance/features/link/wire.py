"""A link's connection: the mark and the link's ID in clear text, then TLS 1.3, then messages with a length each.

Both ends trust only the CAs of that link. They never enter tls.ca, where they could sign members and administrators.
"""

import socket
import ssl
import struct
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Self, TypeVar

from cryptography import x509

from appliance.cluster.links.values import Card
from appliance.features.link.messages import Declined, LinkError, decode, encode
from appliance.features.link.token import ID_BYTES
from appliance.frozen import frozen
from raft import address, certificates, tls
from raft.errors import ReplicaError
from raft.net.connection import LINK_MARK

T = TypeVar("T")
OPEN_LIMIT_S = 2.0
_SILENCE_S = 5.0
_LENGTH = struct.Struct(">I")
_LIMIT_BYTES = 256 << 10


class DeclinedError(LinkError):
    """The peer has answered with a refusal that its other members would repeat."""


@frozen
class Identity:
    """The files are read for each connection, so a renewal needs no restart."""

    cert: Path
    key: Path


@contextmanager
def explained() -> Iterator[None]:
    try:
        yield
    except ssl.SSLError as error:
        raise LinkError(tls.explain(error)) from error
    except TimeoutError as error:
        raise LinkError("no answer in time") from error
    except (OSError, ValueError, ReplicaError, certificates.CertificateError) as error:
        raise LinkError(address.reason(error)) from error


def _context(peer: Card | None, own: Identity | None, *, server: bool) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER if server else ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version, context.check_hostname = ssl.TLSVersion.TLSv1_3, False  # the cluster's name is checked
    context.verify_flags |= ssl.VERIFY_X509_STRICT
    if server:
        context.num_tickets, context.verify_mode = 0, ssl.CERT_NONE if peer is None else ssl.CERT_OPTIONAL
    if peer is not None:
        context.load_verify_locations(cadata=peer.authorities.pem)
    if own is not None:
        context.load_cert_chain(own.cert, own.key, password="")
    return context


def _read(connection: socket.socket, size_bytes: int, until_s: float) -> bytes:
    data = b""
    while len(data) < size_bytes:
        connection.settimeout(max(0.001, until_s - time.monotonic()))
        if not (part := connection.recv(size_bytes - len(data))):
            raise ConnectionResetError("the connection was closed; the link may have been removed there")
        data += part
    return data


def read_link_id(connection: socket.socket) -> str:
    """Read what a client sends before TLS. Raises LinkError."""
    with explained():
        address.tune(connection, _SILENCE_S)
        opening = _read(connection, len(LINK_MARK) + 2 * ID_BYTES, time.monotonic() + OPEN_LIMIT_S)
    if not opening.startswith(LINK_MARK):
        raise LinkError("it is not a link")
    return opening.removeprefix(LINK_MARK).decode(errors="replace")


class Connection:
    """One thread sends and receives. Every method but `close` raises LinkError."""

    def __init__(self, secured: ssl.SSLSocket, peer: Card | None) -> None:
        self._socket, self.opened_s = secured, time.monotonic()
        shown = secured.getpeercert(binary_form=True)
        self.certified = shown is not None
        """the other end has proved that it belongs to the peer"""
        self.key = ""
        """the digest of the other end's key"""
        if shown is not None and peer is not None:
            certificate = x509.load_der_x509_certificate(shown)
            self.key = certificates.key_digest(certificate)
            found = certificates.subject_of(certificate).cluster
            if found != peer.cluster:
                secured.close()
                raise LinkError(f"presented a certificate of {found!r}, not of {peer.cluster!r}")

    @classmethod
    def open(cls, link: str, peer: Card, member: str, own: Identity | None) -> Self:
        with explained(), socket.create_connection(address.parse(peer.members[member].raft), OPEN_LIMIT_S) as plain:
            address.tune(plain, _SILENCE_S)
            plain.sendall(LINK_MARK + link.encode())
            return cls(_context(peer, own, server=False).wrap_socket(plain), peer)

    @classmethod
    def accept(cls, plain: socket.socket, peer: Card | None, own: Identity) -> Self:
        with explained():
            plain.settimeout(OPEN_LIMIT_S)
            return cls(_context(peer, own, server=True).wrap_socket(plain, server_side=True), peer)

    def send(self, message: object) -> None:
        body = encode(message)
        with explained():
            self._socket.settimeout(OPEN_LIMIT_S)
            self._socket.sendall(_LENGTH.pack(len(body)) + body)

    def receive(self, limit_s: float) -> Any:
        until_s = time.monotonic() + limit_s
        with explained():
            (size_bytes,) = _LENGTH.unpack(_read(self._socket, _LENGTH.size, until_s))
            if size_bytes > _LIMIT_BYTES:
                raise LinkError(f"sent a message of {size_bytes} bytes; the limit is {_LIMIT_BYTES}")
            return decode(_read(self._socket, size_bytes, until_s))

    def ask(self, message: object, expected: type[T], limit_s: float) -> T:
        self.send(message)
        answer = self.receive(limit_s)
        if isinstance(answer, Declined):
            raise (DeclinedError if answer.final else LinkError)(answer.reason[:500])
        if not isinstance(answer, expected):
            raise LinkError(f"answered with an unexpected {type(answer).__name__}")
        return answer

    def close(self) -> None:
        with suppress(OSError):
            self._socket.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
