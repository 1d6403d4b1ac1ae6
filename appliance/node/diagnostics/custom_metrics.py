"""Set up the operator's SQL metrics. A node without `http.queries` does not import their code."""

from collections.abc import Callable
from typing import TYPE_CHECKING

from appliance.cluster.values import NodeRole
from appliance.config.model import NodeConfig
from appliance.node.diagnostics.metrics_role import MetricsRole
from appliance.node.runtime.event_log import EventLog
from appliance.postgres.config.credentials import Credentials
from appliance.status.snapshot import NodeSnapshot

if TYPE_CHECKING:
    from appliance.node.diagnostics.sql_metrics import SqlMetrics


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
        if latest is None or latest.seen.instance is None:
            return ""
        return "standby" if latest.seen.instance.in_recovery else "primary"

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
