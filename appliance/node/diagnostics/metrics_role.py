"""Have the primary prepare the role of custom metrics. A standby cannot, and may be the only member with queries."""

from pathlib import Path

from appliance.node.runtime.cluster_access import ClusterAccess, Unanswered
from appliance.node.runtime.rpc import PrepareMetrics
from appliance.postgres.client.metrics_login import LIMIT_S, prepare_role
from appliance.postgres.util.errors import PostgresError


class MetricsRole:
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
