"""Send one HTTP request to one node.

Uses the standard library, because importing any other client takes a third of the run time of `appliance status`.
"""

import io
import json
import os
import socket
import ssl
import time
from collections.abc import Callable, Mapping
from contextlib import closing
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException, HTTPResponse, HTTPSConnection
from typing import Any
from urllib.parse import quote, urlsplit

from appliance.cli.client.target import Endpoint
from appliance.cli.term.exits import Code, CommandError
from appliance.frozen import frozen

CONNECT_LIMIT_S = 2.0
_MAX_BYTES = 8 << 20


@frozen
class Answer:
    status: int
    body: Any
    endpoint: Endpoint

    @property
    def ok(self) -> bool:
        return self.status < 400

    @property
    def code(self) -> str:
        """Return the problem's reason code, or an empty string."""
        return self.text("code")

    def text(self, key: str) -> str:
        return str(self.body.get(key, "")) if isinstance(self.body, Mapping) else ""


class NoAnswerError(Exception):
    """The node did not respond. If `sent` is true, the request may have reached it."""

    def __init__(self, cause: Exception, *, sent: bool) -> None:
        super().__init__((getattr(cause, "strerror", None) or str(cause) or type(cause).__name__).strip().lower())
        self.sent = sent
        self.denied = isinstance(cause, PermissionError)
        self.cause = cause


class _UnixConnection(HTTPConnection):
    def __init__(self, path: str) -> None:
        super().__init__("node")
        self._path = path

    def connect(self) -> None:
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.settimeout(CONNECT_LIMIT_S)
        self.sock.connect(self._path)


class _DeadlineReader(io.RawIOBase):
    """Reads from a socket until a deadline. A timeout for each read would not stop a peer that sends slowly."""

    def __init__(self, sock: socket.socket, deadline_s: float) -> None:
        self._sock, self._deadline_s = sock, deadline_s

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        if (left_s := self._deadline_s - time.monotonic()) <= 0:
            raise TimeoutError("timed out")
        self._sock.settimeout(left_s)
        return self._sock.recv_into(buffer)


def call(
    endpoint: Endpoint,
    method: str,
    path: str,
    limit_s: float,
    body: object = None,
    *,
    tls: ssl.SSLContext | None = None,
    deadline_s: float | None = None,
    sink: Callable[[bytes], None] | None = None,
    **headers: str,
) -> Answer:
    """Send a request. `limit_s` is the timeout for each read or write, not for the whole request.

    With `deadline_s`, the response must be complete by that monotonic time, and its size is limited.
    A `sink` receives the body of a successful response in pieces.
    With a shared `tls` context, the handshake may also take `limit_s`, because many of them compete for the CPU.
    Raise NoAnswerError if there is no response. Fail with exit code 2 if the token or the CA file is unusable.
    """
    if not (endpoint.token.isascii() and endpoint.token.isprintable()):
        raise CommandError(Code.USAGE, "--token: contains an invalid character; copy it from api.token again")
    headers |= {"content_type": "application/json", "authorization": endpoint.token and f"Bearer {endpoint.token}"}
    if endpoint.socket is not None:
        headers["appliance_user"] = sudo_user()
    target = quote(urlsplit(endpoint.url).path + path, safe="/?&=%+:")
    sent = False
    try:
        with closing(_connection(endpoint, tls)) as connection:
            _connect(connection, tls, limit_s)
            connection.sock.settimeout(limit_s)
            sent = True
            fields = {name.replace("_", "-"): value for name, value in headers.items() if value}
            connection.request(method, target, None if body is None else json.dumps(body), fields)
            response, content = _response(connection, deadline_s, sink)
            text = content.decode(errors="replace")
    except (OSError, HTTPException, UnicodeError) as error:
        raise NoAnswerError(error, sent=sent) from error
    if response.status < HTTPStatus.BAD_REQUEST and "x-applied-index" not in response.headers:
        # Every response from the API has this header.
        return Answer(HTTPStatus.BAD_GATEWAY, {"detail": "this is not the API of a node"}, endpoint)
    try:
        return Answer(response.status, json.loads(text), endpoint)
    except json.JSONDecodeError:
        return Answer(response.status, {"detail": text.strip()[:200]}, endpoint)


def sudo_user() -> str:
    """Return the user who has called sudo or doas, for the audit log; empty if there is none."""
    name = os.environ.get("SUDO_USER") or os.environ.get("DOAS_USER", "")
    return name if name.isascii() and name.isprintable() else ""


def _connect(connection: HTTPConnection, tls: ssl.SSLContext | None, limit_s: float) -> None:
    if tls is None:
        connection.connect()
        return
    HTTPConnection.connect(connection)
    connection.sock.settimeout(limit_s)
    connection.sock = tls.wrap_socket(connection.sock, server_hostname=connection.host)


def _response(
    connection: HTTPConnection, deadline_s: float | None, sink: Callable[[bytes], None] | None
) -> tuple[HTTPResponse, bytes]:
    if deadline_s is None:
        response = connection.getresponse()
        while sink is not None and response.status == HTTPStatus.OK and (part := response.read(1 << 20)):
            sink(part)
        return response, response.read()
    with HTTPResponse(connection.sock) as response:
        response.fp.close()
        response.fp = io.BufferedReader(_DeadlineReader(connection.sock, deadline_s))
        response.begin()
        content = bytearray()
        while part := response.read(1 << 16):
            content += part
            if len(content) > _MAX_BYTES:
                raise HTTPException("the response is too large")
        return response, bytes(content)


def _connection(endpoint: Endpoint, tls: ssl.SSLContext | None) -> HTTPConnection:
    if endpoint.socket is not None:
        return _UnixConnection(str(endpoint.socket))
    url = urlsplit(endpoint.url)
    if url.scheme == "http":
        return HTTPConnection(url.netloc, timeout=CONNECT_LIMIT_S)
    return HTTPSConnection(url.netloc, timeout=CONNECT_LIMIT_S, context=tls or _client_context(endpoint))


def _client_context(endpoint: Endpoint) -> ssl.SSLContext:
    context = tls_context(endpoint.ca)
    if endpoint.certificate is not None:
        try:
            context.load_cert_chain(*endpoint.certificate, password="")  # without one, OpenSSL would prompt
        except OSError as error:
            files = " and ".join(endpoint.certificate)
            raise CommandError(Code.USAGE, f"cannot load {files}: {error}; see `appliance certs show`") from None
    return context


def tls_context(ca: str) -> ssl.SSLContext:
    """Load a CA file, or the system's CAs if `ca` is empty. Fail with exit code 2 if the file is unusable."""
    try:
        context = ssl.create_default_context(cafile=ca or None)
    except ssl.SSLError:
        raise CommandError(Code.USAGE, f"{ca}: not a PEM certificate; copy the cluster's ca.crt again") from None
    except OSError as error:
        raise CommandError(Code.USAGE, f"{ca}: {error.strerror or error}") from None
    # Python 3.13 sets this. The node and libpq accept a CA without the key usage extension, as many have.
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    return context
