"""Serve pg_rewind through a walsender, when applications hold every connection of its source.

Walsenders have their own limit. They run SQL, but only in the simple query protocol, and pg_rewind uses the extended
one. The relay runs those statements as binary COPY, whose rows have the format of binary results:
https://www.postgresql.org/docs/current/protocol-message-formats.html
"""

import math
import re
import socket
import struct
import tempfile
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from io import BytesIO
from threading import Thread

from appliance.postgres.client.connection import SqlConnection
from appliance.postgres.client.conninfo import keywords
from appliance.postgres.util.errors import PostgresError

_CONNECT_LIMIT_S = 10.0
_COPY_HEADER = b"PGCOPY\n\xff\r\n\0" + bytes(8)
_COPY_TRAILER = b"\xff\xff"
_TEXT_TYPE = 25
_NO_LIMIT = math.inf
"""The job watches the progress of pg_rewind."""
_Message = tuple[bytes, bytes]
"""The type and the body."""


@contextmanager
def relayed(conninfo: str) -> Iterator[str]:
    """Yield a connection string that is valid for one session of this user."""
    wire = SqlConnection.connect_as_walsender(conninfo, time.monotonic() + _CONNECT_LIMIT_S)
    with tempfile.TemporaryDirectory() as private, socket.socket(socket.AF_UNIX) as listener:
        listener.bind(f"{private}/.s.PGSQL.1")
        listener.listen()
        Thread(target=_serve, args=(listener, wire), daemon=True).start()
        yield keywords({"host": private, "port": "1"})


def _serve(listener: socket.socket, wire: SqlConnection) -> None:
    with closing(wire), suppress(OSError), listener.accept()[0] as client, client.makefile("rwb") as peer:
        session, kind = _Session(wire), b"startup"
        while kind not in {b"", b"X"}:
            request = peer.read(max(0, int.from_bytes(peer.read(4)) - 4))
            for answer, body in session.answers(kind, request):
                peer.writelines((answer, struct.pack("!i", len(body) + 4), body))
            peer.flush()
            kind = peer.read(1)


class _Session:
    def __init__(self, wire: SqlConnection) -> None:
        self._wire = wire
        self._prepared: dict[bytes, bytes] = {}
        self._bound = ""
        self._failed = False

    def answers(self, kind: bytes, body: bytes) -> Iterator[_Message]:
        """After an error, skip the messages up to the next Sync, as a server does."""
        try:
            yield from () if self._failed else self._results(kind, body)
        except PostgresError as error:
            self._failed = True
            lost = "connection to server was lost: " * self._wire.closed
            yield b"E", f"SERROR\0M{lost}{error}\0\0".encode()
        if kind in {b"startup", b"Q", b"S"}:
            self._failed = False
            yield b"Z", b"I"

    def _results(self, kind: bytes, body: bytes) -> Iterator[_Message]:
        if kind == b"startup":
            yield b"R", bytes(4)
            yield b"S", b"server_version\0%d.%d\0" % divmod(self._wire.server_version, 10000)
        elif kind == b"Q":
            yield from self._query(body[:-1].decode())
        elif kind == b"P":
            name, sql, _ = body.split(b"\0", 2)
            self._prepared[name] = sql
            yield b"1", b""
        elif kind == b"B":
            _, name, values = body.split(b"\0", 2)
            self._bound = _bind(self._prepared[name], BytesIO(values))
            yield b"2", b""
        elif kind == b"D":
            yield _description(self._wire.column_types(self._bound, _NO_LIMIT), binary=True)
        elif kind == b"E":
            for data in self._wire.copy_out(f"COPY ({self._bound}) TO STDOUT (FORMAT binary)", _NO_LIMIT):
                if (row := data.removeprefix(_COPY_HEADER)) != _COPY_TRAILER:
                    yield b"D", row
            yield b"C", b"SELECT\0"
        elif kind != b"S":
            raise PostgresError(f"the relay does not support the message {kind!r}")

    def _query(self, sql: str) -> Iterator[_Message]:
        if rows := self._wire.ask(sql, (), _NO_LIMIT):
            yield _description([_TEXT_TYPE] * len(rows[0]), binary=False)
        for row in rows:
            values = (b"\xff" * 4 if each is None else len(raw := each.encode()).to_bytes(4) + raw for each in row)
            yield b"D", len(row).to_bytes(2) + b"".join(values)
        yield b"C", b"SELECT\0"


def _bind(sql: bytes, message: BytesIO) -> str:
    """Return the statement with the parameters of a Bind message as literals."""
    formats = message.read(2 * int.from_bytes(message.read(2)))
    values = [message.read(int.from_bytes(message.read(4))) for _ in range(int.from_bytes(message.read(2)))]
    if any(formats) or message.read() != struct.pack("!hh", 1, 1):
        raise PostgresError("the relay supports only text parameters and binary results")
    literals = [b"E'%s'" % re.sub(rb"['\\]", rb"\g<0>\g<0>", each) for each in values]
    return re.sub(rb"\$(\d+)", lambda place: literals[int(place[1]) - 1], sql).decode()


def _description(types: list[int], *, binary: bool) -> _Message:
    columns = (b"column\0" + struct.pack("!IhIhih", 0, 0, each, -1, -1, binary) for each in types)
    return b"T", len(types).to_bytes(2) + b"".join(columns)
