"""The cluster view that `GET /api/v1/cluster`, the command line and the status page show.

A pure function of the status snapshot. Every age includes the time since the snapshot was taken.
"""

import math
from collections.abc import Mapping
from typing import Any

from appliance.cluster.addresses import parse_address
from appliance.cluster.adoption.values import Adoption
from appliance.cluster.lsn import format_lsn
from appliance.cluster.records import HistoryEntry, Operation
from appliance.cluster.redaction import hidden_message, hidden_parameter
from appliance.cluster.values import FailedBootstrap, Member, NodeRole, Rest, Scalar
from appliance.frozen import frozen, replace
from appliance.ha.admission.restart import usable_hint
from appliance.ha.election.fitness import faults
from appliance.ha.model.activity import Activity
from appliance.ha.model.lag import replay_left_s
from appliance.ha.model.observation import Drift, Pending, WatchdogSeen
from appliance.ha.model.reports import CertificateSeen, Copying, ReportSeen, RoutersSeen, lacks_config
from appliance.status import commits, durability
from appliance.status.current import CurrentStatus
from appliance.status.fault_tolerance import can_lose, summary
from appliance.status.feature_views import (
    UNUSED,
    BackupView,
    CitusView,
    DeclaredView,
    IntegrityView,
    LinkView,
    LogicalSlotView,
    LostView,
    PeerLostView,
    PooledSessionsView,
    SiteView,
    SlotView,
    StandbyView,
    UpgradeView,
    ZoneView,
)
from appliance.status.features import FeatureCalls
from appliance.status.findings import Verdict, findings, server_certificate_notices
from appliance.status.snapshot import Finding, NodeSnapshot, ReplicaSeen
from appliance.status.verdicts import ApplicationVerdict, Verdicts, judge

UNKNOWN = "unknown"


@frozen
class LeaseView:
    status: str
    """none, held, contested, released or expired"""
    left_s: float | None
    """set only on the node that holds the lease"""


@frozen
class SyncView:
    """The newest synchronous set: a commit waits for `k` of `members`."""

    mode: str
    k: int
    members: tuple[str, ...]
    settled: bool
    """only this set counts (R8); until then a primary election may also have to satisfy the previous set"""
    failsafe: bool = False
    """the primary continues without a quorum while all these members confirm it (R16)"""
    verified: bool = False
    """the running primary reports that its commits wait for this set"""
    exceptions: tuple[str, ...] = ()
    """roles, databases and subscriptions whose synchronous_commit does not wait for a standby's disk"""
    commit_wait: bool = False
    """the running primary reports that a cancel or a termination does not end this wait"""


@frozen
class MemberReplica:
    connected: bool | None
    """as seen from this node; None if unknown"""
    address: str
    role: str | None
    """voter, learner or joining; None if the member is not a Raft peer"""


@frozen
class MemberView:
    name: str
    role: str
    """primary, standby_leader, standby, sync_standby, quorum_standby or witness; from the cluster state"""
    state: str
    """running, streaming, starting, stopped …; unknown if the last report is older than `failure_timeout`"""
    host: str
    port: int | None
    api_url: str
    timeline: int | None
    lsn: str | None
    lag_bytes: int | None
    """from the received or replayed position, whichever is later, to the primary's; null: unknown"""
    replay_lag_bytes: int | None
    lag_s: float | None
    """the age of the oldest WAL that it has not received; null: unknown"""
    replay_lag_s: float | None
    """the age of the oldest WAL that it has not replayed, which is how old its reads are; null: unknown"""
    replay_left_s: float | None
    """how long it needs to replay the WAL that it has; null: unknown, or replay stands still"""
    replay_blocker: str
    """the session or the pause that replay waits for"""
    activity: Activity | None
    """a checkpoint, shutdown, recovery or replay in progress"""
    reported_age_s: float | None
    tags: Mapping[str, Scalar]
    doing: str
    progress: str
    copying: Copying | None
    pending_restart: Mapping[str, Pending]
    """parameters that need a restart, with their current and pending values"""
    config_loaded: bool | None
    """whether PostgreSQL has loaded the current configuration, so that `pending_restart` is complete; null: unknown"""
    rebuilding: bool
    maintenance: Rest | None
    """set while the member is in maintenance"""
    may_stop: bool
    """it is not the primary, and commits would continue without it"""
    version: str
    certificate: CertificateSeen | None
    """null without TLS, or without a report"""
    watchdog: WatchdogSeen | None
    """null if no watchdog is configured, or without a report"""
    raft: MemberReplica
    kind: str
    """data, witness or learner, from its node.yml"""
    server_version: int | None
    """of the running PostgreSQL, for example 150018"""
    upstream: str | None
    """the member that it streams from"""
    drift: tuple[Drift, ...]
    """local settings and files that differ from the cluster configuration"""
    addresses: tuple[str, ...]
    """the virtual IPs that its host holds"""
    passwords_at: str
    """when its passwords were rotated; empty if never or unknown"""
    fit: bool | None
    """whether the fitness checks found that it can serve all of the data; null: unknown"""
    faults: tuple[str, ...]
    """why it cannot; shown during maintenance too"""


