"""How long a switchover or restart stops writes, and the time that an operator's request leaves for that."""

import math
from collections.abc import Iterable

from appliance.cluster.commands import AdvanceOperation
from appliance.cluster.events import parse_unix_s
from appliance.cluster.records import Operation, OperationKind, Phase
from appliance.cluster.state import ClusterState
from appliance.frozen import frozen, replace
from appliance.ha.model.activity import StopEstimate
from appliance.ha.model.checks import Check
from appliance.ha.model.lag import replay_left_s
from appliance.ha.model.reports import FRESH_S, Report, ReportSeen
from appliance.ha.model.requests import Restart, Switchover, request_of

_FIXED_S = 1.0
"""The part that does not grow with the database: the election and promotion, or the start."""
FAILOVER_STOP_S = 3.0
"""A sound primary with little to write stops cleanly in this time, which spares it a crash recovery and a rewind."""
_TAKEOVER_S = 2.0
"""The part of --max-stop that is kept for the kill, the election and the promotion."""
_LEAST_STOP_S = 1.0


def estimate_of(seen: ReportSeen | None) -> StopEstimate | None:
    return seen.report.stop_estimate if seen is not None and seen.age_s <= FRESH_S else None


def stop_check(
    estimate: StopEstimate | None, max_stop_s: float, candidates: Iterable[Report] = (), *, final: bool = True
) -> Check:
    """Assume that the slowest candidate is promoted. Without a limit, the check only informs."""
    replay_s = max(map(replay_left_s, candidates), default=0.0)
    if estimate is None and not final:
        detail = "the length of the write stop is unknown until checkpoints have run"
        return Check("operation.stop", "", True, detail, warning=bool(max_stop_s))
    if estimate is None or math.isinf(replay_s):
        why = "the primary has no measured write rate" if estimate is None else "replay is not advancing"
        remedy = "; omit --max-stop to accept that" if max_stop_s else ""
        return Check("operation.stop", "", not max_stop_s, f"the length of the write stop is unknown: {why}{remedy}")
    stop_s = round(_FIXED_S + estimate.shutdown_s + replay_s, 1)
    fits = not max_stop_s or stop_s <= max_stop_s
    unlogged = f" including up to {estimate.unlogged_s:.1f} s for unlogged tables" if estimate.unlogged_s else ""
    parts = f"shutdown {estimate.shutdown_s:.1f} s{unlogged}, replay {replay_s:.1f} s"
    before = f", after {estimate.checkpoints_s:.0f} s of checkpoints" if estimate.checkpoints_s >= 1 else ""
    remedy = "" if fits else f"; reduce the write load, or raise --max-stop, which is {max_stop_s:g} s"
    return Check("operation.stop", "", fits, f"writes stop for about {stop_s:g} s ({parts}){before}{remedy}")


def with_enforcement(check: Check, max_stop_s: float, *, can_enforce: bool) -> Check:
    """Add what happens if the shutdown takes longer than estimated."""
    if not max_stop_s or not check.ok:
        return check
    if can_enforce:
        outcome = "to keep --max-stop, a slower shutdown is cut short and a standby takes over"
    else:
        outcome = "--max-stop cannot be enforced during the shutdown, because no synchronous standby could take over"
    return replace(check, detail=f"{check.detail}; {outcome}")


def max_stop_of(operation: Operation) -> float:
    """Return the --max-stop of a restart or switchover; 0 if it has none."""
    request: Restart | Switchover | None = None
    if operation.kind is OperationKind.RESTART:
        request = request_of(operation, Restart)
    elif operation.kind is OperationKind.SWITCHOVER:
        request = request_of(operation, Switchover)
    return request.max_stop_s if request is not None else 0.0


def overrun_warning(state: ClusterState, operation: Operation, now_unix_s: float) -> str:
    """Say that the operation has not kept its --max-stop; empty if it has."""
    marks = operation.marks
    first = next((index for index, mark in enumerate(marks) if mark.phase is Phase.STOPPING), None)
    if first is None or not (max_stop_s := max_stop_of(operation)):
        return ""
    ends = [mark.at for mark in marks[first:] if mark.phase is Phase.RUNNING or mark.phase.ended]
    if operation.kind is OperationKind.RESTART:  # after a kill, a standby takes over long before the member is back
        ends += [entry.opened_at for entry in state.history if entry.opened_at > marks[first].at]
    try:
        stopped_s = min(map(parse_unix_s, ends), default=now_unix_s) - parse_unix_s(marks[first].at)
    except ValueError:  # the mark has no time
        return ""
    if stopped_s <= max_stop_s:
        return ""
    return f"; warning: writes were stopped for up to {stopped_s:.1f} s, longer than --max-stop ({max_stop_s:g} s)"


def refuse_restart(restart: Operation, estimate: StopEstimate | None) -> AdvanceOperation | None:
    """Return the command with which a primary refuses its restart in place, once its checkpoints have ended."""
    check = stop_check(estimate, max_stop_of(restart))
    return None if check.ok else AdvanceOperation(restart.id, Phase.FAILED, "", f"{check.code}: {check.detail}")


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
    appointment = state.appointment
    if appointment is None:
        return None
    restart = state.turn(appointment.node, OperationKind.RESTART)
    operation = state.running_operation() or (restart[0] if restart is not None else None)
    stops = operation is not None and operation.phase is Phase.STOPPING and operation.epoch == appointment.epoch
    return operation if stops else None
