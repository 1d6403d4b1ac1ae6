"""A non-blocking libpq connection with a deadline on every step, so that a hung server cannot block the caller."""

import re
import select
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from contextvars import ContextVar
from typing import Self

from psycopg import pq
from psycopg.errors import OperationalError

from appliance.cluster.lsn import format_lsn
from appliance.postgres.client.conninfo import SESSION_DEFAULTS, keywords
from appliance.postgres.config.settings import SUPERUSER
from appliance.postgres.util.errors import PostgresError, PostgresUnreachable
from appliance.postgres.util.stall import Stall
from appliance.postgres.util.waits import wait_until

Row = list[str | None]
Deadline = float | Stall
"""A time of the monotonic clock, or the end of progress."""
ALL_TAKEN = re.compile("too many clients already|connection slots are reserved")
"""SQLSTATE 53300, which libpq does not expose for a failed connection. Only the English text is recognized.

https://www.postgresql.org/docs/current/errcodes-appendix.html
"""
_PLACE = re.compile(r"\$([1-9])")
_reused = ContextVar[dict[str, "SqlConnection"] | None]("reused", default=None)
_WAL_HEADER_BYTES = 25
"""https://www.postgresql.org/docs/current/protocol-replication.html#PROTOCOL-REPLICATION-XLOGDATA"""


def lacks_connection(error: PostgresError) -> bool:
    """Return whether a login may have failed on a connection limit. libpq gives only the text, in any language."""
    text = " ".join(error.lines)
    translated = re.search(r"failed: \S+ ?:  ", text) and not re.search(
        "authentication|pg_hba|the database|exist", text
    )
    return bool(ALL_TAKEN.search(text) or translated)


@contextmanager
def reusing_connections() -> Iterator[None]:
    """Make `ask` log in only once in this thread. Enclose no long pause: the server may end an idle session."""
    token = _reused.set(wires := dict[str, SqlConnection]())
    try:
        yield
    finally:
        _reused.reset(token)
        for wire in wires.values():
            wire.close()


def ask(conninfo: str, sql: str, *, limit_s: float) -> list[Row]:
    """Run one query on a new connection."""
    until_s = time.monotonic() + limit_s
    if (wires := _reused.get()) is not None:
        if conninfo not in wires or wires[conninfo].closed:
            wires[conninfo] = SqlConnection.connect_with_reserve(conninfo, until_s)
        return wires[conninfo].ask(sql, (), until_s)
    with closing(SqlConnection.connect_with_reserve(conninfo, until_s)) as wire:
        return wire.ask(sql, (), until_s)


