"""What the members know about the linked site's WAL and its primary, for the decisions of this site (R25)."""

from collections.abc import Mapping

from appliance.cluster import data_loss
from appliance.cluster.state import ClusterState
from appliance.cluster.values import Position
from appliance.ha.model.linked.links import Linked
from appliance.ha.model.reports import FRESH_S, ReportSeen
from appliance.ha.model.timeline_position import Standing, standing


def standby_position(state: ClusterState, linked: Linked) -> Position | None:
    """Return the end of the standby site's WAL, unless this site's history has already left it behind."""
    known = linked.site.known
    if known is None or state.site is None or state.last_primary is None or known.timeline > state.highest_timeline:
        return None
    return None if standing(state, known.timeline, known.lsn) is Standing.DIVERGED else known


def has_more(state: ClusterState, linked: Linked, member: str, position: Position | None) -> str:
    """Describe the WAL that the standby site has and this member lacks, or return an empty string."""
    theirs = standby_position(state, linked)
    if state.site is None or theirs is None or position is None or theirs <= position:
        return ""
    lacks, peer = data_loss.lacking(state.timelines, theirs, position), state.site.peer
    return (
        f"site {peer} has {'' if lacks is None else f'{lacks} bytes '}more WAL than {member}, up to"
        f" {data_loss.shown(theirs)}; to keep it, run `appliance site promote --allow-data-loss` in {peer}"
    )


def reached_primary(reports: Mapping[str, ReportSeen]) -> str:
    """Name a member that reaches a primary in the other site, or return an empty string."""
    for name, seen in sorted(reports.items()):
        source, site = seen.report.source, seen.report.site
        followed = source.address if source is not None and source.writable else ""
        if seen.age_s <= FRESH_S and (address := followed or (site.peer_primary if site is not None else "")):
            return f"{name} reaches its primary at {address}"
    return ""


def still_runs(reports: Mapping[str, ReportSeen]) -> str:
    """Return any member's evidence against the statement that the other site is stopped, or an empty string."""
    fresh = (seen.report for _, seen in sorted(reports.items()) if seen.age_s <= FRESH_S)
    answered = (f"it answers {report.node}" for report in fresh if report.site is not None and report.site.link_up)
    return reached_primary(reports) or next(answered, "")
