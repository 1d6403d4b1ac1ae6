"""Apply the commands for zones. The texts of their events are stored, so they cannot change within a format."""

from collections.abc import Iterator
from typing import assert_never

from appliance.cluster import data_loss, operations
from appliance.cluster.commands import StartOperation
from appliance.cluster.config import stored_policy
from appliance.cluster.records import AcceptedLoss, Event, OperationKind
from appliance.cluster.state import ClusterState
from appliance.cluster.values import LeaseStatus, NodeRole, Position, Rest
from appliance.cluster.zones.commands import BeginZoneFailover, DropLost, SetZoneOut, ZoneCommand
from appliance.cluster.zones.members import members_in, primary_zone, votes_in_raft
from appliance.cluster.zones.policy import SECTION
from appliance.cluster.zones.values import ZoneLoss
from appliance.frozen import replace

_DROPPED_KEPT = 20


def step(state: ClusterState, command: ZoneCommand) -> ClusterState | str:
    match command:
        case SetZoneOut():
            return _take_out(state, command) if command.out else _bring_in(state, command.zone)
        case BeginZoneFailover():
            return _begin_failover(state, command)
        case DropLost():
            return _drop(state, command.ids)
        case _:
            assert_never(command)


def out_refused(state: ClusterState, zone: str) -> str | None:
    """Return why the cluster cannot do without this zone, whichever members are up, or None."""
    inside = members_in(state, zone)
    others = [m for m in state.members.values() if m.name not in inside and votes_in_raft(state, m)]
    if not inside:
        return f"zone.unknown: no member is in zone {zone!r}; see `appliance zones`"
    if zone in state.zones.out:
        return f"zone.out: zone {zone} is already out"
    if all(member.role is NodeRole.WITNESS for member in others):
        return f"zone.last: no data member with a Raft vote would be left without zone {zone}"
    return None


def _take_out(state: ClusterState, command: SetZoneOut) -> ClusterState | str:
    if (refused := out_refused(state, command.zone)) is not None:
        return refused
    rest = Rest(command.order.requester, f"zone {command.zone} is out", command.order.at)
    serving = frozenset(name for name in members_in(state, command.zone) if state.members[name].maintenance is None)
    members = {name: replace(m, maintenance=rest) if name in serving else m for name, m in state.members.items()}
    return replace(state, members=members, zones=replace(state.zones, out={**state.zones.out, command.zone: serving}))


def _bring_in(state: ClusterState, zone: str) -> ClusterState | str:
    """End only the maintenance that `zones out` started."""
    resting = state.zones.out.get(zone)
    if resting is None:
        return f"zone.not_out: zone {zone!r} is not out; see `appliance zones`"
    members = {name: replace(m, maintenance=None) if name in resting else m for name, m in state.members.items()}
    out = {other: names for other, names in state.zones.out.items() if other != zone}
    return replace(state, members=members, zones=replace(state.zones, out=out))


def failover_refused(state: ClusterState, candidate: Position, known: Position) -> str | None:
    """Return why `zone_failover` does not accept the loss of the WAL between these positions, or None (R23)."""
    accepts, appointment = stored_policy(state.config).zone_failover, state.appointment
    if accepts is None or appointment is None or not primary_zone(state):
        return "zone.failover_off: zone_failover is not set, or the primary has no zone"
    if state.pause is not None or appointment.unguarded:
        return "cluster.paused: the cluster is paused, or the primary has had no lease deadline since a pause"
    if any(listed.wanted.failsafe for listed in state.sync):
        return f"failsafe.votes_missing: {appointment.node} may still accept writes in failsafe mode"
    if state.zones.unreviewed is not None:
        return "zone.lost_kept: the WAL of the last zone failover is still kept; see `appliance lost`"
    lacks = data_loss.lacking(state.timelines, known, candidate)
    if lacks is None or lacks > accepts.maximum_loss_bytes:
        amount = "an unknown amount" if lacks is None else f"{lacks} bytes"
        return f"zone.loss_too_large: {amount} of WAL would be lost; maximum_loss is {accepts.maximum_loss_bytes} bytes"
    return None


def _begin_failover(state: ClusterState, command: BeginZoneFailover) -> ClusterState | str:
    """Start the operation that an operator would. The election then applies the rules for an accepted loss."""
    if state.lease is LeaseStatus.HELD:
        return "lease.held: the cluster has a primary"
    if (running := operations.replaced_by_failover(state, command.target)) is not None:  # only an operator replaces it
        return f"operation.running: {running.kind} {running.id} is in progress ({running.phase})"
    accepted = AcceptedLoss(command.candidate, command.known)
    start = StartOperation(
        command.id, OperationKind.FAILOVER, SECTION, command.reason, command.target, command.epoch, command.at
    )
    started = failover_refused(state, command.candidate, command.known) or operations.start(
        state, replace(start, allow_data_loss=True, accepted=accepted)
    )
    if isinstance(started, str):
        return started
    return replace(started, zones=replace(state.zones, loss=ZoneLoss(command.id, primary_zone(state))))


def _drop(state: ClusterState, ids: tuple[str, ...]) -> ClusterState | str:
    zones, loss = state.zones, state.zones.loss
    new = tuple(each for each in dict.fromkeys(ids) if each not in zones.dropped)
    if not new:
        return "lost.none: no data directory is kept"
    left = None if loss is not None and loss.operation in new else loss
    return replace(state, zones=replace(zones, loss=left, dropped=(*zones.dropped, *new)[-_DROPPED_KEPT:]))


def events_of(command: SetZoneOut | DropLost) -> Iterator[Event]:
    order = command.order
    if isinstance(command, DropLost):
        kind, subject, text = "lost.dropped", "", "the kept data directories are dropped"
    elif command.out:
        kind, subject, text = "zone.out", command.zone, f"zone {command.zone} is out of service"
    else:
        kind, subject, text = "zone.in", command.zone, f"zone {command.zone} is back in service"
    yield Event(0, order.at, kind, subject, text, order.requester, order.reason)
