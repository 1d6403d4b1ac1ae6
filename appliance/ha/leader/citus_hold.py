"""A worker's switchover stops its primary only after the coordinator holds the statements for that group."""

from appliance.cluster.citus.groups import is_listed
from appliance.cluster.citus.policy import HOLD_GRACE_S, HOLD_PAUSE_S
from appliance.cluster.config import Policy
from appliance.cluster.records import Operation, OperationKind, Phase
from appliance.cluster.state import ClusterState
from appliance.ha.model.reports import FRESH_S, Report


def needs_hold(state: ClusterState, policy: Policy, operation: Operation) -> bool:
    wanted = policy.citus is not None and policy.citus.hold != "none" and operation.id not in state.citus.unheld
    return wanted and operation.kind is OperationKind.SWITCHOVER and is_listed(state)


def after_hold(operation: Operation, policy: Policy, primary: Report, waited_s: float) -> tuple[Phase, str] | None:
    """Return the next phase, or None to wait. `waited_s` counts from when the primary asks at the latest."""
    assert policy.citus is not None
    hold = primary.hold if primary.hold is not None and primary.hold.operation == operation.id else None
    if hold is not None and hold.held:
        return Phase.STOPPING, hold.detail
    if hold is None and waited_s <= 2 * (policy.citus.cooldown_s + HOLD_GRACE_S) + HOLD_PAUSE_S + FRESH_S:
        return None
    problem = f"the coordinator does not hold statements: {hold.detail if hold is not None else 'no answer in time'}"
    if primary.ending:
        return Phase.STOPPING, problem
    return Phase.FAILED, f"citus.hold: {problem}; try again, or accept failing statements with `switchover --no-hold`"
