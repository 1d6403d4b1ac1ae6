"""Apply the commands for pause (R17), member maintenance and tag overrides."""

from appliance.cluster import member_validation
from appliance.cluster.commands import SetGuarded, SetMaintenance, SetPause, SetTags
from appliance.cluster.state import ClusterState
from appliance.cluster.values import LeaseStatus, Rest
from appliance.frozen import replace


def pause(state: ClusterState, command: SetPause) -> ClusterState | str:
    """Pause or resume the cluster. A second pause replaces the end time and reason of the first."""
    if not state.initialised:
        return "cluster.uninitialised: the cluster has not been bootstrapped yet"
    if command.pause is None and state.pause is None:
        return "cluster.not_paused: the cluster is not paused"
    return replace(state, pause=command.pause and _short(command.pause), pauses=state.pauses + 1)


def guard(state: ClusterState, command: SetGuarded) -> ClusterState | str:
    """Record whether the primary runs without a lease deadline (R17).

    The flag is set before the deadline is removed, and cleared after it is restored. It can be set only while the lease
    is held: a primary whose lease is contested or revoked must stop in time.
    """
    appointment = state.appointment
    if appointment is None or appointment.epoch != command.epoch:
        return f"epoch.moved: epoch {command.epoch} is not the current epoch"
    if command.pauses != state.pauses:
        return "cluster.paused: the cluster was paused or resumed in the meantime"
    if appointment.unguarded is not command.guarded:
        return f"lease.guarded: this deadline status is already recorded for epoch {appointment.epoch}"
    if not command.guarded and (state.pause is None or state.lease is not LeaseStatus.HELD):
        return "cluster.not_paused: only the lease holder of a paused cluster may run without a lease deadline"
    return replace(state, appointment=replace(appointment, unguarded=not command.guarded))


def maintain(state: ClusterState, command: SetMaintenance) -> ClusterState | str:
    member = state.members.get(command.node)
    if member is None:
        return f"member.unknown: {command.node} is not a cluster member"
    if command.maintenance is None and member.maintenance is None:
        return f"member.no_maintenance: {command.node} is not in maintenance"
    changed = replace(member, maintenance=command.maintenance and _short(command.maintenance))
    return replace(state, members={**state.members, member.name: changed})


def tag(state: ClusterState, command: SetTags) -> ClusterState | str:
    member = state.members.get(command.node)
    if member is None:
        return f"member.unknown: {command.node} is not a cluster member"
    overrides = {**member.set_tags, **command.tags}
    kept = {name: value for name, value in overrides.items() if value is not None}
    changed = replace(member, set_tags=kept, tags={**member.own_tags, **kept})
    if (problem := member_validation.announcement_refused(state, changed)) is not None:
        return problem
    return replace(state, members={**state.members, member.name: changed})


_REASON_LIMIT = 500


def _short(rest: Rest) -> Rest:
    return replace(rest, reason=rest.reason[:_REASON_LIMIT])
