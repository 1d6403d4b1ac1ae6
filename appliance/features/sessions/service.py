"""Poll the session module for the pinned clients, the refusals and each database's migrations."""

from collections.abc import Iterator, Mapping

from appliance.features.sessions import counts
from appliance.frozen import replace
from appliance.ha.model.pooled_clients import ClientCount, PooledClients
from appliance.ha.model.reports import Report
from appliance.ha.model.session_module import ALL_DATABASES
from appliance.node.features.service import Job, Node, Runtime, Service
from appliance.postgres.client.monitor import Monitor
from appliance.postgres.client.session_clients import Group, read_counts
from appliance.postgres.util.errors import PostgresError
from appliance.status.snapshot import NodeSnapshot

_POLL_S = 2.0


class SessionsService(Service):
    def __init__(self, node: Node, runtime: Runtime) -> None:
        super().__init__(node, runtime)
        self._monitor = Monitor(node.config.postgresql.socket_dir, node.config.postgresql.port)
        self._server = ""
        """the start time of the postmaster that all other fields belong to"""
        self._clients: PooledClients | None = None
        """None: the last poll has failed"""
        self._refused: tuple[ClientCount, ...] = ()
        self._total = 0
        self._by_database: Mapping[str, int] = {}
        """the schema changes, as read when `_total` last changed"""
        self._migrations: Mapping[str, int] = {}

    def plan(self, snapshot: NodeSnapshot) -> Iterator[Job]:
        report = snapshot.report
        if report.running and (module := report.session_module) is not None and module.pins:
            server = report.postmaster_start or self._server
            total = module.schema_changes
            yield Job("counts", lambda _: self.poll(server, total), 30.0, key=(server, total))

    def amend(self, report: Report) -> Report:
        module = report.session_module
        if module is None or not module.pins:
            return report
        is_same_server = report.running and report.postmaster_start in {self._server, ""}
        return replace(
            report,
            session_module=replace(module, migrations=self._migrations),
            pooled_clients=self._clients if is_same_server else None,
        )

    def poll(self, server: str, total: int) -> float:
        """Read the counts. `total` is the module's count of schema changes, as the control loop has reported it."""
        if server != self._server:
            self._clients = None
            self._refused = ()
            self._total = 0
            self._by_database = {}
            self._migrations = {}
            self._server = server
        try:
            lists = read_counts(self._monitor)
        except PostgresError:
            self._clients = None
            self._note_migrations(total, None)
            return _POLL_S
        # A group keeps its name, so that no counter of the metrics ever falls.
        self._refused = counts.bounded(lists["refused"], keep=counts.by_group(self._refused))
        self._clients = PooledClients(counts.bounded(lists["pinned"]), self._refused)
        self._note_migrations(total, lists["migrations"])
        return _POLL_S

    def _note_migrations(self, total: int, groups: Mapping[Group, int] | None) -> None:
        """Follow only the changes of the total, which come at most once in a few seconds."""
        if total == self._total:
            return
        if groups is not None:
            found = {database: count for (_, database, _), count in groups.items()}
            changed = {database: count for database, count in found.items() if count != self._by_database.get(database)}
            self._by_database = found
        else:
            changed = {ALL_DATABASES: total}
        self._total = total
        self._migrations = counts.recent_migrations(self._migrations, changed, total)
        self.node.wake()
