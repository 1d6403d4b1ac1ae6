"""Operations as objects in the state: written before they begin, advanced by whoever coordinates, bounded.

Who changes the primary is alone in that; who works on members has them for itself.
"""

from dataclasses import replace

from appliance.cluster.commands import (
    AdvanceOperation,
    BeginScheduled,
    BeginStep,
    CancelOperation,
    EndStep,
    StartOperation,
)
from appliance.cluster.records import Operation, OperationKind, Phase, PhaseMark, Step
from appliance.cluster.state import OPERATIONS_LIMIT, ClusterState
from appliance.cluster.values import Appointment, LeaseStatus, NodeRole

SCHEDULED_LIMIT = 20
_ORDER = tuple(Phase)


def start(state: ClusterState, command: StartOperation) -> ClusterState | str:
    """Write an operation down, and begin it unless it has a time of its own."""
    if any(o.id == command.id for o in state.operations):
        return f"operation.known: {command.id} was started before"
    if not state.initialised or state.appointment is None:
        return "epoch.moved: there is no primary yet, and never was one"
    operation = Operation(
        id=command.id,
        kind=command.kind,
        requester=command.requester,
        reason=command.reason,
        source=command.source if command.kind is OperationKind.REINIT else "",
        target=command.target,
        epoch=command.epoch,
        phase=Phase.SCHEDULED,
        marks=(PhaseMark(Phase.SCHEDULED, command.at),),
        allow_data_loss=command.allow_data_loss,
        accepted=command.accepted,
        steps=tuple(Step(name) for name in command.members),
        rolling=command.rolling,
        due_unix_s=command.due_unix_s,
        wish=command.wish,
    )
    later = command.due_unix_s is not None
    written = _schedule(state, operation) if later else _begin(state, replace(operation, marks=()), command.at)
    return written if isinstance(written, str) else replace(state, operations=_kept((*state.operations, written)))


def _schedule(state: ClusterState, operation: Operation) -> Operation | str:
    """Only what no time will change is looked at; the rest when it is due."""
    if operation.kind is OperationKind.FAILOVER:
        return "operation.not_scheduled: a failover is for a primary that is lost now; schedule a switchover"
    if sum(o.phase is Phase.SCHEDULED for o in state.operations) >= SCHEDULED_LIMIT:
        return f"operation.too_many: {SCHEDULED_LIMIT} are scheduled already: cancel one"
    wished = operation.wish.members if operation.wish is not None else ()
    unknown = next((name for name in sorted({*_named(operation), *wished}) if name not in state.members), None)
    return operation if unknown is None else f"member.unknown: {unknown}"


def _begin(state: ClusterState, operation: Operation, at: str) -> Operation | str:
    """The operation as it begins now, or why it does not."""
    refused = _move_refused(state, operation) if operation.kind.moves_primary else _steps_refused(state, operation)
    if refused is not None:
        return refused
    source = state.primary or "" if operation.kind.moves_primary else operation.source
    marks = (*operation.marks, PhaseMark(Phase.REQUESTED, at))
    return replace(operation, phase=Phase.REQUESTED, source=source, marks=marks)


def _move_refused(state: ClusterState, operation: Operation) -> str | None:
    """One at a time; a switchover needs a primary, a failover a target."""
    running, held = state.running_operation(), state.appointment
    if running is not None:
        return f"operation.running: {running.kind} {running.id} is under way ({running.phase})"
    if held is None or operation.epoch != held.epoch:
        return f"epoch.moved: epoch {operation.epoch} is not the appointed one"
    refused = _target_refused(state, operation) or _loss_refused(operation, held)
    if refused is not None or operation.kind is OperationKind.FAILOVER:
        return refused
    if state.lease is not LeaseStatus.HELD:
        return "cluster.no_primary: a switchover needs a primary; use failover"
    return busy(state, {held.node, operation.target})


def busy(state: ClusterState, names: set[str]) -> str | None:
    """Whose turn it is in another operation is not to change its role, but by that operation itself."""
    for other in state.under_way:
        if other.step is not None and other.step.member in names and not other.step.by_switchover:
            return f"operation.running: {other.kind} {other.id} is at work on {other.step.member}: wait, or cancel it"
    return None


def _target_refused(state: ClusterState, operation: Operation) -> str | None:
    if not operation.target:
        return "candidate.missing: failover needs a target" if operation.kind is OperationKind.FAILOVER else None
    member = state.members.get(operation.target)
    if member is None:
        return f"member.unknown: {operation.target}"
    if member.role is NodeRole.WITNESS or member.rebuilding or not member.incarnation:
        return f"candidate.no_data: {operation.target} has no complete data directory"
    if operation.target == state.primary:
        return f"candidate.is_primary: {operation.target} is the primary"
    return None


def _loss_refused(operation: Operation, held: Appointment) -> str | None:
    """A loss is accepted for one named node, and by the positions that were shown."""
    accepted = operation.accepted
    if not operation.allow_data_loss and accepted is None:
        return None
    if operation.kind is not OperationKind.FAILOVER or not operation.allow_data_loss or accepted is None:
        return "loss.unconfirmed: only a failover may lose data, and not more than was shown to whoever asks for it"
    if accepted.stopped not in {"", held.node}:
        return f"loss.stopped: {accepted.stopped} is not the last primary, {held.node} is"
    return None


