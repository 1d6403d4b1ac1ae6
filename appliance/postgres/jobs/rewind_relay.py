"""Pass pg_rewind's statements to its source, and leave unneeded WAL out of the list of files.

If applications hold every connection, the relay uses a walsender, which knows only the simple query protocol. So it
runs the statements of the extended protocol as binary COPY, whose rows have the format of binary results:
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
from threading import Event, Thread

from appliance.cluster.lsn import parse_lsn
from appliance.postgres.client.connection import SqlConnection
from appliance.postgres.client.conninfo import keywords
from appliance.postgres.jobs.rewind_wal import SOURCE_LSN, WalSelection
from appliance.postgres.util.errors import PostgresError, PostgresUnreachable

_CONNECT_LIMIT_S = 10.0
_LISTS_FILES = "WITH RECURSIVE files (path, filename, size, isdir)"
_LISTING_TYPES = [25, 20, 16, 25]
_LISTING_AS_TEXT = "SELECT path, size::text, isdir::char, link FROM ({}) AS listing (path, size, isdir, link)"
_COPY_HEADER = b"PGCOPY\n\xff\r\n\0" + bytes(8)
_COPY_TRAILER = b"\xff\xff"
_TEXT_TYPE = 25
_NO_LIMIT = math.inf
"""The job watches the progress of pg_rewind."""
_Message = tuple[bytes, bytes]
"""The type and the body."""


class _UnsupportedError(PostgresError):
    def __init__(self, what: str) -> None:
        super().__init__(f"the relay does not support {what}")


@contextmanager
def relayed(conninfo: str, selection: WalSelection, unsupported: Event) -> Iterator[str]:
    """Yield a connection string that is valid for one session of this user.

    Set `unsupported` if the client sends a request that only a real server can answer.
    """
    wire = SqlConnection.connect_with_reserve(conninfo, time.monotonic() + _CONNECT_LIMIT_S)
    with tempfile.TemporaryDirectory() as private, socket.socket(socket.AF_UNIX) as listener:
        listener.bind(f"{private}/.s.PGSQL.1")
        listener.listen()
        Thread(target=_serve, args=(listener, wire, selection, unsupported), daemon=True).start()
        yield keywords({"host": private, "port": "1"})


def _serve(listener: socket.socket, wire: SqlConnection, selection: WalSelection, unsupported: Event) -> None:
    with closing(wire), suppress(OSError), listener.accept()[0] as client, client.makefile("rwb") as peer:
        session, kind = _Session(wire, selection, unsupported), b"startup"
        while kind not in {b"", b"X"}:
            request = peer.read(max(0, int.from_bytes(peer.read(4)) - 4))
            for answer, body in session.answers(kind, request):
                peer.writelines((answer, struct.pack("!i", len(body) + 4), body))
            peer.flush()
            kind = peer.read(1)


class _Session:
    def __init__(self, wire: SqlConnection, selection: WalSelection, unsupported: Event) -> None:
        self._unsupported = unsupported
        self._wire, self._selection = wire, selection
        self._prepared: dict[bytes, bytes] = {}
        self._bound = ""
        self._failed = False

    def answers(self, kind: bytes, body: bytes) -> Iterator[_Message]:
        """After an error, skip the messages up to the next Sync, as a server does."""
        try:
            yield from () if self._failed else self._results(kind, body)
        except PostgresError as error:
            self._failed = True
            if isinstance(error, _UnsupportedError):
                self._unsupported.set()
            lost = "connection to server was lost: " * (self._wire.closed or isinstance(error, PostgresUnreachable))
            yield b"E", f"SERROR\0M{lost}{error}\0\0".encode()
        if kind in {b"startup", b"Q", b"S"}:
            self._failed = False
            yield b"Z", b"I"

    def _results(self, kind: bytes, body: bytes) -> Iterator[_Message]:
        if kind == b"startup":
            yield b"R", bytes(4)
            yield b"S", b"server_version\0%d.%d\0" % divmod(self._wire.server_version, 10000)
        elif kind == b"Q":
            text = body[:-1].decode()
            yield from self._listing(text) if text.startswith(_LISTS_FILES) else self._query(text)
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
            yield from ((b"D", row) for row in self._rows(self._bound))
            yield b"C", b"SELECT\0"
        elif kind != b"S":
            raise _UnsupportedError(f"the message {kind!r}")

    def _rows(self, query: str) -> Iterator[bytes]:
        for data in self._wire.copy_out(f"COPY ({query}) TO STDOUT (FORMAT binary)", _NO_LIMIT):
            if (row := data.removeprefix(_COPY_HEADER)) != _COPY_TRAILER:
                yield row

    def _listing(self, query: str) -> Iterator[_Message]:
        if self._wire.column_types(query, _NO_LIMIT) != _LISTING_TYPES:
            raise _UnsupportedError("this list of files")
        source_lsn = parse_lsn(self._wire.ask(SOURCE_LSN, (), _NO_LIMIT)[0][0] or "")
        yield _description(_LISTING_TYPES, binary=False)
        for path, size_bytes in self._selection.begin_listing(source_lsn):
            yield _row([path.encode(), b"%d" % size_bytes, b"f", None])
        for row in self._rows(_LISTING_AS_TEXT.format(query)):
            name, size, *rest = _values(BytesIO(row))
            if name is None or size is None or not name.startswith(b"pg_wal/"):  # no size: the file has vanished
                yield b"D", row
            elif (listed := self._selection.listed_size(name.decode(errors="replace"), int(size))) is not None:
                yield _row([name, b"%d" % listed, *rest])
        yield b"C", b"SELECT\0"

    def _query(self, sql: str) -> Iterator[_Message]:
        if rows := self._wire.ask(sql, (), _NO_LIMIT):
            yield _description([_TEXT_TYPE] * len(rows[0]), binary=False)
        for row in rows:
            yield _row([None if each is None else each.encode() for each in row])
        yield b"C", b"SELECT\0"


def _row(values: list[bytes | None]) -> _Message:
    columns = (b"\xff" * 4 if each is None else len(each).to_bytes(4) + each for each in values)
    return b"D", len(values).to_bytes(2) + b"".join(columns)


def _values(message: BytesIO) -> list[bytes | None]:
    sizes = (int.from_bytes(message.read(4), signed=True) for _ in range(int.from_bytes(message.read(2))))
    return [None if size < 0 else message.read(size) for size in sizes]


def _bind(sql: bytes, message: BytesIO) -> str:
    """Return the statement with the parameters of a Bind message as literals."""
    formats = message.read(2 * int.from_bytes(message.read(2)))
    values = _values(message)
    if any(formats) or message.read() != struct.pack("!hh", 1, 1):
        raise _UnsupportedError("binary parameters or text results")
    literals = [b"NULL" if each is None else b"E'%s'" % re.sub(rb"['\\]", rb"\g<0>\g<0>", each) for each in values]
    return re.sub(rb"\$(\d+)", lambda place: literals[int(place[1]) - 1], sql).decode(errors="surrogateescape")


def _description(types: list[int], *, binary: bool) -> _Message:
    columns = (b"column\0" + struct.pack("!IhIhih", 0, 0, each, -1, -1, binary) for each in types)
    return b"T", len(types).to_bytes(2) + b"".join(columns)
