"""The input and output of `plan`, and the helpers that several of its rules share."""

from collections.abc import Callable, Mapping

from appliance.cluster.commands import Command
from appliance.cluster.config import Policy
from appliance.cluster.defects import Defect
from appliance.cluster.state import ClusterState
from appliance.cluster.values import Position
from appliance.frozen import frozen
from appliance.ha.model.linked.links import UNLINKED, Linked
from appliance.ha.model.observation import StorageSeen
from appliance.ha.model.reports import FRESH_S, LeaderSeen, ReportSeen

VAIN_S = 5.0
"""An election that has no possible winner for longer than this is reported."""


@frozen
class Situation:
    state: ClusterState
    reports: Mapping[str, ReportSeen]
    leader: LeaderSeen
    policy: Policy
    wall_time: str = ""
    """RFC 3339; for display, and not read by any rule"""
    primary_heard_at: str = ""
    """as `wall_time`: when the elected primary last reported"""
    wall_s: float = 0.0
    """Unix time by the members' combined clocks; used only for times that an operator has scheduled"""
    wrote_at: str = ""
    """as `wall_time`: when a primary was last known to accept writes"""
    linked: Linked = UNLINKED
    commit_wait_epoch: int = 0
    """from the primary's last known report; for the history, and not read by any rule"""


@frozen
class Plan:
    because: str
    commands: tuple[Command, ...] = ()
    rule: str = ""
    no_winner: str = ""
    """why no member can win the open election; empty if one can, or if that was not evaluated"""
    defects: tuple[Defect, ...] = ()
    needs_silence_s: float = 0.0
    """if set, the commands are valid only while no renewal has been confirmed for this long (T13)"""


Rule = Callable[[Situation], Plan | None]


def fresh(situation: Situation, node: str) -> ReportSeen | None:
    seen = situation.reports.get(node)
    return seen if seen is not None and seen.age_s <= FRESH_S else None


def unheard_s(situation: Situation, member: str) -> float:
    """Count from this Raft leader's election at the earliest: the member may have reported to the previous one."""
    seen = situation.reports.get(member)
    return situation.leader.leading_s if seen is None else min(seen.age_s, situation.leader.leading_s)


def storage_of(situation: Situation, member: str) -> StorageSeen | None:
    return situation.reports[member].report.storage if member in situation.reports else None


def silence_s(leader: LeaderSeen) -> float:
    """Return the time since the lease was last renewed, as far as this Raft leader knows (R3).

    Without a renewal in this term, count from this leader's own election, or from the primary's if that was later.
    """
    if leader.confirmed_s is not None:
        return leader.confirmed_s
    return min(leader.leading_s, leader.epoch_s)


def in_vain(leader: LeaderSeen) -> str:
    """Describe for the history how long the failover was blocked, and why. The usual wait for votes is ignored."""
    if leader.vain_s <= VAIN_S:
        return ""
    return f"; no member could be elected for {leader.vain_s:.0f} s (last reason: {leader.vain_because})"


def reported_position(situation: Situation) -> Position | None:
    """Return the last position that the elected primary reported as a primary. Reports in other roles are ignored."""
    appointment = situation.state.appointment
    seen = situation.reports.get(appointment.node) if appointment is not None else None
    if (
        appointment is None
        or seen is None
        or seen.report.in_recovery is not False
        or seen.report.timeline != appointment.timeline
    ):
        return None
    return Position(seen.report.timeline, seen.report.lsn)
