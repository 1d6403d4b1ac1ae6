"""Build the text that the status page and `appliance top` display, so that they only have to draw it.

A pure function of the status snapshot. The wording may change; programs should use `/api/v1/cluster`.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence

from appliance.api.page.members import MemberShown, StandbyShown, members_shown, standby_shown
from appliance.api.page.panels import ActivityPanel, BackupsShown, CitusShown
from appliance.api.page.sites import SitesShown, sites_shown
from appliance.api.page.zones import ZonesShown, zones_shown
from appliance.cluster.dsn import CLIENT_PATIENCE, dsn
from appliance.cluster.json_values import to_json
from appliance.cluster.records import PAGE_CHECKS, Change, Event, Operation, OperationKind, Phase
from appliance.cluster.redaction import hidden_event
from appliance.cluster.values import Rest
from appliance.frozen import frozen
from appliance.ha.model.reports import Report
from appliance.status.cluster import Applied, ClusterView, cluster_view
from appliance.status.current import CurrentStatus
from appliance.status.explain import seconds_between
from appliance.status.fault_tolerance import votes
from appliance.status.features import FeatureCalls
from appliance.status.findings import Verdict
from appliance.status.history import ChangeView, history_view
from appliance.status.snapshot import SAMPLES_KEPT, Finding, NodeSnapshot, Sample
from appliance.words import size, span, utc_datetime

EVENTS_SHOWN = 30
LEADERSHIP_S = 30 * 86400
_MOVING = (Phase.REQUESTED, Phase.STOPPING, Phase.ELECTING, Phase.PROMOTING)
_RESTORING = {Phase.RUNNING: "restoring", Phase.STOPPING: "stopping", Phase.ELECTING: "promoting"}


@frozen
class LeaseShown:
    left_s: float
    """exact on the primary; elsewhere estimated from its last report"""
    ttl_s: float


@frozen
class Progress:
    title: str
    steps: tuple[str, ...]
    """the phases, or the members in order"""
    done: float
    """the number of completed steps"""
    detail: str


@frozen
class Tenure:
    """One member's period as primary. It lasts until the next period starts."""

    primary: str
    at: str
    change: Change
    title: str
    reason: str
    stopped_s: float | None
    """from the old primary's last writable report until this one accepted writes, by two hosts' clocks"""


@frozen
class Trend:
    title: str
    now: str
    peak: str
    values: tuple[float | None, ...]
    """the last 15 minutes, newest last; null if unknown"""


@frozen
class Overview:
    name: str
    cluster_id: str
    node: str
    unix_s: float
    quorum: bool
    applied: Applied
    verdict: Verdict
    summary: str
    subjects: str
    """the health of the application and of the cluster, unless `summary` already says it"""
    notice: str
    """a note on stale data, a pause, maintenance, or what a primary election is waiting for; usually empty"""
    paused: bool
    problems: tuple[Finding, ...]
    primary: str | None
    lease: LeaseShown
    members: tuple[MemberShown, ...]
    raft: str
    connections: Mapping[str, str]
    operations: tuple[Progress, ...]
    leadership: tuple[Tenure, ...]
    """the last 30 days, oldest first"""
    trends: tuple[Trend, ...]
    events: tuple[Event, ...]
    """newest first"""
    backups: BackupsShown | None
    """null if backups are not enabled"""
    slots: tuple[Sequence[str], ...]
    """the table of logical slots with its header; empty without any"""
    zones: ZonesShown | None
    """null if there are no zones and no kept directories"""
    standby: StandbyShown | None
    """null without a standby leader; with one, there is no primary and no lease"""
    sites: SitesShown | None
    """null unless the cluster is linked to another site"""
    citus: CitusShown | None
    """null unless the cluster is a Citus group"""
    routers: str
    """a summary; empty without routers"""
    activity: ActivityPanel | None
    """null if sampling is off"""


def overview(snapshot: NodeSnapshot, now_s: float, features: FeatureCalls | None = None) -> Overview:
    features = features or FeatureCalls()
    known = list(features.failures(snapshot.node))
    shown = _overview(snapshot, now_s, features)
    # The health status is derived before the panels, so a panel that starts or stops failing outdates it.
    return shown if list(features.failures(snapshot.node)) == known else _overview(snapshot, now_s, features)


