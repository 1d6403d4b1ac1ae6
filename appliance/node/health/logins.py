"""Open a new session for each check, and tell a broken server from a busy one by how a login fails."""

import json
import socket
import struct
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any

from appliance.ha.model.observation import FailedLogins
from appliance.postgres.client.connection import SqlConnection
from appliance.postgres.client.conninfo import HEALTH_CHECK
from appliance.postgres.client.long_statement import ask_yielding
from appliance.postgres.client.monitor import Monitor
from appliance.postgres.client.session import log_in, login_of
from appliance.postgres.config.unix_socket import socket_file
from appliance.postgres.util.errors import PostgresError

Ask = Callable[..., Any]
"""Runs a query with text parameters, and returns its one JSON value, or None without a row."""
TOO_MANY_CONNECTIONS = "53300"
HOST_ERRORS = ("58", "XX", "53000", "53100", "53200", "42501")
"""System errors, corruption, exhausted resources, and file permissions. A superuser needs no other permission."""
_SHARED_MEMORY = ("dsm.c", "dsm_impl.c", "dsa.c", "sema.c")
"""The source files of such errors. Unlike the message, they do not depend on lc_messages."""
_WAIT_LIMIT_S = 300.0
"""A backend that waits for a disk, or for a lock during its start, outlives its client. Retries would pile up."""
_OPTIONS = ("statement_timeout=0", "lock_timeout=1s", "idle_session_timeout=3s", "max_parallel_workers_per_gather=0")
"""DROP DATABASE and CREATE DATABASE wait 5 s for other sessions to end."""
_PROTOCOL_3 = 3 << 16


class Logins:
    def __init__(self, monitor: Monitor, clock: Callable[[], float]) -> None:
        self._monitor, self._clock = monitor, clock
        self._refusal: tuple[str, dict[str, str]] = ("", {})
        self._failed_s: dict[str, float] = {}
        self._worked = False
        self.failed: FailedLogins | None = None
        """Set while no login succeeds, for a reason that lies in this host and not in one database."""

    @contextmanager
    def session(self, database: str) -> Iterator[Ask]:
        """Raise PostgresError, with a SQLSTATE if the server has refused the login or a query."""
        conninfo = self._monitor.conninfo(*_OPTIONS, dbname=database, application_name=HEALTH_CHECK)
        until_s = time.monotonic() + _WAIT_LIMIT_S
        login = login_of(conninfo, until_s)
        try:
            wire = log_in(login, until_s)
        except PostgresError as error:
            if not error.lines:
                raise
            if self._refusal[0] != str(error) or not self._refusal[1]:
                self._refusal = (str(error), _error_fields(login))
            raise self._count(database, self._refusal[1]) or error from None
        self._failed_s, self.failed, self._worked = {}, None, True
        with closing(wire):
            yield partial(_ask, wire)

    def _count(self, database: str, fields: dict[str, str]) -> PostgresError | None:
        if not fields:
            return None
        error, now_s = PostgresError(": ".join(fields[key] for key in "MD" if key in fields)), self._clock()
        error.sqlstate, shared_memory = fields.get("C", ""), fields.get("F", "").endswith(_SHARED_MEMORY)
        if shared_memory or error.sqlstate.startswith(HOST_ERRORS):
            self._failed_s.setdefault(database, now_s)
            if shared_memory or len(self._failed_s) > 1:
                seconds = round(now_s - min(self._failed_s.values()), 1)
                self.failed = FailedLogins(seconds, str(error), shared_memory, never_worked=not self._worked)
        elif error.sqlstate == TOO_MANY_CONNECTIONS:
            self._failed_s, self.failed = {}, None
        return error


def _ask(wire: SqlConnection, sql: str, *parameters: str) -> Any:
    rows = ask_yielding(wire, sql, parameters, _WAIT_LIMIT_S)
    return json.loads(rows[0][0] or "null") if rows else None


def _error_fields(given: dict[str, str]) -> dict[str, str]:
    """Repeat a login without libpq, which hides the SQLSTATE. Return nothing unless the server sends an error.

    https://www.postgresql.org/docs/current/protocol-error-fields.html
    """
    body = "user\0{user}\0database\0{dbname}\0options\0{options}\0\0".format_map(given).encode(errors="surrogateescape")
    with suppress(OSError, struct.error), socket.socket(socket.AF_UNIX) as client, client.makefile("rb") as stream:
        client.settimeout(10.0)
        client.connect(str(socket_file(Path(given["host"]), int(given["port"]))))
        client.sendall(struct.pack("!ii", 8 + len(body), _PROTOCOL_3) + body)
        while True:
            kind, size = struct.unpack("!cI", stream.read(5))
            if kind == b"Z" or not 4 <= size < 1 << 16:  # a postmaster that cannot fork sends plain text
                break
            text = stream.read(size - 4).decode(errors="replace")
            if kind == b"E":
                return {each[0]: each[1:] for each in text.split("\0") if each}
    return {}
