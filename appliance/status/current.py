"""A status snapshot adjusted for its age: ages grow and the lease shrinks, but nothing is queried again.

The API reads all node status through this module, so a hung control loop stops looking healthy.
"""

import math

from appliance.cluster.adoption.values import Adoption
from appliance.cluster.config import Policy
from appliance.cluster.member_validation import as_known
from appliance.cluster.state import ClusterState
from appliance.cluster.values import Member
from appliance.frozen import frozen, replace
from appliance.ha.model.observation import InstanceSeen, Lag
from appliance.ha.model.predicates import needs_lease
from appliance.ha.model.reports import Report, ReportSeen, flushed_lsn
from appliance.status.snapshot import NodeSnapshot

CONTACT_S = 2.0
"""Contact with a quorum counts as lost after this time."""


@frozen
class CurrentStatus:
    snapshot: NodeSnapshot
    age_s: float

    @classmethod
    def at(cls, snapshot: NodeSnapshot, now_s: float) -> "CurrentStatus":
        return cls(snapshot, max(0.0, now_s - snapshot.taken_s))

    @property
    def me(self) -> str:
        return self.snapshot.node

    @property
    def state(self) -> ClusterState:
        return self.snapshot.state

    @property
    def policy(self) -> Policy:
        return self.snapshot.policy

    @property
    def instance(self) -> InstanceSeen | None:
        return self.snapshot.observation.instance

    @property
    def fresh(self) -> bool:
        """Return whether the observation of the local PostgreSQL is at most one `ttl` old."""
        return self.age_s <= self.policy.ttl_s

    @property
    def contact_s(self) -> float | None:
        """Return the time since the last confirmed contact with a quorum, or None if there was none."""
        known = (self.snapshot.observation.contact_s, self.snapshot.last_renewal_s)
        ages = [age + self.age_s for age in known if age is not None]
        return min(ages, default=None)

    def in_contact(self, limit_s: float = CONTACT_S) -> bool:
        return self.contact_s is not None and self.contact_s <= limit_s

    @property
    def lease_left_s(self) -> float | None:
        """Return the time left on the current epoch's lease, or None if this node does not hold it."""
        lease, appointment = self.snapshot.observation.lease, self.state.appointment
        if lease is None or appointment is None or self.state.primary != self.me or lease.epoch != appointment.epoch:
            return None
        return max(0.0, lease.left_s - self.age_s)

    @property
    def running(self) -> bool:
        """Return whether the local PostgreSQL responds, or did a moment ago, and is not shutting down."""
        observation = self.snapshot.observation
        answers = observation.instance is not None or self._answered_lately
        return observation.postmaster is not None and answers and observation.stopping_s is None and self.fresh

    @property
    def _answered_lately(self) -> bool:
        """Tolerate missed polls for `failure_timeout`, so that a busy server does not lose its address.

        The last response must have come from the current postmaster, not from an earlier one.
        """
        observation = self.snapshot.observation
        silent_s = observation.answer_age_s + self.age_s
        same = observation.postmaster is not None and observation.postmaster.age_s > observation.answer_age_s
        return same and silent_s <= self.policy.failure_timeout_s

    @property
    def writable(self) -> bool:
        """Return whether PostgreSQL is running, promoted on its timeline, leased (R5) and open to clients (R5a)."""
        appointment, instance = self.state.appointment, self.instance
        if appointment is None and self.state.adoption is not None:
            return self._is_primary_to_adopt(self.state.adoption)
        if appointment is None or not appointment.opened or self.state.primary != self.me or not self.running:
            return False
        # After a missed poll it is still promoted: it opened in this epoch and has not restarted since.
        promoted = instance is None or (not instance.in_recovery and instance.timeline == appointment.timeline)
        # R17: while the cluster is paused it needs no lease
        entitled = (self.lease_left_s or 0.0) > 0.0 or not needs_lease(appointment, self.snapshot.observation)
        return promoted and self.snapshot.observation.admitted and entitled

    def _is_primary_to_adopt(self, adoption: Adoption) -> bool:
        """R20: before its restart the recorded primary needs no lease, because no election can replace it."""
        observation, instance = self.snapshot.observation, self.instance
        if adoption.primary != self.me or not self.running or observation.postmaster is None:
            return False
        if instance is None:
            return observation.unseen_s < min(self.policy.failure_timeout_s, observation.postmaster.age_s)
        return not instance.in_recovery and instance.timeline == adoption.timeline

    @property
    def standby(self) -> bool:
        """Return whether this node serves reads as a standby, with or without an upstream."""
        return self.running and self.instance is not None and self.instance.in_recovery

    def report(self, name: str) -> ReportSeen | None:
        """Return a member's latest report: this node's own, or the one that the Raft leader forwarded."""
        seen = self.snapshot.reports.get(name)
        if name == self.me:
            return ReportSeen(self.snapshot.report, self.age_s, None if seen is None else seen.clock)
        return None if seen is None else replace(seen, age_s=seen.age_s + self.age_s)

    def reports(self) -> dict[str, ReportSeen]:
        """Return the latest reports of any age, by member."""
        return {name: seen for name in self.state.members if (seen := self.report(name)) is not None}

    def heard(self) -> dict[str, ReportSeen]:
        """Return the reports that are at most `failure_timeout` old, by member."""
        return {name: seen for name, seen in self.reports().items() if seen.age_s <= self.policy.failure_timeout_s}

    @property
    def primary_lsn(self) -> int:
        """Return the elected primary's highest known position, or 0. Its real position may be higher."""
        appointment = self.state.appointment
        seen = self.report(appointment.node) if appointment is not None else None
        known = self.state.last_known.lsn if self.state.last_known is not None else 0
        return max(known, seen.report.lsn if seen is not None else 0)

    def lag_bytes(self, lsn: int) -> int | None:
        """Return how far a position is behind, or None if unknown. A silent primary may still be writing."""
        if (leader := self.state.leader) is not None:
            seen = self.report(leader)
            if seen is None or seen.age_s > self.policy.failure_timeout_s or not seen.report.lsn:
                return None
        return max(0, self.primary_lsn - lsn) if lsn and self.primary_lsn else None

    def lag(self, name: str) -> Lag | None:
        """Return a standby's lag in seconds, or None if its report or the primary's is outdated."""
        seen = self.report(name)
        if seen is None or seen.age_s > self.policy.failure_timeout_s or self.lag_bytes(seen.report.lsn) is None:
            return None
        return seen.report.lag

    def staleness_s(self, name: str) -> float:
        """Return how old the oldest commit may be that a standby does not show; infinite if that is unknown."""
        if (seen := self.report(name)) is None:
            return math.inf
        stale_s = None if seen.report.lag is None else seen.report.lag.stale_s
        return math.inf if stale_s is None else stale_s + seen.age_s

    def flushed_lsn(self, report: Report) -> int:
        """Return a standby's flushed position, for comparison with `primary_lsn`."""
        source = self.report(self.state.primary or "")
        return flushed_lsn(report, None if source is None else source.report)

    def synchronous_role(self, name: str) -> str | None:
        """Return Patroni's `sync_standby` or `quorum_standby` for a member of the newest synchronous set."""
        if not self.state.initialised and self.state.adoption is not None:
            return self._role_before_adoption(self.state.adoption, name)
        wanted = self.state.sync_now.wanted
        if wanted.k == 0 or name not in wanted.members or name == self.state.primary:
            return None
        return "sync_standby" if wanted.order else "quorum_standby"

    def _role_before_adoption(self, adoption: Adoption, name: str) -> str | None:
        reports = (self.report(adoption.primary), self.report(name))
        primary, standby = (None if seen is None else seen.report.adoption for seen in reports)
        states = primary.senders.get(standby.application_name.lower(), ()) if primary and standby else ()
        return next((f"{state}_standby" for state in states if state in {"sync", "quorum"}), None)

    @property
    def member(self) -> Member:
        """Return this node's member record, with its announced tags and those that operators have set."""
        return as_known(self.snapshot.observation.me, self.state.members.get(self.me))