class SqlConnection:
    """Not thread-safe. It is closed after PostgresUnreachable, so a late response cannot be taken for another's."""

    def __init__(self, connection: pq.abc.PGconn, *, plain: bool = False) -> None:
        """`plain`: the server supports only the simple query protocol, so parameters are inlined as literals."""
        self._connection = connection
        self.is_walsender = plain
        self._poll = select.poll()
        self._prepared: dict[str, bytes] = {}

    @classmethod
    def connect(cls, conninfo: str, until_s: Deadline, *, plain: bool = False, inherits: bool = False) -> Self:
        """Connect by the deadline. libpq cannot time out name resolution: members use IP addresses or /etc/hosts.

        A superuser's session gets SESSION_DEFAULTS. With `inherits`, the caller answers for its search_path.
        """
        conninfo = conninfo if inherits else _pinned(conninfo)
        connection = pq.PGconn.connect_start(conninfo.encode(errors="surrogateescape"))
        wire = cls(connection, plain=plain)
        with _Broken(wire):
            wire._finish_connecting(until_s)
        connection.nonblocking = 1
        return wire

    @classmethod
    def connect_with_reserve(cls, conninfo: str, until_s: Deadline, *, inherits: bool = False) -> Self:
        """Connect, as a walsender if applications hold every connection. max_wal_senders is a separate limit."""
        try:
            return cls.connect(conninfo, until_s, inherits=inherits)
        except PostgresUnreachable as error:
            if lacks_connection(error):
                with suppress(PostgresUnreachable):
                    return cls.connect_as_walsender(conninfo, until_s)
            raise

    @classmethod
    def connect_as_walsender(cls, conninfo: str, until_s: Deadline) -> Self:
        """The session has a name of its own, so that it cannot be taken for a standby's."""
        return cls.connect(f"{conninfo} replication=database application_name='appliance reserve'", until_s, plain=True)

    @property
    def closed(self) -> bool:
        return self._connection.status == pq.ConnStatus.BAD

    @property
    def server_version(self) -> int:
        return self._connection.server_version

    @property
    def server_encoding(self) -> str:
        return (self._connection.parameter_status(b"server_encoding") or b"").decode()

    @property
    def backend_pid(self) -> int:
        return self._connection.backend_pid

    def parameter(self, name: str) -> str:
        """Return the value that the server has last reported; empty if there is none."""
        return (self._connection.parameter_status(name.encode()) or b"").decode(errors="replace")

    def fileno(self) -> int:
        return self._connection.socket

    def ask(self, sql: str, parameters: Sequence[str | None], until_s: Deadline) -> list[Row]:
        """Run a statement. Raise PostgresUnreachable on a timeout, and PostgresError if PostgreSQL rejects it."""
        self.send(sql, parameters, until_s)
        return self.answer(until_s)

    def send(self, sql: str, parameters: Sequence[str | None], until_s: Deadline) -> None:
        """Send a statement. Poll for the result with `answered`, and fetch it with `answer`."""
        with _Broken(self):
            if self.is_walsender:
                self._connection.send_query(self._written(sql, parameters).encode(errors="surrogateescape"))
            else:
                self._connection.send_query_params(sql.encode(errors="surrogateescape"), _encoded(parameters))
            self._flush(until_s)

    def _written(self, sql: str, parameters: Sequence[str | None]) -> str:
        escaping = pq.Escaping(self._connection)
        values = ["NULL" if v is None else bytes(escaping.escape_literal(v.encode())).decode() for v in parameters]
        return _PLACE.sub(lambda place: values[int(place[1]) - 1], sql) if values else sql

    def ask_prepared(self, sql: str, parameters: Sequence[str | None], until_s: Deadline) -> list[Row]:
        """Run a statement like `ask`, but have PostgreSQL parse and plan it only once per connection."""
        if self.is_walsender:
            return self.ask(sql, parameters, until_s)
        if sql not in self._prepared:
            self._prepare(sql, f"appliance_{len(self._prepared)}".encode(), until_s)
        with _Broken(self):
            self._connection.send_query_prepared(self._prepared[sql], _encoded(parameters))
            self._flush(until_s)
        return self.answer(until_s)

    def _prepare(self, sql: str, name: bytes, until_s: Deadline) -> None:
        with _Broken(self):
            self._connection.send_prepare(name, sql.encode())
            self._flush(until_s)
        self.answer(until_s)
        self._prepared[sql] = name

    def answered(self) -> bool:
        """Return whether `answer` would return without waiting."""
        with _Broken(self):
            self._connection.consume_input()
            return not self._connection.is_busy()

    def answers_within(self, limit_s: float) -> bool:
        with _Broken(self):
            poll = select.poll()
            poll.register(self._connection.socket, select.POLLIN)
            poll.poll(limit_s * 1000)
        return self.answered()

    def answer(self, until_s: Deadline) -> list[Row]:
        rows: list[Row] = []
        refusal: PostgresError | None = None
        while (result := self._result(until_s)) is not None:
            match result.status:
                case pq.ExecStatus.TUPLES_OK | pq.ExecStatus.COMMAND_OK:
                    rows = _rows(result)
                case _:
                    refusal = PostgresError("statement", None, result.get_error_message().splitlines())
                    refusal.sqlstate = _text(result.error_field(pq.DiagnosticField.SQLSTATE)) or ""
            result.clear()
        if refusal:
            raise self._explained(refusal)
        return rows

    def column_types(self, query: str, until_s: Deadline) -> list[int]:
        """Return the OIDs of a query's result types, without running it."""
        self.send(f"SELECT * FROM ({query}) AS query LIMIT 0", (), until_s)  # noqa: S608
        result = self._expect(pq.ExecStatus.TUPLES_OK, until_s)
        self.answer(until_s)
        return [result.ftype(column) for column in range(result.nfields)]

    def copy_out(self, sql: str, until_s: Deadline) -> Iterator[bytes]:
        """Yield the rows of a COPY TO STDOUT."""
        self.send(sql, (), until_s)
        self._expect(pq.ExecStatus.COPY_OUT, until_s)
        yield from self._copy_data(until_s)
        self.answer(until_s)

    def remaining_copy_data(self, on_notice: Callable[[str], None], until_s: Deadline) -> Iterator[bytes]:
        """Yield the messages of every COPY that follows `leading_results`. `on_notice` may raise to end that."""
        notices = list[str]()  # an exception cannot pass through libpq
        self._connection.notice_handler = lambda notice: notices.append(notice.get_error_message())

        def forward_notices() -> None:
            while notices:
                on_notice(notices.pop(0))

        while (result := self._result(until_s)) is not None:
            forward_notices()
            if result.status == pq.ExecStatus.FATAL_ERROR:
                raise PostgresError("replication", None, result.error_message.decode(errors="replace").splitlines())
            if result.status == pq.ExecStatus.COPY_OUT:
                for message in self._copy_data(until_s):
                    forward_notices()
                    yield message

    def _copy_data(self, until_s: Deadline) -> Iterator[bytes]:
        with _Broken(self):
            while (row := self._connection.get_copy_data(1))[0] >= 0:
                if row[0]:
                    yield bytes(row[1])
                else:
                    self._wait(select.POLLIN, until_s)
                    self._connection.consume_input()

    def _expect(self, status: pq.ExecStatus, until_s: Deadline) -> pq.abc.PGresult:
        result = self._result(until_s)
        if result is None or result.status != status:
            raise PostgresError("statement", None, result.get_error_message().splitlines() if result else [])
        return result

    def stream_once(self, command: str, message: bytes, until_s: Deadline) -> None:
        """Start replication, send one message, and wait until the server has read it and left streaming mode."""
        self.begin_stream(command, until_s)
        with _Broken(self):
            self._connection.put_copy_data(message)
            self._connection.put_copy_end()
            self._flush(until_s)
        for _ in self._copy_data(until_s):
            pass
        self.answer(until_s)

    def begin_stream(self, command: str, until_s: Deadline) -> None:
        """Start replication. The connection then serves only `stream_messages` and `reply`."""
        self.send(command, (), until_s)
        self._expect(pq.ExecStatus.COPY_BOTH, until_s)

    def stream_messages(self, limit_s: float) -> list[memoryview]:
        """Wait at most `limit_s` for data, and return the complete messages. Raise PostgresError at the end."""
        self.answers_within(limit_s)
        messages = []
        with _Broken(self):
            while (found := self._connection.get_copy_data(1))[0] > 0:
                messages.append(found[1])
            if found[0] < 0:
                raise PostgresUnreachable("the server has ended replication")
        return messages

    def reply(self, message: bytes, until_s: Deadline) -> None:
        with _Broken(self):
            self._connection.put_copy_data(message)
            self._flush(until_s)

    def read_wal(self, timeline: int, begin_lsn: int, size_bytes: int, until_s: Deadline) -> bytes:
        """Stream this much WAL on a replication connection, which can only be closed afterwards."""
        self.send(f"START_REPLICATION PHYSICAL {format_lsn(begin_lsn)} TIMELINE {timeline}", (), until_s)
        result, wal = self._result(until_s), bytearray()
        while result is not None and result.status == pq.ExecStatus.COPY_BOTH and len(wal) < size_bytes:
            with _Broken(self):
                size, message = self._connection.get_copy_data(1)
                if size == 0:
                    self._wait(select.POLLIN, until_s)
                    self._connection.consume_input()
            if size < 0:
                result = self._result(until_s)
            elif bytes(message[:1]) == b"w":
                wal += message[_WAL_HEADER_BYTES:]
        if len(wal) < size_bytes:
            raise PostgresError("replication", None, result.get_error_message().splitlines() if result else [])
        return bytes(wal[:size_bytes])

    def leading_results(self, command: str, count: int, until_s: Deadline) -> list[list[Row]]:
        """Return the first result sets of a replication command. The connection can only be closed afterwards."""
        self.send(command, (), until_s)
        return [_rows(self._expect(pq.ExecStatus.TUPLES_OK, until_s)) for _ in range(count)]

    def close(self) -> None:
        self._connection.finish()

    def _explained(self, refusal: PostgresError) -> PostgresError:
        """Convert the error to PostgresUnreachable if PostgreSQL terminated the connection with it."""
        if self._connection.status == pq.ConnStatus.OK:
            return refusal
        self.close()
        return PostgresUnreachable("connection", None, refusal.lines)

    def _finish_connecting(self, until_s: Deadline) -> None:
        while True:
            match self._connection.connect_poll():
                case pq.PollingStatus.OK:
                    return
                case pq.PollingStatus.READING:
                    self._wait(select.POLLIN, until_s)
                case pq.PollingStatus.WRITING:
                    self._wait(select.POLLOUT, until_s)
                case _:
                    raise PostgresUnreachable("connect", None, self._connection.get_error_message().splitlines())

    def _flush(self, until_s: Deadline) -> None:
        while self._connection.flush():
            self._wait(select.POLLIN | select.POLLOUT, until_s)
            self._connection.consume_input()

    def _result(self, until_s: Deadline) -> pq.abc.PGresult | None:
        with _Broken(self):
            while self._connection.is_busy():
                self._wait(select.POLLIN, until_s)
                self._connection.consume_input()
            return self._connection.get_result()

    def _wait(self, events: int, until_s: Deadline) -> None:
        descriptor = self._connection.socket
        self._poll.register(descriptor, events)
        try:
            if isinstance(until_s, Stall):
                while not self._poll.poll(until_s.poll_s * 1000):
                    if not until_s.progresses():
                        raise PostgresUnreachable(f"the statement has made {until_s.problem}")
                until_s.reset()
                return
            if not wait_until(lambda seconds: self._poll.poll(seconds * 1000), until_s):
                raise PostgresUnreachable("timed out waiting for a response")
        finally:
            self._poll.unregister(descriptor)


