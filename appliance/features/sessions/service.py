"""Poll the session module for the pinned clients and the refusals."""

import math
from collections.abc import Iterator

from appliance.features.sessions import counts
from appliance.frozen import replace
from appliance.ha.model.pooling.pooled_clients import POOL_FULL, ClientCount, PooledClients
from appliance.ha.model.reports import Report
from appliance.node.features.service import Job, Node, Runtime, Service
from appliance.node.runtime.clock import boottime_s
from appliance.postgres.client.monitor import Monitor
from appliance.postgres.client.session_clients import read_counts
from appliance.postgres.util.errors import PostgresError
from appliance.status.snapshot import NodeSnapshot

_POLL_S = 2.0
_FULL_LASTS_S = 30.0


class SessionsService(Service):
    def __init__(self, node: Node, runtime: Runtime) -> None:
        super().__init__(node, runtime)
        self._monitor = Monitor(node.config.postgresql.socket_dir, node.config.postgresql.port)
        self._server = ""
        """the start time of the postmaster that all other fields belong to"""
        self._clients: PooledClients | None = None
        """None: the last poll has failed"""
        self._refused: tuple[ClientCount, ...] | None = None
        self._full_s = -math.inf
        """when a client was last refused because too many were pinned"""

    def plan(self, snapshot: NodeSnapshot) -> Iterator[Job]:
        report = snapshot.report
        if report.running and (module := report.session_module) is not None and module.pins:
            server = report.postmaster_start or self._server
            yield Job("counts", lambda _: self.poll(server), 30.0, key=server)

    def amend(self, report: Report) -> Report:
        is_same_server = report.running and report.postmaster_start in {self._server, ""}
        if report.session_module is None or not report.session_module.pins or not is_same_server:
            return report
        return replace(report, pooled_clients=self._clients)

    def poll(self, server: str) -> float:
        if server != self._server:
            self._clients = None
            self._refused = None
            self._server = server
        try:
            lists = read_counts(self._monitor)
        except PostgresError:
            self._clients = None
            return _POLL_S
        before = self._refused
        # A group keeps its name, so that no counter of the metrics ever falls.
        self._refused = counts.bounded(lists["refused"], keep=counts.by_group(before or ()))
        if before is not None and _when_full(self._refused) > _when_full(before):
            self._full_s = boottime_s()
        is_full = boottime_s() - self._full_s < _FULL_LASTS_S
        self._clients = PooledClients(counts.bounded(lists["pinned"]), self._refused, is_full)
        return _POLL_S


def _when_full(refused: tuple[ClientCount, ...]) -> int:
    return sum(each.count for each in refused if each.reason == POOL_FULL)
