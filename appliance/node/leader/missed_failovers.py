"""Track outages that ended without a failover until they are committed to the Raft log."""

from collections.abc import Callable

from appliance.cluster.apply import REASON_LIMIT
from appliance.cluster.config import Policy
from appliance.cluster.records import Standstill
from appliance.cluster.state import ClusterState
from appliance.cluster.values import LeaseStatus
from appliance.ha.explain import Reason, explain
from appliance.ha.model.situation import Situation, silence_s
from appliance.node.runtime.clock import wall_time
from raft import View

_WAITED_FOR = frozenset({"lease.held", "quorum.votes_missing"})


class MissedFailovers:
    """Used by the control loop only."""

    def __init__(self, log: Callable[[str, str, str], None]) -> None:
        self._log = log
        self._contact: tuple[int, float] | None = None
        """the term in which this node last had contact with a majority, and when"""
        self._silent: tuple[int, Reason] | None = None
        """the epoch of an unresponsive primary, and why there is no failover yet"""
        self._silent_s = 0.0
        self.last: Standstill | None = None

    def track(self, view: View[ClusterState], policy: Policy) -> None:
        """Detect the end of a period without a quorum. Called in every iteration, on every node.

        Only the first Raft leader after that period reports it. The term shows whether it is the first: a node that was
        partitioned alone, or was stalled, finds that the others have started a term without it.
        """
        if not view.is_leader:
            self.last = self._silent = None
        before = self._contact
        if view.contact_s is None or (before is not None and before[1] == view.contact_s):
            return
        self._contact = view.term, view.contact_s
        if before is None or not view.is_leader or view.term != before[0] + 1:
            return
        alone_s = view.contact_s - before[1]
        if alone_s > policy.ttl_s:
            message = f"the cluster had no quorum for {alone_s:.0f} s, so no primary could be elected"
            self._end(alone_s, Reason("quorum.none", message))

    def watch(self, situation: Situation, *, acts: bool) -> None:
        """Track an unresponsive primary that is not being replaced yet, and log it once.

        `acts` is true if the current plan has commands.
        """
        appointment, silent_s = situation.state.appointment, silence_s(situation.leader)
        if appointment is None or situation.state.lease is not LeaseStatus.HELD:
            self._silent = None  # the history records the outcome
        elif silent_s > situation.policy.failure_timeout_s:
            if self._silent is None and not acts:
                why = explain(situation.state, situation.reports, situation.policy, 0.0).failover
                if why.code in _WAITED_FOR:
                    self._silent = appointment.epoch, why
                    self._log("coordinator.waits", why.code, why.text)
            self._silent_s = silent_s
        elif self._silent is not None:
            epoch, why = self._silent
            self._silent = None
            if epoch == appointment.epoch:
                self._end(self._silent_s, why)

    def _end(self, seconds: float, why: Reason) -> None:
        self.last = Standstill(wall_time(), round(seconds, 1), why.code, why.text[:REASON_LIMIT])
