"""uvicorn's HTTP/1.1 connection, with peer identity and resource limits, since this process also renews the lease."""

import asyncio
import re
import sys

from httptools import HttpParserInvalidMethodError
from uvicorn.protocols.http.httptools_impl import HttpToolsProtocol

from appliance.api.http.peer import peer_state

CONNECTIONS_LIMIT = 500
"""More connections would use up file descriptors that the rest of the node needs."""
HEAD_LIMIT_S = 5.0
"""The timeout for the request line and headers. Without it, a slow client could hold a connection forever."""

HEAD_LIMIT_BYTES = 16 << 10

_REQUEST_LINE = re.compile(rb"[A-Z]+ \S+ HTTP/1")
_HEAD_END = re.compile(rb"\n\r?\n")


class Connection(HttpToolsProtocol):
    _head_limit: asyncio.TimerHandle | None = None
    _in_body = False
    _request_line = False
    """the last chunk began with a request line"""
    _unfinished_bytes = 0
    """the size of incomplete headers or trailers, which the parser would buffer without limit"""

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]  # as uvicorn's own
        super().connection_made(transport)
        if len(self.connections) > CONNECTIONS_LIMIT:
            transport.abort()
            return
        # Copy the dictionary, which all connections share. Each request's state is copied from this one.
        self.app_state = {**self.app_state, **peer_state(transport)}
        self._limit_head()

    def data_received(self, data: bytes) -> None:
        self._request_line = not self._in_body and _REQUEST_LINE.match(data) is not None
        self._unfinished_bytes += len(data)
        super().data_received(_normalized(data) if self._request_line else data)
        if self.transport.is_closing():
            return
        if self._unfinished_bytes > HEAD_LIMIT_BYTES:
            self.send_400_response(f"request headers exceed {HEAD_LIMIT_BYTES} bytes")
        elif self._unfinished_bytes or self.cycle.response_complete:
            self._limit_head()

    def send_400_response(self, msg: str) -> None:
        """Respond with 501 to a method that the parser does not know, as for methods that the API lacks."""
        if self._request_line and isinstance(sys.exception(), HttpParserInvalidMethodError):
            self.transport.write(b"HTTP/1.1 501 Not Implemented\r\ncontent-length: 0\r\nconnection: close\r\n\r\n")
            self.transport.close()
        else:
            super().send_400_response(msg)

    def on_headers_complete(self) -> None:
        if self.parser.should_upgrade() or sum(name == b"host" for name, _ in self.headers) > 1:
            raise ValueError("protocol upgrade or duplicate Host header")  # a 400; see _normalized
        self._in_body, self._unfinished_bytes = True, 0
        self._forget_limit()
        super().on_headers_complete()

    def on_body(self, body: bytes) -> None:
        self._unfinished_bytes = 0
        super().on_body(body)

    def on_message_complete(self) -> None:
        self._in_body, self._unfinished_bytes = False, 0
        self._forget_limit()
        super().on_message_complete()

    def connection_lost(self, exc: Exception | None) -> None:
        self._forget_limit()
        super().connection_lost(exc)

    def _limit_head(self) -> None:
        if self._head_limit is None:
            self._head_limit = self.loop.call_later(HEAD_LIMIT_S, self.transport.abort)

    def _forget_limit(self) -> None:
        if self._head_limit is not None:
            self._head_limit.cancel()
            self._head_limit = None


def _normalized(data: bytes) -> bytes:
    """Rewrite a request head that Patroni accepts but the parser would not. It must arrive in one chunk.

    Lines may end without CR (`echo … | nc`). Java's client also offers an HTTP/2 upgrade with every request. The parser
    would treat the body as HTTP/2 data, and a switchover without its body could go to any member.
    """
    end = _HEAD_END.search(data)
    if end is None:
        return data
    lines = (line.removesuffix(b"\r") for line in data[: end.end()].split(b"\n"))
    return b"\r\n".join(line for line in lines if not line.lower().startswith(b"upgrade:")) + data[end.end() :]
