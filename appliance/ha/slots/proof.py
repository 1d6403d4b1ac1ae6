"""Which catalog rows the copies need, and the proof on PostgreSQL 14 and 15 that vacuum has kept them (R21).

Later versions invalidate a copy that has lost them. These versions fail only when the copy is decoded.
"""

from collections.abc import Mapping

from appliance.cluster.names import slot_name
from appliance.cluster.state import ClusterState
from appliance.ha.model.linked.links import FEEDBACK_SLOT, SiteSlots
from appliance.ha.model.logical_slots import CopySeen, Readiness
from appliance.ha.model.predicates import primary_report
from appliance.ha.model.reports import ReportSeen

_XIDS = 1 << 32


def reaches(xid: int, other: int) -> bool:
    """Compare two transaction IDs, which wrap around: return whether `xid` is not older."""
    return (xid - other) % _XIDS < _XIDS // 2


def last_with_copies(
    state: ClusterState, before: Mapping[str, ReportSeen], reports: Mapping[str, ReportSeen]
) -> dict[str, ReportSeen]:
    """Return each member's last report of its copies.

    A stopped PostgreSQL has none, and a new Raft leader has no report of an offline member.
    """
    known = {**before, **{name: seen for name, seen in reports.items() if seen.report.logical}}
    return {name: seen for name, seen in known.items() if name in state.members and state.logical_slots.kept}


def oldest_needed(reports: Mapping[str, ReportSeen], next_xid: int) -> int:
    """Return the oldest catalog_xmin of any reported copy, at most `next_xid`. Both have 64 bits."""
    copies = (copy for seen in reports.values() if seen.report.logical for copy in seen.report.logical.copies)
    ages = ((next_xid - c.catalog_xmin) % _XIDS for c in copies if c.catalog_xmin and reaches(next_xid, c.catalog_xmin))
    return next_xid - max(ages, default=0)


def is_pinned(state: ClusterState, reports: Mapping[str, ReportSeen], me: str, upstream: str, xmin: int) -> bool | None:
    """Return whether every physical slot between this standby and the primary protects `xmin`; None if unknown."""
    member = me
    for _ in state.members:
        seen = reports.get(upstream or state.leader or "")
        if seen is None or seen.report.logical is None:
            return None
        pins = {pin.slot: pin.catalog_xmin for pin in seen.report.logical.pins}
        if slot_name(member) not in pins or not reaches(xmin, pins[slot_name(member)]):
            return False
        if seen.report is primary_report(state, reports):
            return True
        member, upstream = seen.report.node, seen.report.upstream
    return None


def is_pinned_at_site(site: SiteSlots | None, xmin: int) -> bool | None:
    """Return whether the other site's primary protects `xmin` for this site; None if unknown."""
    if site is None or site.report is None:
        return None
    return any(pin.slot == FEEDBACK_SLOT and reaches(xmin, pin.catalog_xmin) for pin in site.report.pins)


def horizon(there: CopySeen | None, next_xid: int) -> int:
    """Return a transaction ID from which the primary has kept all catalog rows until now."""
    return there.catalog_xmin if there is not None and there.readiness is Readiness.READY else next_xid % _XIDS
