"""Build this node's report from one iteration, and from the parts of the node that no rule reads."""

from collections.abc import Callable

from appliance.cluster.config import Policy
from appliance.cluster.state import ClusterState
from appliance.frozen import replace
from appliance.ha.model.actions import Decision
from appliance.ha.model.observation import Observation
from appliance.ha.model.predicates import behind
from appliance.ha.model.reports import CertificateSeen, Report
from appliance.node.agent.report import make_report, vitals
from appliance.node.agent.shutdown_intent import ShutdownIntent
from appliance.node.runtime.defect_log import DefectLog
from appliance.postgres.client.status_query import ServerStatus
from raft import View


class ReportBuilder:
    """Used by the control loop only."""

    def __init__(
        self,
        shutdown: ShutdownIntent,
        defects: DefectLog,
        certificate: Callable[[], CertificateSeen | None] = lambda: None,
        amend: Callable[[Report], Report] = lambda report: report,
    ) -> None:
        """`amend` adds the fields that no decision of this node depends on."""
        self._shutdown = shutdown
        self._defects = defects
        self._certificate = certificate
        self._amend = amend
        self.latest: Report | None = None

    def build(
        self,
        view: View[ClusterState],
        seen: Observation,
        policy: Policy,
        decision: Decision,
        answer: ServerStatus | None,
    ) -> Report:
        report = make_report(view.state, seen, policy, answer, decision.because, self._certificate())
        # A new process that has not replayed its log yet requests no lease, but still counts as restarting.
        is_replaying = behind(view.state, seen) is not None
        report = replace(
            report,
            renew_epoch=None if decision.halted else report.renew_epoch,
            ending=self._shutdown.ending,
            prepares_end=self._shutdown.prepares_end,
            restarting=self._shutdown.restarting or is_replaying,
            vitals=vitals(view.index, view.state, answer),
            alerts=(*report.alerts, *self._defects.alerts),
        )
        self.latest = self._amend(report)
        return self.latest
