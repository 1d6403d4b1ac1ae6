"""Apply the commands of a standby cluster (R24). The stored texts cannot change within a format.

The standby leader is recorded as an appointment without a lease. So the other members follow it like a primary, and no
rule lets it accept writes.
"""

from collections.abc import Iterator
from itertools import pairwise
from typing import assert_never

from appliance.cluster import operations
from appliance.cluster.records import Event, Operation, Phase, PhaseMark
from appliance.cluster.sites.roles import awaited_end, yields
from appliance.cluster.standby.commands import AdoptHistory, ElectAfterDrain, NameStandbyLeader, StandbyCommand
from appliance.cluster.standby.values import Source, StandbyCluster, StandbyStage
from appliance.cluster.state import TIMELINES_KEPT, ClusterState
from appliance.cluster.values import (
    ASYNCHRONOUS,
    UNENDED,
    Election,
    LeaseStatus,
    NodeRole,
    Position,
    SyncVersion,
    Timeline,
)
from appliance.frozen import replace

PROMOTION = "the standby cluster is promoted"
_STAGE_EVENTS = {
    StandbyStage.DEMOTING: ("cluster.demoting", "the cluster is being demoted to a standby cluster"),
    StandbyStage.FOLLOWING: ("cluster.following", "the cluster is a standby cluster"),
    StandbyStage.DRAINING: ("cluster.promoting", "the standby cluster is being promoted"),
}


def step(state: ClusterState, command: StandbyCommand) -> ClusterState | str:
    if state.standby is None or state.appointment is None:
        return "standby.none: the cluster is not a standby cluster"
    if command.epoch != state.epoch:
        return f"epoch.moved: epoch {command.epoch} is not the current epoch"
    match command:
        case NameStandbyLeader():
            return _name_leader(state, state.standby, command)
        case AdoptHistory():
            return _adopt(state, state.standby, command)
        case ElectAfterDrain():
            return _elect(state, state.standby, command)
        case _:
            assert_never(command)


def bootstrapped(state: ClusterState, source: Source) -> ClusterState:
    """Turn a cluster that has just got its first data directory into a standby cluster."""
    (first,) = state.timelines
    return replace(
        without_lease(state),
        standby=StandbyCluster(StandbyStage.FOLLOWING, source),
        timelines=(replace(first, epoch=0, node=""),),
    )


def without_lease(state: ClusterState) -> ClusterState:
    sync = (SyncVersion(state.sync_now.version + 1, state.epoch, ASYNCHRONOUS),)
    return replace(state, lease=LeaseStatus.NONE, lease_over="", election=None, sync=sync, last_known=None, reached={})


def configured(state: ClusterState, source: Source | None) -> ClusterState | str:
    """Start or cancel a demotion or a promotion, as the new configuration's `standby_cluster` requires."""
    standby = state.standby
    if not state.initialised or (standby is None and source is None):
        return state
    if standby is None:
        assert source is not None
        demoting = StandbyCluster(StandbyStage.DEMOTING, source, state.epoch)
        return _demotion_refused(state) or replace(state, standby=demoting)
    if source is not None:
        same = (source.addresses, source.restore_command) == (standby.source.addresses, standby.source.restore_command)
        stage = standby.stage if standby.stage is StandbyStage.DEMOTING else StandbyStage.FOLLOWING
        return replace(state, standby=replace(standby, stage=stage, source=source, adopted=standby.adopted and same))
    if standby.stage is StandbyStage.DEMOTING:
        return replace(state, standby=None)
    if standby.stage is not StandbyStage.FOLLOWING:
        return state
    return _promotion_refused(state) or replace(state, standby=replace(standby, stage=StandbyStage.DRAINING))


def _demotion_refused(state: ClusterState) -> str | None:
    if state.primary is None or not state.has_source:
        return "cluster.no_primary: a demotion needs a running primary, which stops cleanly"
    if state.upgrade is not None or state.adoption is not None:
        return "operation.running: finish the major upgrade or the adoption first"
    if rebuilding := sorted(member.name for member in state.members.values() if member.rebuilding):
        return f"member.rebuilding: {rebuilding[0]} is being rewound or reinitialized; wait for it"
    if state.logical_slots.kept:
        return f"standby.slots: a standby cluster keeps no logical slots; drop {min(state.logical_slots.kept)} first"
    return _busy(state)


def _promotion_refused(state: ClusterState) -> str | None:
    complete = any(m.incarnation and m.name not in state.reclone for m in state.members.values())
    return _busy(state) if complete else "candidate.no_data: no member has a complete copy of the source's data"


def _busy(state: ClusterState) -> str | None:
    if state.pause is not None:
        return "cluster.paused: the cluster is paused; run `appliance resume` first"
    return next((f"operation.running: {o.kind} {o.id} is in progress; wait for it" for o in state.under_way), None)


def has_stopped(state: ClusterState) -> bool:
    """Return whether the primary of a cluster that is being demoted has stopped for the last time.

    After a crash, one more primary is elected, so that the standby leader starts with every acknowledged commit.
    """
    standby, appointment = state.standby, state.appointment
    if yields(state) and appointment is not None:  # R25: the other site does not wait for a clean shutdown
        return state.lease not in UNENDED or appointment.unguarded
    if standby is None or appointment is None or state.lease is not LeaseStatus.RELEASED or state.election is not None:
        return False
    return appointment.ended is not None or (appointment.opened and appointment.epoch > standby.epoch)