def _overview(snapshot: NodeSnapshot, now_s: float, features: FeatureCalls) -> Overview:
    status, state = CurrentStatus.at(snapshot, now_s), snapshot.state
    view = cluster_view(snapshot, now_s, features=features)
    unix_s, standby = snapshot.wall_time + status.age_s, standby_shown(view)
    is_electing = state.election is not None and view.verdict != "stale" and view.pause is None
    return Overview(
        name=view.name,
        cluster_id=snapshot.raft.cluster_id,
        node=view.node,
        unix_s=round(unix_s, 1),
        quorum=view.quorum,
        applied=view.applied,
        verdict=view.verdict,
        summary=view.summary,
        subjects=_subjects(view),
        notice=snapshot.leader_says if is_electing else _notice(view),
        paused=view.pause is not None,
        problems=view.problems,
        primary=view.primary,
        lease=_lease(status),
        members=members_shown(status, view.members, standby),
        raft=" · ".join(_raft(status, now_s)),
        connections=_connections(view),
        operations=tuple(_progress(status, o, features) for o in state.operations if not o.phase.ended),
        leadership=_leadership(history_view(status), _moment(unix_s)),
        trends=_trends(snapshot.recent.samples),
        events=_events(state.events),
        backups=features.page("backups", view.backup) if view.backup else None,
        slots=(features.page("slots", to_json(view.logical_slots)) or ()) if view.logical_slots else (),
        zones=zones_shown(view),
        standby=standby,
        sites=sites_shown(view),
        citus=features.page("citus", view.citus, view.verdict != "stale") if view.citus else None,
        routers="".join(features.page("routers", {"routers": to_json(view.routers)}) or ()) if view.routers else "",
        activity=features.page("activity", status) if status.policy.activity.enabled else None,
    )


def _events(events: Sequence[Event]) -> tuple[Event, ...]:
    """A finding is recorded some time after it has begun, so the order of the log is not that of time."""
    by_time = sorted(events[-EVENTS_SHOWN:], key=lambda event: event.at)
    return tuple(map(hidden_event, reversed(by_time)))


def _moment(unix_s: float) -> str:
    return f"{utc_datetime(unix_s):%Y-%m-%d %H:%M:%SZ}"


def _subjects(view: ClusterView) -> str:
    if view.application_health == "unknown":
        return f"application unknown ({view.application_unknown}); cluster {view.cluster_health}"
    return view.headline if view.application_health == "healthy" and view.cluster_health != "healthy" else ""


def _notice(view: ClusterView) -> str:
    if view.verdict == "stale":
        when = "before the node started" if view.applied.age_s is None else f"{span(view.applied.age_s)} ago"
        return (
            f"{view.node} has no quorum. This is its last known state, from {when}; the cluster may have changed since."
        )
    notes = [] if view.pause is None else [f"Paused{_terms(view.pause)}"]
    notes += [f"{m.name} ({m.state}) is in maintenance{_terms(m.maintenance)}" for m in view.members if m.maintenance]
    return ". ".join(notes)


def _terms(rest: Rest) -> str:
    until = f" until {_moment(rest.until_unix_s)}" if rest.until_unix_s else ", without an end"
    reason = f": {rest.reason}" if rest.reason else ""
    return f" by {rest.requester}{until}{reason}"


def _lease(status: CurrentStatus) -> LeaseShown:
    ttl_s, seen = status.policy.ttl_s, status.report(status.state.primary or "")
    if status.state.primary == status.me:
        left_s = status.lease_left_s or 0.0
    else:
        left_s = ttl_s - seen.age_s if seen is not None and seen.report.renew_epoch is not None else 0.0
    return LeaseShown(round(max(0.0, left_s), 1), ttl_s)


def _raft(status: CurrentStatus, now_s: float) -> Iterator[str]:
    raft, recent = status.snapshot.raft, status.snapshot.recent
    yield f"leader {raft.leader}" if raft.leader else "no leader"
    yield "{} of {} votes".format(*votes(status))
    yield f"term {raft.term}"
    yield f"index {raft.index}"
    yield f"fsync p99 {1000 * raft.fsync_p99_s:.1f} ms"
    if recent.term_since_s is not None:
        age = span(max(0.0, now_s - recent.term_since_s))
        yield f"last election {'' if recent.saw_election else 'at least '}{age} ago"


def _connections(view: ClusterView) -> Mapping[str, str]:
    """Return connection strings as `appliance dsn --api` does, without a role or password."""
    hosts = [(m.host, m.port) for m in sorted(view.members, key=lambda m: m.role != "primary") if m.port]
    wanted = {"Writes": "read-write", "Reads": "prefer-standby"} if hosts else {}
    if view.standby is not None and view.standby.leader is not None:
        wanted.pop("Writes", None)  # no member would accept that connection
    return {
        title: dsn(hosts, dbname="postgres", target_session_attrs=session, parameters=CLIENT_PATIENCE)
        for title, session in wanted.items()
    }


