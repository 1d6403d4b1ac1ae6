"""Move the primary role away from an unfit member (R28)."""

from appliance.cluster.commands import StartOperation
from appliance.cluster.records import OperationKind, Phase
from appliance.ha.admission.idempotency import with_request
from appliance.ha.admission.primary_change import requested_checks
from appliance.ha.election.fitness import fitter
from appliance.ha.model.checks import refusal
from appliance.ha.model.health import fault_subjects
from appliance.ha.model.requests import Switchover
from appliance.ha.model.situation import Plan, Situation, fresh

_ATTEMPTS = 3


def leave_unfit_primary(situation: Situation) -> Plan | None:
    """Start an ordinary switchover to a fitter standby. Each one removes a fault, so the role cannot go in circles."""
    state, appointment, seen = (
        situation.state,
        situation.state.appointment,
        fresh(situation, situation.state.primary or ""),
    )
    if appointment is None or seen is None or (health := seen.report.health) is None or state.pause is not None:
        return None
    if not (health.holds_gate or health.wants_switchover):
        return None
    series = f"unfit-{appointment.node}-"
    attempts = [operation for operation in state.operations if operation.id.startswith(series)]
    mine = [operation.phase for operation in attempts if operation.epoch == appointment.epoch]
    if Phase.CANCELLED in mine or [each.phase for each in attempts[-_ATTEMPTS:]] == [Phase.FAILED] * _ATTEMPTS:
        return None
    for target in fitter(state, situation.reports, situation.policy, fault_subjects(health)):
        found = situation.reports[target].report.health
        # Behind the gate, this completes a failover, which does not wait for logical slots either.
        checks = requested_checks(request := Switchover(target, allow_slot_loss=health.holds_gate), situation)
        if found is not None and (found.checked or health.holds_gate) and refusal(checks) is None:
            name = f"{series}{appointment.epoch}-{len(mine) + 1}"
            why = f"{appointment.node} is unfit ({health.faults[0].code})"
            start = StartOperation(
                name, OperationKind.SWITCHOVER, "appliance", why, target, appointment.epoch, situation.wall_time
            )
            return Plan(why, (with_request(start, name, request),))
    return None