@frozen
class RaftSummary:
    role: str
    leader: str | None
    term: int
    index: int
    log_entries: int
    log_bytes: int
    members: Mapping[str, ReplicaSeen]
    """all Raft peers, including those that have not announced themselves or were just removed"""
    peers: Mapping[str, bool]
    refusals: Mapping[str, str]
    away: Mapping[str, str]
    """why there is no connection to a peer"""


@frozen
class Applied:
    index: int
    age_s: float | None
    """time since a quorum last confirmed this node's state; None if it never did"""


@frozen
class ClusterView:
    name: str
    node: str
    """the responding node"""
    version: str
    verdict: Verdict
    """the worse of `cluster_health` and `application_health`; `unknown` does not count"""
    cluster_health: Verdict
    """from the problems without `application`"""
    application_health: ApplicationVerdict
    """from the problems with `application`; unknown if there are none and they could not be seen"""
    application_unknown: str
    """why `application_health` is unknown; otherwise empty"""
    headline: str
    """both in words, such as `application blocked; cluster healthy`; one word if both are healthy or stale"""
    summary: str
    """the health status, `can_lose` and commit durability in one line"""
    can_lose: int
    """how many arbitrary nodes may fail at once while writes continue without an operator"""
    problems: tuple[Finding, ...]
    """the most severe first"""
    system_identifier: str
    primary: str | None
    epoch: int
    """of the last elected primary; 0 before the first election"""
    timeline: int
    lease: LeaseView
    sync: SyncView
    members: tuple[MemberView, ...]
    slots: tuple[SlotView, ...]
    """excludes the standbys' copies of the primary's slots"""
    logical_slots: tuple[LogicalSlotView, ...]
    raft: RaftSummary
    config_version: int
    format: int
    """the state format; only versions that support it can take part"""
    operation: Operation | None
    """the operation in progress"""
    progressing: bool
    """a member or a linked cluster advances in work such as a checkpoint, a recovery or a copy"""
    last_change: HistoryEntry | None
    pause: Rest | None
    """set while automatic failover and restarts are paused"""
    failed_bootstrap: FailedBootstrap | None
    """the last failed bootstrap, until another one starts"""
    applied: Applied
    snapshot_age_s: float
    """time since the last iteration of this node's control loop"""
    quorum: bool
    """this node was in contact with a quorum within two seconds"""
    waiting_for: str
    doing: str
    """this node's current activity, as text"""
    coordinating: str
    """this node's activity as Raft leader; empty on other nodes"""
    rule: str
    backup: BackupView | None
    """null if backups are not enabled"""
    upgrade: UpgradeView | None
    """the major upgrade that is in progress or unfinished"""
    adoption: Adoption | None
    """set from `adopt release` until `adopt finish`"""
    notices: tuple[Finding, ...]
    """findings with the severity `advice`, which do not affect `verdict`"""
    accepted_findings: dict[str, str]
    """the operator's reasons for findings of `doctor`, by CODE or CODE@MEMBER"""
    zones: tuple[ZoneView, ...]
    lost: tuple[LostView, ...]
    """the data directories that are kept after a zone failover, or after another site has taken over"""
    peer_lost: tuple[PeerLostView, ...]
    """those that the other site keeps"""
    lost_unknown: tuple[str, ...]
    """why these two lists may be incomplete: the members or the site that could not be asked"""
    standby: StandbyView | None
    """set on a standby cluster, from the start of a demotion to the end of a promotion"""
    links: tuple[LinkView, ...]
    site: SiteView | None
    """set while the cluster is linked to another site"""
    citus: CitusView | None
    """set in a Citus group"""
    integrity: IntegrityView | None
    """null before the first `verify`"""
    declared: DeclaredView | None
    """set if the configuration declares roles or databases"""
    routers: RoutersSeen | None
    """set if a router token exists"""
    pooled_sessions: PooledSessionsView | None
    failed_views: dict[str, str]
    """the error by feature, if this node could not fill in its fields; they then look unused"""


