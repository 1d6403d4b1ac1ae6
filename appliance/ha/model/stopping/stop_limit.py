"""The time that an operator's request leaves for the shutdown of the primary."""

from appliance.cluster.records import Operation, OperationKind, Phase
from appliance.cluster.state import ClusterState
from appliance.frozen import frozen
from appliance.ha.model.stopping.write_stop import max_stop_of

FAILOVER_STOP_S = 3.0
"""A sound primary with little to write stops cleanly in this time, which spares it a crash recovery and a rewind."""
_TAKEOVER_S = 2.0
"""The part of --max-stop that is kept for the kill, the election and the promotion."""
_LEAST_STOP_S = 1.0


@frozen
class StopLimit:
    seconds: float
    source: str
    """what sets it, for messages"""
    is_failover: bool = False


def stop_limit(state: ClusterState) -> StopLimit | None:
    """Return the limit of the operation that is stopping the primary; None if the shutdown may take its time."""
    operation = _stopping(state)
    if operation is None:
        return None
    if operation.kind is OperationKind.FAILOVER:
        return StopLimit(FAILOVER_STOP_S, "a failover", is_failover=True)
    if max_stop_s := max_stop_of(operation):
        return StopLimit(max(_LEAST_STOP_S, max_stop_s - _TAKEOVER_S), f"--max-stop {max_stop_s:g}s")
    return None


def _stopping(state: ClusterState) -> Operation | None:
    held = state.appointment
    if held is None:
        return None
    restart = state.turn(held.node, OperationKind.RESTART)
    operation = state.running_operation() or (restart[0] if restart is not None else None)
    stops = operation is not None and operation.phase is Phase.STOPPING and operation.epoch == held.epoch
    return operation if stops else None
