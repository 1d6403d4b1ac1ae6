"""SQL on this member's server, and on the temporary servers of the checks."""

import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from pathlib import Path

from appliance.features.upgrade.jobs.pg_upgrade import private_directory, session_options
from appliance.features.upgrade.jobs.spec import UpgradeSpec
from appliance.frozen import frozen
from appliance.postgres.client.connection import SqlConnection
from appliance.postgres.client.conninfo import keywords
from appliance.postgres.client.long_statement import CONNECT_LIMIT_S, ask_long
from appliance.postgres.config.private_server import PrivateServer
from appliance.postgres.config.settings import SUPERUSER
from appliance.postgres.util.binaries import Binaries, major_of

_RELATIONS = "SELECT count(*) FROM pg_class WHERE oid >= 16384 AND relkind IN ('r', 'p', 'v', 'm', 'S', 'f')"
_LIMITS = "SELECT current_setting('max_locks_per_transaction'), current_setting('max_connections')"
_SHARE = 0.1
"""A dump may take this part of a lock table that serves applications."""


@frozen
class Server:
    socket_dir: Path
    port: int
    major: int
    user: str = SUPERUSER

    def conninfo(self, database: str = "postgres", settings: str = "") -> str:
        place = {"host": str(self.socket_dir), "port": str(self.port), "user": self.user, "dbname": database}
        return keywords({**place, "options": f"{session_options(self.major)} {settings}", "client_encoding": "UTF8"})

    def ask(self, sql: str, database: str = "postgres", parameters: Sequence[str] = ()) -> list[tuple[str, ...]]:
        """Return the rows, with NULL as an empty string. Raises PostgresError."""
        with self.session(database) as ask:
            return ask(sql, *parameters)

    @contextmanager
    def session(self, database: str = "postgres", settings: str = "") -> Iterator[Callable[..., list[tuple[str, ...]]]]:
        """Yield a function of a statement and its parameters."""
        until_s = time.monotonic() + CONNECT_LIMIT_S
        with closing(SqlConnection.connect_with_reserve(self.conninfo(database, settings), until_s)) as wire:
            yield lambda sql, *given: [tuple(value or "" for value in row) for row in ask_long(wire, sql, given)]

    def column(self, sql: str, database: str = "postgres") -> list[str]:
        return [row[0] for row in self.ask(sql, database)]

    def databases(self) -> list[str]:
        return self.column("SELECT datname FROM pg_database WHERE datallowconn AND datconnlimit <> -2 ORDER BY 1")

    def everywhere(self, sql: str) -> list[tuple[str, ...]]:
        """Return the rows of all databases."""
        return [row for database in self.databases() for row in self.ask(sql, database)]

    def owner(self) -> str:
        return self.column("SELECT rolname FROM pg_authid WHERE oid = 10")[0]


def own_server(spec: UpgradeSpec) -> Server:
    return Server(spec.settings.unix_socket_dir, spec.settings.port, major_of(spec.data_dir))


def with_server(
    spec: UpgradeSpec,
    binaries: Binaries,
    data_dir: Path,
    owner: str,
    use: Callable[[Server], None],
    settings: Mapping[str, str] = {},
    *,
    binary_upgrade: bool = False,
) -> None:
    """Run a server that no client can reach, and that leaves the host's memory to the real one."""
    with private_directory(spec) as private:
        server = PrivateServer(
            binaries,
            data_dir,
            private / "log",
            private,
            spec.settings.port,
            logins=("all",),
            settings={"shared_buffers": "32MB", "fsync": "off", **settings},
            flags=("-b",) if binary_upgrade else (),
        )
        with server.running():
            use(Server(private, spec.settings.port, binaries.major, owner))


def needed_slots(server: Server) -> int:
    """Return how many processes' shares of the lock table the dumps of all databases need; 0 if that is little."""
    locks, connections = map(int, server.ask(_LIMITS)[0])
    slots = sum(int(count) for (count,) in server.everywhere(_RELATIONS)) // locks + 1
    return slots if slots > _SHARE * connections else 0
