"""Set up the operator's SQL metrics. A node without `http.queries` does not import their code."""

from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING

from appliance.cluster.values import NodeRole
from appliance.config.model import NodeConfig
from appliance.node.runtime.cluster_access import ClusterAccess, Unanswered
from appliance.node.runtime.event_log import EventLog
from appliance.node.runtime.rpc import PrepareMetrics
from appliance.postgres.client.metrics_login import LIMIT_S, prepare_role
from appliance.postgres.config.credentials import Credentials
from appliance.postgres.util.errors import PostgresError
from appliance.status.snapshot import NodeSnapshot

if TYPE_CHECKING:
    from appliance.node.diagnostics.sql_metrics import SqlMetrics


class MetricsRole:
    """Has the primary prepare the role. A standby cannot, and may be the only member with queries."""

    def __init__(self, socket_dir: Path, port: int, cluster: ClusterAccess) -> None:
        self._socket_dir = socket_dir
        self._port = port
        self._cluster = cluster

    def request(self, database: str) -> None:
        """Raise PostgresError unless the primary confirms it."""
        state = self._cluster.view().state
        primary = state.primary
        if state.standby_leader is not None:
            raise PostgresError("a standby cluster cannot create roles; create appliance_metrics on its source")
        if not primary:
            raise PostgresError("this cluster has no primary")
        answer = self._cluster.fetch(primary, PrepareMetrics(database), LIMIT_S)
        if isinstance(answer, Unanswered):
            raise PostgresError(f"the primary {primary} is unreachable: {answer.reason}")
        if answer:
            raise PostgresError(answer.decode(errors="replace"))

    def answer(self, database: str) -> bytes:
        upgrade = self._cluster.view().state.upgrade
        # A changed privilege on a database would make an upgrade's lossless rollback impossible.
        keeps_privileges = upgrade is not None and upgrade.current is not None
        try:
            prepare_role(self._socket_dir, self._port, database, grants_connect=not keeps_privileges)
        except PostgresError as error:
            return str(error).encode(errors="replace")
        return b""


def custom_metrics(
    config: NodeConfig,
    metrics_role: MetricsRole,
    events: EventLog,
    snapshot: Callable[[], NodeSnapshot | None],
    credentials: Callable[[], Credentials | None],
) -> "SqlMetrics | None":
    if config.http.queries is None or config.role is NodeRole.WITNESS:
        return None
    from appliance.node.diagnostics.sql_metrics import SqlMetrics

    def role() -> str:
        """Return PostgreSQL's role at the last observation, or an empty string if it is unknown."""
        latest = snapshot()
        if latest is None or latest.observation.instance is None:
            return ""
        return "standby" if latest.observation.instance.in_recovery else "primary"

    def log_failure(query: str, problem: str) -> None:
        events.emit("metrics.failed", "warning", query=query, problem=problem)

    def passwords() -> dict[str, str]:
        known = credentials()
        application = config.bootstrap.application
        return {} if known is None else known.by_role(application.user if application else None)

    server = config.postgresql
    return SqlMetrics(
        config.http.queries, server.socket_dir, server.port, role, log_failure, metrics_role.request, passwords
    )
