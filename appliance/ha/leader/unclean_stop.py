"""Name a killed PostgreSQL, and the commits that this may have cost, in the history and in an operation's result."""

from appliance.cluster.records import Operation, OperationKind, Phase
from appliance.cluster.state import ClusterState
from appliance.cluster.values import LeaseStatus, Vote
from appliance.ha.election.outcome import NO_COMMIT_LOST, NO_DATA_LOST
from appliance.ha.model.situation import Situation

_WARNING = "; warning: "
_KILLED = " was killed because "
_LOST = "asynchronous commits may be lost"


def kill_warning(member: str, cause: str) -> str:
    return f"{_WARNING}PostgreSQL on {member}{_KILLED}{cause}" if cause else ""


def with_kill(now: Situation, winner: Vote, reason: str) -> str:
    """Add a kill of the old primary to an election's reason."""
    state, held, operation = now.state, now.state.last_primary, now.state.running_operation()
    if held is None:
        return reason
    cause, end, seen = state.lease_over.partition(_KILLED)[2], held.ended, now.reports.get(held.node)
    marks = operation.marks if operation is not None and operation.epoch == held.epoch else ()
    if seen and state.lease is not LeaseStatus.RELEASED and any(mark.phase is Phase.STOPPING for mark in marks):
        cause, end = seen.report.killed, seen.report.killed_after  # a process has outlived the kill
    if not cause or (end is not None and end <= winner.position):
        return reason + kill_warning(held.node, cause)
    reason = reason.replace(f"; PostgreSQL{_KILLED}{cause}", "").replace(NO_COMMIT_LOST, "no synchronous commit lost")
    return f"{reason}{kill_warning(held.node, cause)}, so {_LOST}"


def result_of_move(state: ClusterState, operation: Operation, summary: str) -> tuple[Phase, str]:
    """Fail a switchover that may have lost commits. A crash in synchronous mode is an ordinary failover."""
    reason = next((entry.reason for entry in state.history if entry.epoch > operation.epoch), NO_DATA_LOST)
    warning, planned = _warnings(reason), operation.kind is OperationKind.SWITCHOVER
    lossy = _LOST in warning
    complete = NO_DATA_LOST in reason or (state.appointment is not None and state.appointment.has_all_wal)
    if planned and not (warning or complete):
        warning = f"{_WARNING}the last WAL of {operation.source} is not confirmed, so {_LOST}"
        lossy = NO_COMMIT_LOST not in reason
    return Phase.FAILED if planned and lossy else Phase.DONE, summary + warning


def step_warnings(operation: Operation) -> str:
    return "".join(_warnings(mark.detail) for mark in operation.marks)


def _warnings(text: str) -> str:
    return "".join(text.partition(_WARNING)[1:])
