"""Build the status snapshot from one iteration, and keep the counters and samples that span iterations."""

from collections.abc import Callable, Mapping

from appliance import __version__
from appliance.cluster.config import Policy
from appliance.cluster.state import ClusterState
from appliance.config.model import NodeConfig
from appliance.frozen import frozen, replace
from appliance.ha.model.actions import Decision
from appliance.ha.model.observation import LeaseSeen, Observation
from appliance.ha.model.reports import Report, ReportSeen, of_generation
from appliance.ha.model.waiting import ProgressClock
from appliance.node.agent.lease_keeper import LeaseKeeper
from appliance.node.agent.report import replay_timestamp, walsenders
from appliance.node.agent.reporter import Reporter
from appliance.node.leader.coordinator import Coordinator
from appliance.node.runtime.counters import counted, known_reports, writable_age_s
from appliance.node.runtime.defect_log import DefectLog, contained
from appliance.node.runtime.event_log import EventLog
from appliance.postgres.client.status_query import ServerStatus as Answer
from appliance.status.current import CurrentStatus
from appliance.status.snapshot import SAMPLE_S, SAMPLES_KEPT, Meter, NodeSnapshot, RaftSeen, Recent, ReplicaSeen, Sample
from raft import PeerStatus, ReplicaStatus, View


@frozen
class Round:
    """What one iteration of the control loop observed and did."""

    taken_s: float
    """CLOCK_BOOTTIME"""
    wall_time: float
    view: View[ClusterState]
    policy: Policy
    observation: Observation
    answer: Answer | None
    """the complete result of the status query"""
    report: Report
    decision: Decision
    coordinating: str


@frozen
class Heard:
    """The information received from the Raft leader so far."""

    reports: Mapping[str, ReportSeen]
    """all members' reports, with their ages at the time of the snapshot"""
    contact_s: float | None
    """send time of the last request whose response this node has also applied"""
    says: str
    problem: str
    """why the last request failed; empty if it succeeded"""


def published(
    config: NodeConfig, done: Round, heard: Heard, status: ReplicaStatus, last: NodeSnapshot | None = None
) -> NodeSnapshot:
    view, answer = done.view, done.answer
    peers = [p for p in status.peers if p.name != config.name]
    reports = _reports(heard, config.name, done.report)
    return NodeSnapshot(
        node=config.name,
        cluster=config.cluster,
        version=__version__,
        taken_s=done.taken_s,
        wall_time=done.wall_time,
        state=view.state,
        policy=done.policy,
        observation=done.observation,
        report=done.report,
        reports=reports,
        raft=_raft_seen(view, status, peers),
        rule=done.decision.rule,
        doing=done.decision.because,
        coordinating=done.coordinating,
        leader_says=done.coordinating or heard.says,
        waiting_for=waiting_for(view, reports, [p.name for p in peers if not p.connected], heard.problem),
        walsenders=walsenders(answer, view.state),
        replay_timestamp=replay_timestamp(answer),
        replay_paused=answer is not None and answer.replay_paused,
        last_renewal_s=None if heard.contact_s is None else done.taken_s - heard.contact_s,
        progress=(last.progress if last else ProgressClock()).after(
            view.state, reports, done.taken_s, done.observation.linked
        ),
    )


def renewed(snapshot: NodeSnapshot, lease: LeaseSeen | None, heard: Heard) -> NodeSnapshot:
    """Return the same snapshot with a renewed lease. Ages stay relative to the time of the snapshot."""
    age_s = None if heard.contact_s is None else snapshot.taken_s - heard.contact_s
    observation = replace(snapshot.observation, lease=lease, contact_s=age_s)
    reports = _reports(heard, snapshot.node, snapshot.report)
    return replace(snapshot, observation=observation, reports=reports, last_renewal_s=age_s)


def _reports(heard: Heard, me: str, own: Report) -> Mapping[str, ReportSeen]:
    """Return all reports, using the latest local one for this node."""
    known = heard.reports.get(me)
    return {**heard.reports, me: ReportSeen(own, 0.0) if known is None else replace(known, report=own, age_s=0.0)}


def _raft_seen(view: View[ClusterState], status: ReplicaStatus, peers: list[PeerStatus]) -> RaftSeen:
    expires = None if status.certificate is None else status.certificate.expires_at
    return RaftSeen(
        role=status.role,
        leader=view.leader,
        term=view.term,
        index=view.index,
        log_entries=status.last_index - status.first_index + 1,
        log_bytes=status.log_bytes,
        members={m.name: ReplicaSeen(m.role, m.address) for m in status.members.all},
        peers={p.name: p.connected for p in peers},
        refusals={p.name: p.refusal for p in peers if p.refusal},
        away={p.name: p.problem for p in peers if p.problem},
        votes=status.votes,
        commit_index=status.commit_index,
        last_index=status.last_index,
        commit_count=status.commit_count,
        commit_total_s=status.commit_total_s,
        fsync_count=status.fsync_count,
        fsync_total_s=status.fsync_total_s,
        fsync_longest_s=status.fsync_longest_s,
        fsync_p99_s=status.fsync_p99_s,
        cluster_id=status.cluster_id,
        tick_late_longest_s=status.tick_late_longest_s,
        ticks_late=status.ticks_late,
        refused=dict[str, int](status.refusals.items()),
        certificate_expires_s=None if expires is None else expires.timestamp(),
        removed_by=status.removed_by,
    )


