"""PgBouncer's admin console: commands with a timeout, and the state that PgBouncer reports.

It needs no libpq, which a router's host may lack. PgBouncer's own user logs in without a password on the Unix socket.
https://www.pgbouncer.org/usage.html#admin-console
"""

import socket
import struct
import time
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path

from appliance.frozen import frozen
from appliance.postgres.util.errors import PostgresError, PostgresUnreachable

COMMAND_LIMIT_S = 1.0
SESSION_S = 60.0
"""PgBouncer logs every login, so a session is reused. It is not kept forever: a graceful shutdown waits for clients."""
RELOAD_LIMIT_S = 15.0
"""A reload on a busy host takes seconds, and PgBouncer drops the later commands of a closed session."""
ADMIN = "pgbouncer"
_PROBE = "appliance_probe"
_PROBE_ATTEMPTS = 3
_LOGIN = b"\0\3\0\0user\0pgbouncer\0database\0pgbouncer\0\0"
_COLUMN_BYTES = 18

Target = tuple[str, int]
Row = Mapping[str, str]


@frozen
class Database:
    name: str
    target: Target
    paused: bool
    disabled: bool


class Console:
    """Not thread-safe. Every method may raise PostgresError."""

    def __init__(self, directory: Path, port: int) -> None:
        self.file = directory / f".s.PGSQL.{port}"
        self.pid = 0
        """of the PgBouncer that answered last; 0 in another PID namespace"""
        self._socket: socket.socket | None = None
        self._renew_s = 0.0

    def run(self, *commands: str, limit_s: float = COMMAND_LIMIT_S) -> list[Row]:
        """Send commands in one packet, so that none of PgBouncer's timers runs between them. Return the last result.

        They must be safe to repeat: they are sent again if PgBouncer has restarted since the last ones.
        """
        return self._exchange(b"".join(map(_query, commands)), len(commands), limit_s)

    def start(self, command: str) -> None:
        """Return once PgBouncer has read a command, such as PAUSE, that it completes later."""
        self.run("SHOW VERSION")
        self._exchange(_query(command) + _message(b"X", b""), 0, COMMAND_LIMIT_S)
        self.close()

    def _exchange(self, packet: bytes, results: int, limit_s: float) -> list[Row]:
        try:
            if self._socket is not None and time.monotonic() < self._renew_s:
                with suppress(ConnectionError):
                    return _exchange(self._socket, packet, results, limit_s)
            return _exchange(self._connect(limit_s), packet, results, limit_s)
        except OSError as error:
            self.close()
            is_down = isinstance(error, FileNotFoundError | ConnectionRefusedError)
            down = f"it is not running (no process listens on {self.file})"
            raise PostgresUnreachable(down if is_down else f"its console does not answer: {error}") from error

    def _connect(self, limit_s: float) -> socket.socket:
        self.close()
        self._socket = connection = socket.socket(socket.AF_UNIX)
        connection.settimeout(limit_s)
        connection.connect(str(self.file))
        self.pid = struct.unpack("3i", connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))[0]
        _exchange(connection, _message(b"", _LOGIN), 1, limit_s)
        self._renew_s = time.monotonic() + SESSION_S
        return connection

    def close(self) -> None:
        if self._socket is not None:
            self._socket.close()
        self._socket = None

    __del__ = close

    def settings(self) -> dict[str, str]:
        return {row["key"]: row["value"] for row in self.run("SHOW CONFIG")}

    def setting(self, name: str) -> str:
        return self.settings().get(name, "")

    def databases(self) -> list[Database]:
        """List the databases that are named in the configuration or have clients."""
        return [
            Database(row["name"], (row["host"], int(row["port"] or 0)), row["paused"] == "1", row["disabled"] == "1")
            for row in self.run("SHOW DATABASES")
            if row["name"] != ADMIN
        ]

    def aliases(self) -> dict[str, str]:
        """Return the database of each entry that has another name."""
        return {row["name"]: row["database"] for row in self.run("SHOW DATABASES") if row["name"] != row["database"]}

    def default_target(self) -> Target:
        """Return the target of the `*` entry, which no command shows.

        RECONNECT registers an unknown name from that entry. The name stays listed for up to a third of a second.
        """
        for _ in range(_PROBE_ATTEMPTS):
            self.run(f"RECONNECT {_PROBE}")
            for database in self.databases():
                if database.name == _PROBE:
                    return database.target
        raise PostgresError("SHOW DATABASES does not show the target of the * entry")

    def servers(self) -> list[Row]:
        return self.run("SHOW SERVERS")

    def server_states(self) -> set[str]:
        """Return the states of the server connections; "new" is that of a connection that is still logging in."""
        return {server["state"] for server in self.servers()}

    def pools(self) -> list[Row]:
        return [row for row in self.run("SHOW POOLS") if row["database"] != ADMIN]


def _message(kind: bytes, body: bytes) -> bytes:
    return kind + struct.pack("!i", len(body) + 4) + body


def _query(command: str) -> bytes:
    return _message(b"Q", command.encode(errors="surrogateescape") + b"\0")


def _exchange(connection: socket.socket, packet: bytes, results: int, limit_s: float) -> list[Row]:
    """Read this many results, or with 0 until PgBouncer closes the connection."""
    connection.settimeout(limit_s)
    connection.sendall(packet)
    names, rows, error = list[str](), list[Row](), ""
    with connection.makefile("rb") as stream:
        while len(head := stream.read(5)) == 5:
            kind, body = head[:1], stream.read(int.from_bytes(head[1:]) - 4)
            if kind == b"T":
                names, rows = list(_names(body[2:])), []
            elif kind == b"D":
                rows.append(dict(zip(names, _values(body), strict=False)))
            elif kind == b"E":
                error = next((part[1:].decode(errors="replace") for part in body.split(b"\0") if part[:1] == b"M"), "?")
            elif kind == b"R" and any(body):
                raise PermissionError("it asks for a password, so it runs as another user")
            elif kind == b"Z" and (results := results - 1) == 0:
                if error:
                    raise PostgresError(error)
                return rows
    if results > 0:
        raise ConnectionResetError(error or "the connection was closed")
    return rows


def _names(body: bytes) -> Iterator[str]:
    while body:
        name, _, rest = body.partition(b"\0")
        yield name.decode()
        body = rest[_COLUMN_BYTES:]


def _values(body: bytes) -> Iterator[str]:
    end = 2
    while end < len(body):
        start = end + 4
        end = start + max(0, int.from_bytes(body[end:start], signed=True))
        yield body[start:end].decode(errors="surrogateescape")
