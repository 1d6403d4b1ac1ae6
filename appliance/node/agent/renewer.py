"""Renew a primary's lease without a new observation: during a slow iteration, and between two iterations."""

from collections.abc import Callable
from contextlib import AbstractContextManager

from appliance.cluster.config import Policy
from appliance.frozen import replace
from appliance.node.agent.lease_keeper import LeaseKeeper
from appliance.node.agent.report import ReportBuilder
from appliance.node.agent.reporter import Reporter
from appliance.node.agent.snapshots import Snapshots
from appliance.node.runtime.clock import boottime_s
from appliance.postgres.util.waits import while_waiting
from appliance.status.snapshot import NodeSnapshot


class Renewer:
    """Used by the control loop only."""

    def __init__(
        self,
        policy: Callable[[], Policy],
        keeper: LeaseKeeper,
        reporter: Reporter,
        reports: ReportBuilder,
        snapshots: Snapshots,
        on_slow_renewal: Callable[[NodeSnapshot], None],
        on_quiet_renewal: Callable[[NodeSnapshot], None],
    ) -> None:
        """Both callbacks receive the latest snapshot with the renewed lease. The first runs inside an iteration."""
        self._policy = policy
        self._keeper = keeper
        self._reporter = reporter
        self._reports = reports
        self._snapshots = snapshots
        self._on_slow_renewal = on_slow_renewal
        self._on_quiet_renewal = on_quiet_renewal

    def while_blocked(self, policy: Policy) -> AbstractContextManager[None]:
        """Renew while the enclosed code waits for SQL or a disk, but only for one ttl: it may be hung."""
        until_s = boottime_s() + policy.ttl_s
        report = self._reports.latest
        is_primary = report is not None and report.renew_epoch and report.in_recovery is not True

        def renew() -> None:
            if boottime_s() < until_s:
                self.keep_lease()

        return while_waiting(renew if is_primary else None)

    def keep_lease(self) -> None:
        """Apply a response that has arrived, and send the last report again if it is due.

        No other member may start accepting writes before this PostgreSQL is down (R10).
        """
        report = self._reports.latest
        snapshot = self._snapshots.latest
        if report is None:
            return
        policy = self._policy()
        confirmed = self._keeper.receive_renewal(policy)
        if snapshot is not None and report.in_recovery is False:
            if confirmed is not None:
                self._on_slow_renewal(self._snapshots.with_current_lease(snapshot))
            if boottime_s() - snapshot.taken_s > policy.failure_timeout_s / 2:
                # As after a missed poll. By the old positions, the Raft leader would take all standbys for stalled.
                report = replace(report, in_recovery=None)
        self._reporter.send(report, policy.renew_interval_s)

    def renew_quietly(self) -> bool:
        """Apply a response that changes only the lease and the snapshot. Return False if an iteration must follow."""
        snapshot = self._snapshots.latest
        if snapshot is None:
            return False
        confirmed = self._keeper.receive_renewal(snapshot.policy)
        if confirmed is None or confirmed.news:
            return False
        self._on_quiet_renewal(self._snapshots.renew())
        return True