def _steps_refused(state: ClusterState, operation: Operation) -> str | None:
    """Each member is in one of them at a time, and has a PostgreSQL."""
    names = _named(operation)
    if not names:
        return f"member.missing: a {operation.kind} needs members"
    for name in sorted(names):
        member = state.members.get(name)
        if member is None:
            return f"member.unknown: {name}"
        if member.role is NodeRole.WITNESS:
            return f"member.witness: {name} has no PostgreSQL"
        if operation.kind is OperationKind.REINIT and state.appointment is not None and state.appointment.node == name:
            return f"rebuild.last_primary: {name} is the primary of epoch {state.appointment.epoch}: switch over first"
    for other in state.under_way:
        shared = names & ({other.source, other.target} if other.kind.moves_primary else _named(other))
        if shared:
            return f"operation.running: {other.kind} {other.id} is at work on {min(shared)}: wait, or cancel it"
    return None


def _named(operation: Operation) -> set[str]:
    return {name for name in (operation.target, *(step.member for step in operation.steps)) if name}


def _kept(operations: tuple[Operation, ...]) -> tuple[Operation, ...]:
    """Of those that have ended the last ones, and all others."""
    surplus = len(operations) - OPERATIONS_LIMIT
    ended = [o.id for o in operations if o.phase.ended][: max(0, surplus)]
    return tuple(o for o in operations if o.id not in ended)


def advance(state: ClusterState, command: AdvanceOperation) -> ClusterState | str:
    """Move an operation forward; phases never go back and an ended operation never moves."""
    operation = _open(state, command.id)
    if isinstance(operation, str):
        return operation
    if _ORDER.index(command.phase) <= _ORDER.index(operation.phase):
        return f"operation.phase: {command.id} is already {operation.phase}"
    if operation.phase is Phase.SCHEDULED and not command.phase.ended:
        return f"operation.phase: {command.id} is scheduled and has not begun"
    return _with(state, _moved(operation, command.phase, command.at, command.detail))


def begin_scheduled(state: ClusterState, command: BeginScheduled) -> ClusterState | str:
    operation = _open(state, command.id)
    if isinstance(operation, str):
        return operation
    if operation.phase is not Phase.SCHEDULED:
        return f"operation.phase: {command.id} is already {operation.phase}"
    steps = tuple(Step(name) for name in command.members)
    due = replace(operation, epoch=command.epoch, steps=steps, rolling=command.rolling)
    begun = _begin(state, due, command.at)
    return begun if isinstance(begun, str) else _with(state, begun)


def begin_step(state: ClusterState, command: BeginStep) -> ClusterState | str:
    """The next member's turn; what it has to get rid of is in the state before it is told to."""
    operation = _open(state, command.id)
    if isinstance(operation, str):
        return operation
    if operation.step is not None:
        return f"operation.step: it is the turn of {operation.step.member}"
    waiting = operation.next_step
    if operation.phase is Phase.SCHEDULED or waiting is None or waiting.member != command.member:
        return f"operation.step: it is not the turn of {command.member}"
    if not command.replaces:
        return f"operation.step: nothing of {command.member} is named that has to go"
    moves = operation.rolling and state.primary == command.member
    begun = replace(waiting, replaces=command.replaces, by_switchover=moves)
    steps = _in_place(operation.steps, waiting, begun)
    how = "hands over" if moves else "begins"
    moved = _moved(operation, Phase.RUNNING, command.at, f"{command.member} {how}")
    return _with(state, replace(moved, steps=steps))


def end_step(state: ClusterState, command: EndStep) -> ClusterState | str:
    operation = _open(state, command.id)
    if isinstance(operation, str):
        return operation
    step = operation.step
    if step is None or step.member != command.member:
        return f"operation.step: it is not the turn of {command.member}"
    steps = _in_place(operation.steps, step, replace(step, done=True))
    return _with(state, replace(_moved(operation, Phase.RUNNING, command.at, command.detail), steps=steps))


def cancel(state: ClusterState, command: CancelOperation) -> ClusterState | str:
    """What has not begun never does; a change of the primary that stops it already comes to its end."""
    operation = _open(state, command.id)
    if isinstance(operation, str):
        return operation
    if operation.kind.moves_primary and _ORDER.index(operation.phase) > _ORDER.index(Phase.REQUESTED):
        return f"operation.too_late: {operation.kind} {operation.id} is {operation.phase} and comes to its end"
    if operation.step is not None and operation.step.member == state.primary and not operation.step.by_switchover:
        return f"operation.too_late: the primary {state.primary} is being restarted: ask again in a moment"
    words = f"cancelled by {command.requester}" + (f": {command.reason}" if command.reason else "")
    return _with(state, _moved(operation, Phase.CANCELLED, command.at, words))


def _open(state: ClusterState, name: str) -> Operation | str:
    operation = next((o for o in state.operations if o.id == name), None)
    if operation is None:
        return f"operation.unknown: {name}"
    return f"operation.ended: {name} is {operation.phase}" if operation.phase.ended else operation


def _moved(operation: Operation, phase: Phase, at: str, detail: str) -> Operation:
    message = detail if phase.ended else operation.message
    return replace(operation, phase=phase, marks=(*operation.marks, PhaseMark(phase, at, detail)), message=message)


def _in_place(steps: tuple[Step, ...], old: Step, new: Step) -> tuple[Step, ...]:
    """A member may have two turns: only the first one that looks like this is meant."""
    at = steps.index(old)
    return (*steps[:at], new, *steps[at + 1 :])


def _with(state: ClusterState, operation: Operation) -> ClusterState:
    return replace(state, operations=tuple(operation if o.id == operation.id else o for o in state.operations))