def cluster_view(
    snapshot: NodeSnapshot, now_s: float, *, secrets: bool = False, features: FeatureCalls | None = None
) -> ClusterView:
    status, state = CurrentStatus.at(snapshot, now_s), snapshot.state
    features = features or FeatureCalls()
    views: dict[str, Any] = {**UNUSED, **features.views(status)}
    advice = (*server_certificate_notices(status), *features.collect("notices", status))
    advice = tuple(replace(each, hint=usable_hint(state, status.heard(), each.hint)) for each in advice)
    appointment, found = state.appointment, findings(status, features)  # last, to include the failures above
    judged = judge(status, found)
    spare = can_lose(status) if judged.cluster in {"healthy", "degraded"} else 0
    has_application_problem = judged.application in {"degraded", "critical"}
    members = members_view(snapshot, now_s, secrets=secrets)
    views["citus"] = views["citus"] and _with_own_group(views["citus"], found, judged, members)
    return ClusterView(
        **views,
        failed_views=features.failed_views(),
        name=snapshot.cluster,
        node=snapshot.node,
        version=snapshot.version,
        verdict=judged.overall,
        cluster_health=judged.cluster,
        application_health=judged.application,
        application_unknown=judged.why_unknown,
        headline=judged.headline,
        summary=summary(status, judged.headline if has_application_problem else judged.cluster, spare),
        can_lose=spare,
        problems=found,
        notices=advice,
        accepted_findings=dict(status.policy.accepted_findings),
        progressing=bool(snapshot.progress.progressing(now_s)),
        system_identifier=state.system_identifier,
        primary=state.primary,
        epoch=appointment.epoch if appointment is not None else 0,
        timeline=appointment.timeline if appointment is not None else 0,
        lease=LeaseView(state.lease.value, rounded(status.lease_left_s)),
        sync=_sync(status),
        members=members,
        adoption=state.adoption,
        raft=_raft(snapshot),
        config_version=state.config.version,
        format=state.format,
        operation=state.running_operation(),
        last_change=state.history[-1] if state.history else None,
        pause=state.pause,
        failed_bootstrap=state.failed_bootstrap,
        applied=Applied(snapshot.raft.index, rounded(status.contact_s)),
        snapshot_age_s=round(status.age_s, 3),
        quorum=status.in_contact(),
        waiting_for=snapshot.waiting_for,
        doing=hidden_message(snapshot.doing),
        coordinating=snapshot.coordinating,
        rule=snapshot.rule,
    )


def _with_own_group(
    citus: CitusView, found: tuple[Finding, ...], judged: Verdicts, members: tuple[MemberView, ...]
) -> CitusView:
    by_name, own = {m.name: m for m in members}, next(each for each in citus.groups if each.group == citus.group)
    described = tuple(replace(m, role=by_name[m.name].role, state=by_name[m.name].state) for m in own.members)
    problem = next((finding.message for finding in found if not finding.application), "")
    own = replace(own, health=judged.cluster, problem=problem, members=described, application_health=judged.application)
    if worst := next((finding for finding in found if finding.application), None):
        own = replace(own, application_code=worst.code, application_problem=worst.message)
    return replace(citus, groups=tuple(own if each.group == own.group else each for each in citus.groups))


def members_view(snapshot: NodeSnapshot, now_s: float, *, secrets: bool = False) -> tuple[MemberView, ...]:
    status = CurrentStatus.at(snapshot, now_s)
    members = (_member(status, snapshot.state.members[name]) for name in sorted(snapshot.state.members))
    return tuple(members if secrets else map(_without_secrets, members))


def _without_secrets(member: MemberView) -> MemberView:
    if not (member.drift or member.pending_restart):
        return member
    drift = tuple(replace(line, value=hidden_parameter(line.name, line.value)) for line in member.drift)
    return replace(member, drift=drift, pending_restart=hidden_pending(member.pending_restart))


def hidden_pending(pending: Mapping[str, Pending]) -> Mapping[str, Pending]:
    return {
        name: Pending(hidden_parameter(name, values.old_value), hidden_parameter(name, values.new_value))
        for name, values in pending.items()
    }


def rounded(seconds: float | None) -> float | None:
    return None if seconds is None else round(seconds, 3)


def _sync(status: CurrentStatus) -> SyncView:
    wanted = status.state.sync_now.wanted
    found = durability.reported(status)
    return SyncView(
        mode=status.policy.synchronous_mode,
        k=wanted.k,
        members=tuple(sorted(wanted.members)),
        settled=status.state.settled,
        failsafe=wanted.failsafe,
        verified=durability.verified(status),
        exceptions=found.exceptions if found is not None and wanted.k else (),
        commit_wait=durability.has_commit_wait(status),
    )


