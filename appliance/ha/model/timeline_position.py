"""Locate a WAL position in the cluster's timeline history (R14)."""

from enum import StrEnum

from appliance.cluster.state import ClusterState
from appliance.cluster.timelines import descent, parted_at
from appliance.cluster.values import Timeline


class Standing(StrEnum):
    SAME = "same"
    """on the elected primary's timeline"""
    ANCESTOR = "ancestor"
    """on an older timeline and not past its switch point, so it can follow the primary"""
    DIVERGED = "diverged"
    """past the switch point, or on a timeline that is not in the history: needs a rewind or clone"""
    UNKNOWN = "unknown"
    """the elected primary's promotion is not recorded yet: wait"""


def standing(state: ClusterState, timeline: int, lsn: int) -> Standing:
    """Determine whether WAL that ends at `lsn` on `timeline` is a prefix of the elected primary's WAL."""
    appointment = state.appointment
    if appointment is None or not appointment.opened:
        return Standing.UNKNOWN
    if timeline == appointment.timeline:
        return Standing.SAME
    if (
        state.standby is not None
        and timeline > appointment.timeline
        and all(t.number != timeline for t in state.timelines)
    ):
        return Standing.UNKNOWN  # PostgreSQL follows a new timeline of the source before the log has it (R24)
    steps = descent(state.timelines, appointment.timeline, timeline)
    if not steps:
        return Standing.DIVERGED
    # If a primary died before it recorded its switch point, that point stays unknown, and only a rewind can find it.
    left = parted_at(steps)
    return Standing.ANCESTOR if left is not None and lsn <= left else Standing.DIVERGED


def switch_point(timelines: tuple[Timeline, ...], timeline: int, ancestor: int) -> Timeline | None:
    """Return the timeline in the history of `timeline` that forked off `ancestor`; None if that is not an ancestor."""
    steps = descent(timelines, timeline, ancestor)
    return steps[-1] if steps else None
