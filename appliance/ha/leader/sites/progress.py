"""Summarize the members' reports for the other site, and compare the two sites' positions."""

from collections.abc import Mapping

from appliance.cluster import data_loss
from appliance.cluster.config import stored_policy
from appliance.cluster.sites.roles import follows
from appliance.cluster.state import ClusterState
from appliance.cluster.values import Position
from appliance.frozen import replace
from appliance.ha.election.eligibility import leader_candidates
from appliance.ha.election.fitness import faults
from appliance.ha.model.lag import describe_replay, replays_slowly
from appliance.ha.model.linked.links import Progress
from appliance.ha.model.predicates import primary_report
from appliance.ha.model.reports import Report, ReportSeen, only_fresh


def progress_of(state: ClusterState, reports: Mapping[str, ReportSeen]) -> Progress:
    fresh = only_fresh(reports)
    progress = _of_leader(state, fresh)
    if state.site is not None and state.site.gave_up and state.standby is not None and not state.standby.adopted:
        return replace(progress, position=None)  # it may be that of this site's own last primary
    if stored_policy(state.config).backup.enabled:
        primary, catalog = primary_report(state, fresh) if state.primary else None, state.backups.catalog
        progress = replace(
            progress,
            stanza=state.backups.stanza,
            archived=primary.archived if primary else None,
            windows=catalog.windows[-5:] if catalog else (),
        )
    fewest = min((faults(fresh[name]) for name in leader_candidates(state, fresh)), key=len, default=())
    return replace(progress, received=_received(state, fresh), fault=fewest[0].message if fewest else "")


def _received(state: ClusterState, fresh: Mapping[str, ReportSeen]) -> Position | None:
    """Return the highest position on the cluster's timeline. Any member counts, also while the site has no leader."""
    timeline = state.appointment.timeline if state.appointment is not None else None
    usable = (seen.report for seen in fresh.values() if not seen.report.wants_rebuild)
    return max((Position(r.timeline, r.lsn) for r in usable if r.lsn and r.timeline == timeline), default=None)


def _of_leader(state: ClusterState, fresh: Mapping[str, ReportSeen]) -> Progress:
    leader = primary_report(state, fresh)
    seen = fresh.get(state.leader or "")
    if leader is None and state.leader and (seen is None or (seen.report.running and seen.report.in_recovery is None)):
        role = "primary" if state.primary else "standby leader"
        return Progress(
            state.last_known, objection=f"has no current report of its {role} {state.leader}", outdated=True
        )
    if leader is None or leader.wants_rebuild:
        missing = "has no standby leader with usable data" if state.last_primary is None else "has no primary"
        return Progress(state.last_known, objection=missing if state.initialised else "is not bootstrapped")
    oldest_lsn = min((seen.report.redo_lsn for seen in fresh.values() if seen.report.redo_lsn), default=0)
    if state.last_primary is not None:
        objection = "does not accept writes yet" if leader.gate or state.primary is None else ""
        if not objection and leader.durability is not None and leader.durability.blocked:
            objection = "has a primary whose commits are blocked"
        return Progress(Position(leader.timeline, leader.lsn), oldest_lsn, objection, None, leader.passwords_at)
    confirms = leader.site.confirms if leader.site is not None and follows(state) and state.pause is None else None
    return Progress(
        Position(leader.timeline, leader.replayed_lsn),
        oldest_lsn,
        _unfit(state, fresh, leader),
        confirms,
        replay_bytes_per_s=leader.lag.replay.bytes_per_s if leader.lag is not None else 0,
        slow_replay=describe_replay(leader) if replays_slowly(leader) else "",
    )


def _unfit(state: ClusterState, fresh: Mapping[str, ReportSeen], leader: Report) -> str:
    if not leader.streaming or state.standby is None or not state.standby.adopted:
        return "is not receiving WAL"
    if state.pause is not None:
        return "is paused"
    return "" if leader_candidates(state, fresh) else "has no member that may become primary"


def best_position(state: ClusterState, reports: Mapping[str, ReportSeen]) -> Position | None:
    """Return the highest position of a member that may become primary and is on the cluster's timeline."""
    appointment = state.appointment
    found = (reports[name].report for name in leader_candidates(state, reports))
    return max(
        (Position(r.timeline, r.lsn) for r in found if appointment and r.timeline == appointment.timeline), default=None
    )


def lacking_bytes(state: ClusterState, known: Position | None, own: Position | None) -> int | None:
    """Return the WAL up to `known` that a site at `own` lacks; None if that is unknown."""
    return None if known is None or own is None else data_loss.lacking(state.timelines, known, own)