def _progress(status: CurrentStatus, operation: Operation, features: FeatureCalls) -> Progress:
    if operation.task is not None and operation.kind is not OperationKind.REINIT:
        return _task_progress(status, operation, operation.task.member or status.state.primary or "", features)
    if operation.kind in PAGE_CHECKS and (leader := status.heard().get(status.state.leader or "")):
        return Progress(
            f"{operation.kind}{_origin(operation)}", ("pages",), _copied(leader.report), leader.report.progress
        )
    target = f" {'to' if operation.kind.moves_primary else 'of'} {operation.target}" if operation.target else ""
    title = f"{operation.kind}{target}{_origin(operation)}"
    if operation.phase is Phase.SCHEDULED:
        return Progress(title, (Phase.SCHEDULED,), 0, f"starts at {_moment(operation.due_unix_s or 0.0)}")
    if operation.kind is OperationKind.UPGRADE and (parts := features.page("upgrade_progress", status, operation)):
        return Progress(title, *parts)
    if operation.kind.moves_primary and operation.phase in _MOVING:
        return Progress(title, _MOVING, _MOVING.index(operation.phase), operation.message)
    steps, done = tuple(step.member for step in operation.steps), sum(step.done for step in operation.steps)
    seen = status.report(operation.step.member) if operation.step is not None else None
    if seen is None:
        return Progress(title, steps, done, operation.message)
    return Progress(title, steps, done + _copied(seen.report), seen.report.progress or seen.report.doing)


def _task_progress(status: CurrentStatus, operation: Operation, member: str, features: FeatureCalls) -> Progress:
    """Show a backup, drill or restore. Its member reports the bytes and the estimate for the current phase."""
    title = f"{features.page('task_title', operation, member) or operation.kind}{_origin(operation)}"
    steps = tuple(_RESTORING.values()) if operation.kind is OperationKind.RESTORE else (member or "primary",)
    if operation.phase is not Phase.RUNNING and operation.phase in _RESTORING:
        return Progress(title, steps, tuple(_RESTORING).index(operation.phase), operation.message)
    seen = status.heard().get(member)
    if seen is None:
        return Progress(title, steps, 0, f"waiting for {member or 'a primary'}")
    return Progress(title, steps, _copied(seen.report), seen.report.progress)


def _origin(operation: Operation) -> str:
    """Return the requester and the reason. An automatic operation has no requester."""
    requester = f" by {operation.requester}" if operation.requester else ""
    return f"{requester}: {operation.reason}" if operation.reason else requester


def _copied(report: Report) -> float:
    copy = report.copying
    return round(min(0.99, copy.done_bytes / copy.total_bytes), 2) if copy is not None and copy.total_bytes else 0.0


def _leadership(history: Sequence[ChangeView], now: str) -> tuple[Tenure, ...]:
    """Return the primaries of the last 30 days, including the one at the start of that period."""
    older = sum((seconds_between(entry.at, now) or 0.0) > LEADERSHIP_S for entry in history)
    return tuple(map(_tenure, history[max(0, older - 1) :]))


def _tenure(entry: ChangeView) -> Tenure:
    stopped_s = seconds_between(entry.wrote_at, entry.opened_at)
    if stopped_s is not None and stopped_s < 0:
        stopped_s = None  # the clock offset exceeds the outage
    source = f"{entry.previous} → " if entry.previous not in {"", entry.primary} else ""
    cost = "" if stopped_s is None else f", writes stopped about {span(stopped_s)}"
    title = f"{entry.change} {source}{entry.primary}{cost}{_loss(entry)}"
    return Tenure(entry.primary, entry.at, entry.change, title, entry.reason, stopped_s)


def _loss(entry: ChangeView) -> str:
    if entry.lost is not None:
        return ", commits after the target given up" if entry.change is Change.RESTORE else ", data loss accepted"
    if entry.loss.extent == "known":
        return f", at least {entry.loss.bytes} bytes of WAL lost"
    return ", data loss unknown" if entry.loss.extent == "unknown" else ""


def _trends(samples: Sequence[Sample]) -> tuple[Trend, ...]:
    return (
        _trend("Lag", [s.lag_bytes for s in samples], size),
        _trend("WAL", [s.wal_bytes_per_s for s in samples], lambda rate: f"{size(rate)}/s"),
        _trend("Commits", [s.commits_per_s for s in samples], "{:g}/s".format),
        _trend("Connections", [s.connections for s in samples], str),
    )


def _trend(title: str, known: Sequence[float | None], format_value: Callable[[float], str]) -> Trend:
    values = (*[None] * (SAMPLES_KEPT - len(known)), *known)
    last, peak = values[-1], max((value for value in known if value is not None), default=None)
    return Trend(
        title, "-" if last is None else format_value(last), "-" if peak is None else format_value(peak), values
    )
