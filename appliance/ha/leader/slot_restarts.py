"""The Raft leader's rule that restarts standbys for their logical slots (R21)."""

from appliance.cluster.commands import StartOperation
from appliance.cluster.records import OperationKind, Phase, RestartWish
from appliance.cluster.sites.roles import follows
from appliance.cluster.slots.values import is_table_sync
from appliance.cluster.state import ClusterState
from appliance.ha.model.logical_slots import Readiness
from appliance.ha.model.situation import Plan, Situation, fresh

_TRIES = 3


def restart_for_slots(situation: Situation) -> Plan | None:
    """Restart one standby that can get a slot only at a start, while the others can confirm commits."""
    state = situation.state
    if not state.logical_slots.kept or not situation.policy.logical.restart_standbys or state.pause is not None:
        return None
    busy = any(operation.task is None or operation.kind is OperationKind.REINIT for operation in state.under_way)
    if busy or state.appointment is None or (state.primary is None and not follows(state)) or not state.settled:
        return None
    for name in sorted(state.members):
        series = _series(situation, name)
        tried = [o.phase for o in state.operations if series and o.id.startswith(series)]
        if series and len(tried) < _TRIES and Phase.CANCELLED not in tried and _may_stop(state, name):
            why = f"{name} gets copies of logical slots at its next start"
            start = (f"{series}{len(tried) + 1}", OperationKind.RESTART, "", why, "", state.appointment.epoch)
            return Plan(why, (StartOperation(*start, situation.wall_time, members=(name,), wish=RestartWish((name,))),))
    return None


def _series(situation: Situation, name: str) -> str:
    """Return the prefix of the operation IDs for the slots that this member waits for; empty if there are none."""
    seen = fresh(situation, name)
    if seen is None or seen.report.logical is None or not seen.report.streaming or seen.report.ending:
        return ""
    waiting = {copy.id for copy in seen.report.logical.copies if copy.readiness is Readiness.RESTART}
    kept = situation.state.logical_slots.kept.values()
    number = max((slot.number for slot in kept if slot.id in waiting and not is_table_sync(slot.name)), default=0)
    return f"slots-{name}-{situation.state.epoch}-{number}-" if number else ""


def _may_stop(state: ClusterState, name: str) -> bool:
    member, wanted = state.members[name], state.sync_now.wanted
    spare = len(wanted.members - {name}) >= wanted.k and not wanted.blocked
    working = (operation.task.member for operation in state.under_way if operation.task is not None)
    return spare and member.maintenance is None and name not in {state.primary, *working}
