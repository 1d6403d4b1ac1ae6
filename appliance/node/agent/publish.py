"""Build the status snapshot for the API from one iteration of the control loop. No I/O."""

from collections.abc import Mapping

from appliance import __version__
from appliance.cluster.config import Policy
from appliance.cluster.state import ClusterState
from appliance.config.model import NodeConfig
from appliance.frozen import frozen, replace
from appliance.ha.model.actions import Decision
from appliance.ha.model.observation import LeaseSeen, Observation
from appliance.ha.model.reports import Report, ReportSeen
from appliance.ha.model.waiting import ProgressClock
from appliance.node.agent.report import replay_timestamp, walsenders
from appliance.postgres.client.status_query import ServerStatus as Answer
from appliance.status.snapshot import NodeSnapshot, RaftSeen, ReplicaSeen
from raft import PeerStatus, ReplicaStatus, View


@frozen
class Round:
    """What one iteration of the control loop observed and did."""

    taken_s: float
    """CLOCK_BOOTTIME"""
    wall_time: float
    view: View[ClusterState]
    policy: Policy
    seen: Observation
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
        seen=done.seen,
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
            view.state, reports, done.taken_s, done.seen.linked
        ),
    )


def renewed(shown: NodeSnapshot, lease: LeaseSeen | None, heard: Heard) -> NodeSnapshot:
    """Return the same snapshot with a renewed lease. Ages stay relative to the time of the snapshot."""
    age_s = None if heard.contact_s is None else shown.taken_s - heard.contact_s
    seen = replace(shown.seen, lease=lease, contact_s=age_s)
    reports = _reports(heard, shown.node, shown.report)
    return replace(shown, seen=seen, reports=reports, last_renewal_s=age_s)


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
