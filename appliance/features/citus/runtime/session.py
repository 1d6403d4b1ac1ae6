"""The node's sessions in the Citus databases of its primary."""

from collections.abc import Iterator
from contextlib import contextmanager

from appliance.config.model import NodeConfig
from appliance.postgres.client.long_statement import ask_long
from appliance.postgres.client.primary_session import LIMIT_S, PrimarySession, reason
from appliance.postgres.util.errors import PostgresError

APPLICATION = "appliance citus"
_OPTIONS = (
    "citus.node_connection_timeout=3s",
    "citus.use_secondary_nodes=never",
    "citus.max_cached_conns_per_worker=0",  # every transaction logs in under the other groups' current rules
)
_NOTICES = """
SELECT set_config('citus.log_remote_commands', $1, false), set_config('client_min_messages', $2, false),
  set_config('log_min_messages', 'warning', false)
"""
"""The commands can contain password verifiers, so they stay out of the server's log."""


class Session(PrimarySession):
    def __init__(self, config: NodeConfig, database: str, login_limit_s: float | None = None, /, **target: str) -> None:
        local = {"host": str(config.postgresql.socket_dir), "port": str(config.postgresql.port)}
        super().__init__(database, {**local, "application_name": APPLICATION, **target}, _OPTIONS, login_limit_s)

    def ask_long(self, sql: str, *parameters: object, stall_s: float = LIMIT_S) -> list[list[str]]:
        """Run a statement while it progresses. Citus sends a notice for each command that it gives another group."""
        self.ask(_NOTICES, "on", "notice")
        rows = ask_long(self.wire, sql, [str(each) for each in parameters], stall_s)
        self.ask(_NOTICES, "off", "error")
        return [[value or "" for value in row] for row in rows]


class Sessions:
    """One thread's sessions, by database."""

    def __init__(self, config: NodeConfig) -> None:
        self._config = config
        self._open: dict[str, Session] = {}

    def __getitem__(self, database: str) -> Session:
        if database not in self._open or self._open[database].wire.closed:
            self._open[database] = Session(self._config, database)
        return self._open[database]

    def close(self) -> None:
        """This also rolls back their transactions."""
        while self._open:
            self._open.popitem()[1].close()

    @contextmanager
    def attempt(self, what: str, failures: list[str]) -> Iterator[None]:
        """Collect a failure, so that the work for other groups and databases goes on."""
        try:
            yield
        except PostgresError as error:
            self.close()
            failures.append(f"{what}: {reason(error)}")
