"""Add to a report what the parts outside the control loop know. No decision of this node depends on it."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Protocol

from appliance.cluster.config import Policy
from appliance.frozen import replace
from appliance.ha.model.host_setup import HostSetup
from appliance.ha.model.observation import Alert
from appliance.ha.model.reports import Report
from appliance.node.agent.password_sync import PasswordSync
from appliance.node.diagnostics.stall_history import StallHistory
from appliance.node.diagnostics.stall_watch import StallWatch
from appliance.node.features.scheduler import Scheduler
from appliance.node.routing.router import Router
from appliance.node.runtime.checked_replica import CheckedReplica
from appliance.node.runtime.clock import boottime_s
from appliance.node.runtime.defect_log import DefectLog, contained
from appliance.node.runtime.rpc import ReportAnswer
from appliance.node.tls.node_certificates import NodeCertificates


class Alerting(Protocol):
    @property
    def alerts(self) -> Sequence[Alert]: ...


@dataclass(kw_only=True)
class ReportAdditions:
    """Used by the control loop only."""

    setup: HostSetup
    replica: CheckedReplica
    policy: Callable[[], Policy]
    defects: DefectLog
    alerting: tuple[Alerting, ...]
    certificates: NodeCertificates
    router: Router
    features: Scheduler
    passwords: PasswordSync
    stall_history: StallHistory

    def __post_init__(self) -> None:
        self._stall_watch = StallWatch(self.stall_history.add)

    def amend(self, report: Report) -> Report:
        self._stall_watch.observe_disks(report.storage, self.replica.take_longest_sync_s())
        alerts = [alert for part in self.alerting for alert in part.alerts]
        report = replace(report, alerts=(*report.alerts, *alerts), server_certificate=self.certificates.served())
        connected = frozenset(peer.name for peer in self.replica.status().peers if peer.connected)
        report = replace(report, peers=connected)
        with contained("Router", self.defects.record):
            report = self.router.amend(report)
        report = self.features.amend(report)
        return replace(
            report, setup=self.setup, passwords_at=self.passwords.rotated_at, stalls=self.stall_history.longest()
        )

    def note_response(self, sent: Report, answer: ReportAnswer, asked_s: float) -> None:
        """Measure the primary's silences by the Raft leader's response, for later reports."""
        state = self.replica.view().state
        self._stall_watch.observe_answer(state, self.policy(), sent, answer, asked_s, boottime_s())
