"""How much of the cluster's history is known to be in the operator's WAL archive (R18)."""

from collections.abc import Iterable

from appliance.cluster.timelines import descent, parted_at
from appliance.cluster.values import Timeline
from appliance.frozen import frozen

ARCHIVE_SLOT = "archive_appliance"
"""Keeps unarchived WAL on every possible primary. No member's slot can have this name."""


@frozen
class Archived:
    """A statement about the history of `timeline`, first made by the primary of that timeline."""

    timeline: int
    lsn: int
    """every segment that ends at or before it is archived"""
    history: int = 0
    """the history files up to this timeline are archived; 0: unknown"""


def combined(timelines: tuple[Timeline, ...], timeline: int, statements: Iterable[Archived]) -> Archived | None:
    """Return the most that the statements prove about the history of `timeline`; None if they prove nothing."""
    valid = [found for each in statements if (found := _carried_over(timelines, timeline, each)) is not None]
    if not valid:
        return None
    return Archived(timeline, max(each.lsn for each in valid), max(each.history for each in valid))


def _carried_over(timelines: tuple[Timeline, ...], timeline: int, statement: Archived) -> Archived | None:
    """Cut a former primary's statement off at the switch point. Later WAL is not part of this history."""
    if statement.timeline == timeline:
        return statement
    switch_lsn = parted_at(descent(timelines, timeline, statement.timeline))
    return None if switch_lsn is None else Archived(timeline, min(statement.lsn, switch_lsn), statement.history)
