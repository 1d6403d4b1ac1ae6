"""SQL in one database of a local server: the member's own, or that of a restored copy."""

import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, closing, contextmanager

from appliance.frozen import frozen, replace
from appliance.postgres.client.connection import SqlConnection
from appliance.postgres.client.conninfo import keywords, session_options
from appliance.postgres.client.long_statement import CONNECT_LIMIT_S, ask_long
from appliance.postgres.client.unprivileged import Reader, reader
from appliance.postgres.config.settings import SUPERUSER

Ask = Callable[..., list[list[str]]]
"""Takes a statement and its parameters."""
_SETTINGS = (
    *("synchronous_commit=on", "session_replication_role=replica", "exit_on_error=off", "temp_file_limit=-1"),
    *("quote_all_identifiers=off", "default_tablespace=", "client_min_messages=error"),
    # A value has the same text in every database.
    *("DateStyle=ISO,MDY", "IntervalStyle=postgres", "TimeZone=UTC0", "extra_float_digits=3", "bytea_output=hex"),
    *("lc_monetary=C", "lc_messages=C", "array_nulls=on", "xmloption=content", "transform_null_equals=off"),
)


@frozen
class Database:
    socket_dir: str
    port: int
    major: int
    name: str = "postgres"
    encoding: str = "UTF8"
    settings: tuple[str, ...] = ()
    inherited: tuple[str, ...] = ()
    """the parameters that keep the user's value"""
    login: str = ""
    """the connection string of another role than the superuser"""

    def named(self, name: str) -> "Database":
        return replace(self, name=name)

    @property
    def dsn(self) -> str:
        return keywords({"host": self.socket_dir, "port": str(self.port), "user": SUPERUSER, "dbname": self.name})

    @property
    def conninfo(self) -> str:
        """For sessions that ignore the user's timeouts and defaults."""
        fixed = (each for each in _SETTINGS if each.partition("=")[0] not in self.inherited)
        options = " -c ".join((session_options(self.major), *fixed, *self.settings))
        return f"{self.dsn} {keywords({'options': options})}"

    @contextmanager
    def session(self, limit_s: float | None = None) -> Iterator[Ask]:
        """Keep one connection. The limit applies to each statement. Without one, it runs while it progresses."""

        def ask(sql: str, *parameters: str) -> list[list[str]]:
            if limit_s is None:
                rows = ask_long(connection, sql, parameters)
            else:
                rows = connection.ask(sql, parameters, time.monotonic() + limit_s)
            return [[value or "" for value in row] for row in rows]

        conninfo = f"{self.login or self.conninfo} client_encoding={self.encoding}"
        until_s = time.monotonic() + (limit_s or CONNECT_LIMIT_S)
        with closing(SqlConnection.connect_with_reserve(conninfo, until_s)) as connection:
            yield ask

    def reader(self) -> AbstractContextManager[Reader]:
        """Open the session for statements on the user's tables."""
        return reader(f"{self.conninfo} client_encoding={self.encoding}")

    def ask(self, sql: str, *parameters: str, limit_s: float | None = None) -> list[list[str]]:
        with self.session(limit_s) as ask:
            return ask(sql, *parameters)

    def column(self, sql: str, *parameters: str, limit_s: float | None = None) -> list[str]:
        return [row[0] for row in self.ask(sql, *parameters, limit_s=limit_s)]

    def execute(self, template: str, *values: str, limit_s: float | None = None) -> None:
        """Run a statement whose `%I` and `%L` the server has replaced with the quoted values."""
        places = ", ".join(f"${number + 1}::text" for number in range(1 + len(values)))
        self.ask(self.column(f"SELECT format({places})", template, *values)[0], limit_s=limit_s)
