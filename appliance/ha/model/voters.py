"""Which members can vote in a primary election (R6).

The synchronous set, the dry runs and the fault tolerance in `status` all rely on this one answer.
"""

from appliance.cluster.values import Member, NodeRole
from appliance.ha.model.disk.slow_disk import can_pledge
from appliance.ha.model.reports import FRESH_S, ReportSeen


def can_vote(member: Member, seen: ReportSeen | None, fresh_s: float = FRESH_S) -> bool:
    """Return whether the member has data to vote with, and has voted or can write its pledge."""
    if seen is None or not keeps_data(member, seen, fresh_s):
        return False
    return seen.report.vote is not None or can_pledge(seen.report.storage)


def keeps_data(member: Member, seen: ReportSeen | None, fresh_s: float = FRESH_S) -> bool:
    """Return whether the member is known to be up, with data that it is not about to discard (R13)."""
    has_data = member.role is not NodeRole.WITNESS and member.incarnation and not member.rebuilding
    if not has_data or seen is None or seen.age_s > fresh_s:
        return False
    return bool(seen.report.incarnation) and not is_replaced(member, seen) and not seen.report.wants_rebuild


def is_replaced(member: Member, seen: ReportSeen) -> bool:
    """Return whether the member reports another data directory than its registered one. Its vote would not count."""
    return bool(member.incarnation and seen.report.incarnation) and seen.report.incarnation != member.incarnation