def waiting_for(view: View[ClusterState], reports: Mapping[str, ReportSeen], away: list[str], problem: str) -> str:
    if view.leader is None:
        return f"a quorum: no connection to {', '.join(sorted(away))}" if away else "a Raft leader"
    adopting = view.state.adoption or any(seen.report.adoption and seen.report.running for seen in reports.values())
    if not view.state.initialised and view.state.bootstrap is None and not adopting:
        return "`appliance bootstrap` on one node"
    return problem


class Snapshots:
    """Used by the control loop only."""

    def __init__(
        self,
        config: NodeConfig,
        raft_status: Callable[[], ReplicaStatus],
        reporter: Reporter,
        keeper: LeaseKeeper,
        coordinator: Coordinator,
        events: EventLog,
        defects: DefectLog,
    ) -> None:
        self._config = config
        self._raft_status = raft_status
        self._reporter = reporter
        self._keeper = keeper
        self._coordinator = coordinator
        self._events = events
        self._defects = defects
        self._meter = Meter()
        self._sampler = Sampler()
        self.latest: NodeSnapshot | None = None

    def build(self, began_s: float, done: Round) -> NodeSnapshot:
        """Return the snapshot of the iteration that began at `began_s`. It becomes the latest."""
        status = self._raft_status()
        was_removed = self.latest is not None and self.latest.raft.removed_by
        if status.removed_by and not was_removed:
            self._events.emit("raft.removed", "error", by=status.removed_by)
        snapshot = published(self._config, done, self.heard(done.view.state, done.taken_s), status, self.latest)
        self.latest = self._measured(began_s, snapshot)
        return self.latest

    def with_current_lease(self, snapshot: NodeSnapshot) -> NodeSnapshot:
        """Return the snapshot with the lease and the members' reports from the Raft leader's last response."""
        at_s = snapshot.taken_s
        return renewed(snapshot, self._keeper.seen(at_s), self.heard(snapshot.state, at_s))

    def renew(self) -> NodeSnapshot:
        assert self.latest is not None
        self.latest = self.with_current_lease(self.latest)
        return self.latest

    def heard(self, state: ClusterState, at_s: float) -> Heard:
        reports = of_generation(state, self._reporter.reports(at_s))
        return Heard(reports, self._reporter.contact_s(), self._reporter.leader_says, self._reporter.problem)

    def _measured(self, began_s: float, snapshot: NodeSnapshot) -> NodeSnapshot:
        """Count the iteration, and add the counters and samples to its snapshot."""
        writable_s = writable_age_s(snapshot.state, snapshot.policy, known_reports(snapshot))
        self._meter = counted(self._meter, began_s, snapshot.taken_s, writable_s=writable_s)
        self._coordinator.saw_writes(writable_s, snapshot.reports.get(snapshot.state.primary or ""))
        with contained("the status samples", self._defects.record):
            return replace(snapshot, meter=self._meter, recent=self._sampler.see(snapshot))
        return replace(snapshot, meter=self._meter)


class Sampler:
    """Keeps 15 minutes of samples for the status page and `appliance top`. No rule reads them."""

    def __init__(self) -> None:
        self._recent = Recent()
        self._term = 0
        self._period: int | None = None
        self._counted: tuple[float, Report] | None = None
        """the time and content of the primary's report at the last sample"""

    def see(self, snapshot: NodeSnapshot) -> Recent:
        if snapshot.raft.leader is not None and snapshot.raft.term != self._term:
            self._recent = replace(self._recent, term_since_s=snapshot.taken_s, saw_election=self._term > 0)
            self._term = snapshot.raft.term
        period = int(snapshot.taken_s // SAMPLE_S)
        if period != self._period:
            missed = 0 if self._period is None else min(period - self._period - 1, SAMPLES_KEPT)
            samples = (*self._recent.samples, *[Sample()] * missed, self._with_load(CurrentStatus(snapshot, 0.0)))
            self._recent, self._period = replace(self._recent, samples=samples[-SAMPLES_KEPT:]), period
        return self._recent

    def _with_load(self, status: CurrentStatus) -> Sample:
        leader = status.state.leader or ""
        seen = status.heard().get(leader)
        load = None if seen is None else seen.report.load
        return replace(self._sample(status), leader=leader, sessions=None if load is None else load.sessions)

    def _sample(self, status: CurrentStatus) -> Sample:
        before, self._counted = self._counted, None
        heard = status.heard()
        primary = heard.get(status.state.primary or "")
        if primary is None or primary.report.in_recovery is not False:
            return Sample()
        self._counted = at_s, report = status.snapshot.taken_s - primary.age_s, primary.report
        lags = (max(0, report.lsn - status.flushed_lsn(s.report)) for s in heard.values() if s.report.in_recovery)
        sample = Sample(max(lags, default=None), connections=sum(s.report.vitals.connections for s in heard.values()))
        if before is None or before[1].timeline != report.timeline or at_s - before[0] < SAMPLE_S / 10:
            return sample
        passed_s, then = at_s - before[0], before[1]
        return replace(
            sample,
            wal_bytes_per_s=round(max(0, report.lsn - then.lsn) / passed_s),
            commits_per_s=round(max(0, report.vitals.transactions - then.vitals.transactions) / passed_s, 1),
        )