def _raft(snapshot: NodeSnapshot) -> RaftSummary:
    seen = snapshot.raft
    return RaftSummary(
        role=seen.role,
        leader=seen.leader,
        term=seen.term,
        index=seen.index,
        log_entries=seen.log_entries,
        log_bytes=seen.log_bytes,
        members=seen.members,
        peers=seen.peers,
        refusals=seen.refusals,
        away=seen.away,
    )


def _member(status: CurrentStatus, member: Member) -> MemberView:
    seen = status.report(member.name)
    primary = status.state.primary == member.name
    heard = seen if seen is not None and seen.age_s <= status.policy.ttl_s else None
    silent = seen is None or seen.age_s > status.policy.failure_timeout_s
    report = None if seen is None else seen.report
    host, port = parse_address(member.postgres) or (member.postgres, None)
    lsn = status.flushed_lsn(report) if report is not None else 0
    health = heard.report.health if heard is not None else None
    lag = status.lag(member.name)
    left_s = replay_left_s(report) if report is not None and report.lag is not None and not silent else math.inf
    return MemberView(
        name=member.name,
        role=_role(status, member),
        state=member_state(None if silent else seen, leader=primary),
        host=host,
        port=port,
        api_url=member.api_url,
        timeline=(report.timeline or None) if report is not None else None,
        lsn=format_lsn(lsn) if lsn else None,
        lag_bytes=None if primary else status.lag_bytes(lsn),
        replay_lag_bytes=None if primary or report is None else status.lag_bytes(report.replayed_lsn),
        lag_s=lag.receive_s if lag is not None else None,
        replay_lag_s=lag.replay_s if lag is not None else None,
        replay_left_s=None if math.isinf(left_s) else round(left_s, 1),
        replay_blocker=lag.blocker if lag is not None else "",
        activity=None if silent or report is None else report.activity,
        reported_age_s=rounded(seen.age_s) if seen is not None else None,
        tags=member.tags,
        doing=hidden_message(report.doing) if report is not None else "",
        progress=report.progress if report is not None else "",
        copying=report.copying if report is not None else None,
        pending_restart=report.pending if report is not None else {},
        config_loaded=None
        if silent or not report or report.in_recovery is None
        else not lacks_config(status.state, report),
        rebuilding=member.rebuilding,
        maintenance=member.maintenance,
        may_stop=_may_stop(status, member.name),
        version=report.version if report is not None else "",
        certificate=report.certificate if report is not None else None,
        watchdog=report.watchdog if report is not None else None,
        raft=_replica(status, member),
        kind=member.role.value,
        server_version=(report.server_version or None) if report is not None else None,
        upstream=(heard.report.upstream or None) if heard is not None else None,
        drift=report.drift if report is not None else (),
        addresses=heard.report.addresses if heard is not None else (),
        passwords_at=report.passwords_at if report is not None else "",
        fit=not health.faults if health is not None and (health.checked or health.faults) else None,
        faults=tuple(hidden_message(fault.message) for fault in faults(heard)),
    )


def _may_stop(status: CurrentStatus, name: str) -> bool:
    """Return False for the primary, a standby that every commit needs, and the running operation's source."""
    if (operation := status.state.running_operation()) is not None and operation.source == name:
        return False
    wanted, appointment = status.state.sync_now.wanted, status.state.appointment
    needed = name in wanted.members and len(wanted.members) <= wanted.k
    connected = commits.connected(status)
    has_no_substitute = name in connected and len(connected) <= wanted.k
    return appointment is None or (appointment.node != name and not needed and not has_no_substitute)


def _role(status: CurrentStatus, member: Member) -> str:
    if member.role is NodeRole.WITNESS:
        return "witness"
    state = status.state
    if member.name == (state.adoption.primary if state.adoption and not state.initialised else state.primary):
        return "primary"
    if member.name == state.standby_leader:
        return "standby_leader"
    return status.synchronous_role(member.name) or "standby"


def _replica(status: CurrentStatus, member: Member) -> MemberReplica:
    raft = status.snapshot.raft
    known = raft.members.get(member.name)
    connected = True if member.name == status.me else raft.peers.get(member.name)
    return MemberReplica(connected, known.address if known else member.raft, known.role if known else None)


def member_state(heard: ReportSeen | None, *, leader: bool) -> str:
    """Return `streaming` for a streaming standby, `unknown` without a recent report, else PostgreSQL's state."""
    if heard is None:
        return UNKNOWN
    if heard.report.restoring:
        return "in archive recovery"
    streams = not leader and heard.report.running and heard.report.streaming
    return "streaming" if streams else heard.report.status