def election_refused(state: ClusterState) -> str | None:
    """Return why a standby cluster elects no primary now, or None."""
    standby = state.standby
    if standby is None or standby.stage is StandbyStage.ELECTING:
        return None
    if standby.stage is StandbyStage.DEMOTING and not has_stopped(state) and not yields(state):
        return None
    command = "promote-cluster" if state.site is None else "site"
    return f"cluster.standby: a standby cluster has no primary; see `appliance {command}`"


def _name_leader(state: ClusterState, standby: StandbyCluster, command: NameStandbyLeader) -> ClusterState | str:
    member, appointment, order = state.members.get(command.node), state.appointment, command.order
    assert appointment is not None
    if member is None or member.role is NodeRole.WITNESS:
        return f"candidate.no_data: {command.node} is not a member with PostgreSQL"
    if standby.stage is StandbyStage.ELECTING and awaited_end(state) is not None:
        standby = replace(standby, stage=StandbyStage.DRAINING)
    stopping = standby.stage is StandbyStage.DEMOTING and not has_stopped(state)
    if standby.stage is StandbyStage.ELECTING or stopping or (state.site is not None and state.site.handover):
        return f"standby.stage: the cluster is {standby.stage}"
    if not appointment.opened:  # the other site took over before this promotion was recorded
        appointment = replace(appointment, opened=True, timeline=appointment.start.timeline)
    if standby.stage is StandbyStage.DEMOTING:
        standby = replace(standby, stage=StandbyStage.FOLLOWING, last_primary=appointment.node, end=appointment.ended)
    leader = replace(appointment, epoch=state.epoch + 1, node=member.name, incarnation=member.incarnation)
    leader = replace(leader, holders=frozenset(), before=(), ended=None, unguarded=False)
    named = without_lease(replace(state, epoch=leader.epoch, appointment=leader, standby=standby))
    if not command.operation:
        return named
    done = f"{member.name} is the standby leader"
    asked = (command.operation, command.kind, order.requester, order.reason, appointment.node, member.name, state.epoch)
    return operations.recorded(named, Operation(*asked, Phase.DONE, (PhaseMark(Phase.DONE, order.at, done),), done))


def _adopt(state: ClusterState, standby: StandbyCluster, command: AdoptHistory) -> ClusterState | str:
    """Keep the timelines that the source does not have, so that their numbers are not assigned again (R14)."""
    appointment, numbers = state.appointment, (*(ended.timeline for ended in command.ancestors), command.timeline)
    assert appointment is not None
    if state.standby_leader is None or command.config_version != state.config.version:
        return "standby.stage: the source or the stage has changed"
    if not all(older < newer for older, newer in pairwise((0, *numbers))):
        return "timeline.parent: the timelines of a history must increase"
    if standby.adopted and command.timeline < appointment.timeline:
        return f"source.behind: the source is on timeline {command.timeline}, and the cluster on {appointment.timeline}"
    known = {timeline.number: timeline for timeline in state.timelines}
    for number, parent in zip(numbers, (Position(0, 0), *command.ancestors), strict=True):
        theirs, ours = Timeline(number, 0, "", parent.timeline, parent.lsn), known.get(number)
        same = ours is not None and not command.reclone and replace(ours, epoch=0, node="") == theirs
        known[number] = ours if ours is not None and same else theirs
    oldest = min(sorted(known)[-TIMELINES_KEPT:][0], command.timeline)
    return replace(
        state,
        timelines=tuple(known[number] for number in sorted(known) if number >= oldest),
        appointment=replace(appointment, timeline=command.timeline),
        standby=replace(standby, adopted=True),
        reclone=state.reclone | (command.reclone & state.members.keys()),
    )


def _elect(state: ClusterState, standby: StandbyCluster, command: ElectAfterDrain) -> ClusterState | str:
    if standby.stage is not StandbyStage.DRAINING:
        return f"standby.stage: the cluster is {standby.stage}"
    election = Election(state.epoch + 1, PROMOTION, at=command.at)
    return replace(
        state, epoch=election.number, election=election, standby=replace(standby, stage=StandbyStage.ELECTING)
    )


def events_of(before: ClusterState, after: ClusterState, at: str) -> Iterator[Event]:
    """Yield what any command has changed about a standby cluster."""
    stages = [state.standby.stage if state.standby is not None else None for state in (before, after)]
    if stages[1] is not stages[0] and stages[1] in _STAGE_EVENTS:
        kind, text = _STAGE_EVENTS[stages[1]]
        yield Event(0, at, kind, "", text)
    leader, appointment = after.standby_leader, after.appointment
    if leader is not None and leader != before.standby_leader:
        yield Event(0, at, "standby.leader", leader, f"{leader} is the standby leader")
    elif (
        leader
        and appointment is not None
        and before.appointment is not None
        and appointment.timeline != before.appointment.timeline
    ):
        yield Event(0, at, "standby.timeline", "", f"the source is on timeline {appointment.timeline}")
