"""SQL in one database of a local server: the member's own, or that of a restored copy."""

import time
from contextlib import closing

from appliance.frozen import frozen, replace
from appliance.postgres.client.connection import SqlConnection
from appliance.postgres.client.conninfo import keywords, session_options
from appliance.postgres.config.settings import SUPERUSER


@frozen
class Database:
    socket_dir: str
    port: int
    major: int
    name: str = "postgres"
    encoding: str = "UTF8"

    def named(self, name: str) -> "Database":
        return replace(self, name=name)

    @property
    def dsn(self) -> str:
        return keywords({"host": self.socket_dir, "port": str(self.port), "user": SUPERUSER, "dbname": self.name})

    @property
    def conninfo(self) -> str:
        """For sessions that ignore the user's timeouts and defaults."""
        return f"{self.dsn} {keywords({'options': f'{session_options(self.major)} -c synchronous_commit=on'})}"

    def ask(self, sql: str, *parameters: str, limit_s: float = 120.0) -> list[list[str]]:
        until_s = time.monotonic() + limit_s
        with closing(SqlConnection.connect(f"{self.conninfo} client_encoding={self.encoding}", until_s)) as connection:
            return [[value or "" for value in row] for row in connection.ask(sql, parameters, until_s)]

    def column(self, sql: str, *parameters: str, limit_s: float = 120.0) -> list[str]:
        return [row[0] for row in self.ask(sql, *parameters, limit_s=limit_s)]

    def execute(self, template: str, *values: str, limit_s: float = 120.0) -> None:
        """Run a statement whose `%I` and `%L` the server has replaced with the quoted values."""
        places = ", ".join(f"${number + 1}::text" for number in range(1 + len(values)))
        self.ask(self.column(f"SELECT format({places})", template, *values)[0], limit_s=limit_s)