def _pinned(conninfo: str) -> str:
    """Add the defaults that a superuser's login lacks. A database's owner could otherwise choose its search_path."""
    try:
        parsed = pq.Conninfo.parse(conninfo.encode(errors="surrogateescape"))
    except OperationalError:
        return conninfo  # the login reports the error
    given = {each.keyword: (each.val or b"").decode(errors="surrogateescape") for each in parsed}
    if given[b"user"] != SUPERUSER or given[b"replication"] == "true":  # physical replication has no database
        return conninfo
    options = given[b"options"]
    missing = [f"-c {each}" for each in SESSION_DEFAULTS if f"-c {each.partition('=')[0]}=" not in options]
    return f"{conninfo} {keywords({'options': ' '.join([*missing, options])})}" if missing else conninfo


class _Broken:
    """Closes the connection on any error, and converts libpq's errors to PostgresUnreachable."""

    def __init__(self, wire: SqlConnection) -> None:
        self._wire = wire

    def __enter__(self) -> None: ...

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        if error is None:
            return
        self._wire.close()
        if not isinstance(error, PostgresError) and isinstance(error, Exception):
            raise PostgresUnreachable("connection", None, str(error).splitlines()) from error


def _encoded(parameters: Sequence[str | None]) -> list[bytes | None]:
    return [None if value is None else value.encode() for value in parameters]


def _rows(result: pq.abc.PGresult) -> list[Row]:
    columns = range(result.nfields)
    return [[_text(result.get_value(row, column)) for column in columns] for row in range(result.ntuples)]


def _text(value: bytes | None) -> str | None:
    return None if value is None else value.decode(errors="replace")
