"""Operations in the cluster state: recorded before they start, advanced by the Raft leader, limited in number.

Only one switchover or failover runs at a time, and a member takes part in only one other operation at a time.
"""

from appliance.cluster import wording
from appliance.cluster.backup.values import Task
from appliance.cluster.commands import (
    AdvanceOperation,
    BeginScheduled,
    BeginScheduledTo,
    BeginStep,
    CancelOperation,
    EndStep,
    EndStepWithKill,
    StartOperation,
)
from appliance.cluster.records import (
    NOTHING,
    PAGE_CHECKS,
    REPOSITORY_TASKS,
    Operation,
    OperationKind,
    Order,
    Phase,
    PhaseMark,
    Step,
)
from appliance.cluster.state import OPERATIONS_LIMIT, ClusterState
from appliance.cluster.values import Appointment, LeaseStatus, NodeRole
from appliance.frozen import replace

SCHEDULED_LIMIT = 20
_ORDER = tuple(Phase)
_TASKS = frozenset({OperationKind.BACKUP, OperationKind.DRILL, OperationKind.RESTORE, *REPOSITORY_TASKS})


def start(state: ClusterState, command: StartOperation, task: Task | None = None) -> ClusterState | str:
    """Record an operation, and start it unless it is scheduled for later."""
    if any(o.id == command.id for o in state.operations):
        return f"operation.known: operation {command.id} already exists"
    if not state.initialised or state.appointment is None:
        return "epoch.moved: the cluster has not been bootstrapped yet"
    if task is None and command.kind in {*_TASKS, *PAGE_CHECKS, OperationKind.UPGRADE}:
        return f"operation.kind: a {command.kind} is started by its own command"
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
        task=task,
    )
    if command.kind is OperationKind.FAILOVER and (other := replaced_by_failover(state, command.target)) is not None:
        detail = f"replaced by failover {command.id} to {command.target}"
        state = replaced(state, _moved(other, Phase.CANCELLED, command.at, detail))
    later = command.due_unix_s is not None
    written = _schedule(state, operation) if later else _begin(state, replace(operation, marks=()), command.at)
    return written if isinstance(written, str) else replace(state, operations=_kept((*state.operations, written)))


def replaced_by_failover(state: ClusterState, target: str) -> Operation | None:
    """Return the operation that a failover to `target` would end.

    That is a switchover, a failover to another member, or one that is still replaying the archive.
    """
    running = state.running_operation()
    if running is None or state.format < 5:
        return None
    if state.format >= 6 and state.running_replay is not None:
        return running
    return running if running.kind is OperationKind.SWITCHOVER or running.target != target else None


def start_upgrade(state: ClusterState, name: str, order: Order, detail: str) -> ClusterState | str:
    kind, marks = OperationKind.UPGRADE, (PhaseMark(Phase.REQUESTED, order.at, detail),)
    operation = Operation(name, kind, order.requester, order.reason, "", "", state.epoch, Phase.REQUESTED, marks)
    return recorded(state, operation)


def recorded(state: ClusterState, operation: Operation) -> ClusterState | str:
    """Add an operation that its own command has checked."""
    if any(o.id == operation.id for o in state.operations):
        return f"operation.known: operation {operation.id} already exists"
    return replace(state, operations=_kept((*state.operations, operation)))


def marked(state: ClusterState, name: str, phase: Phase, at: str, detail: str) -> ClusterState:
    """Add a mark to an operation, unless it has ended. Its phase may repeat."""
    operation = _open(state, name)
    return state if isinstance(operation, str) else replaced(state, _moved(operation, phase, at, detail))


def _schedule(state: ClusterState, operation: Operation) -> Operation | str:
    """Check only the conditions that do not depend on the start time. The rest are checked when it is due."""
    if operation.kind is OperationKind.FAILOVER:
        return "operation.not_scheduled: a failover cannot be scheduled; schedule a switchover instead"
    if sum(o.phase is Phase.SCHEDULED for o in state.operations) >= SCHEDULED_LIMIT:
        return f"operation.too_many: the limit of {SCHEDULED_LIMIT} scheduled operations is reached; cancel one"
    wished = operation.wish.members if operation.wish is not None else ()
    unknown = next((name for name in sorted({*_named(operation), *wished}) if name not in state.members), None)
    return operation if unknown is None else f"member.unknown: {unknown} is not a cluster member"


def _begin(state: ClusterState, operation: Operation, at: str) -> Operation | str:
    """Return the started operation, or why it cannot start."""
    if operation.kind in _TASKS:
        source = state.primary or "" if operation.kind is OperationKind.RESTORE else ""
        begun = (PhaseMark(Phase.REQUESTED, at), PhaseMark(Phase.RUNNING, at))
        return replace(operation, phase=Phase.RUNNING, source=source, marks=begun)
    if (restoring := restore_refuses(state, operation.kind)) is not None:
        return restoring
    refused = _move_refused(state, operation) if operation.kind.moves_primary else _steps_refused(state, operation)
    if refused is not None:
        return refused
    source = state.primary or "" if operation.kind.moves_primary else operation.source
    marks = (*operation.marks, PhaseMark(Phase.REQUESTED, at))
    return replace(operation, phase=Phase.REQUESTED, source=source, marks=marks)


def restore_refuses(state: ClusterState, kind: OperationKind) -> str | None:
    """Let nothing but a reload or an urgent failover run beside a restore of the whole cluster (R19)."""
    restore = state.restore_in(*Phase)
    if restore is None or kind is OperationKind.RELOAD:
        return None
    if kind is OperationKind.FAILOVER and restore.phase is not Phase.STOPPING:
        return None
    return f"operation.running: restore {restore.id} is in progress ({restore.phase}); wait for it or cancel it"


def _move_refused(state: ClusterState, operation: Operation) -> str | None:
    """Check a switchover or failover. Only one runs at a time; a switchover needs a primary, a failover a target."""
    running, appointment = state.running_operation(), state.appointment
    if state.standby_leader is not None:
        return "cluster.standby: a standby cluster has no primary; see `appliance promote-cluster`"
    if running is not None:
        return f"operation.running: {running.kind} {running.id} is in progress ({running.phase})"
    if appointment is None or operation.epoch != appointment.epoch:
        return f"epoch.moved: epoch {operation.epoch} is not the current epoch"
    refused = _target_refused(state, operation) or _loss_refused(operation, appointment)
    if refused is not None or operation.kind is OperationKind.FAILOVER:
        return refused
    if state.lease is not LeaseStatus.HELD:
        return "cluster.no_primary: a switchover needs a primary; use failover"
    return busy(state, {appointment.node, operation.target})


def busy(state: ClusterState, names: set[str]) -> str | None:
    """Refuse to change a member's role while an operation's step runs on it, unless that step is the switchover."""
    for other in state.under_way:
        if other.step is not None and other.step.member in names and not other.step.by_switchover:
            return (
                f"operation.running: {other.kind} {other.id} is in progress on {other.step.member}; wait for it or"
                " cancel it"
            )
    return None


def _target_refused(state: ClusterState, operation: Operation) -> str | None:
    if not operation.target:
        return "candidate.missing: failover needs a target" if operation.kind is OperationKind.FAILOVER else None
    member = state.members.get(operation.target)
    if member is None:
        return f"member.unknown: {operation.target} is not a cluster member"
    if member.role is NodeRole.WITNESS or member.rebuilding or not member.incarnation:
        return f"candidate.no_data: {operation.target} has no complete data directory"
    if operation.target == state.primary:
        return f"candidate.is_primary: {operation.target} is already the primary"
    return None


def _loss_refused(operation: Operation, appointment: Appointment) -> str | None:
    """Check that a data loss is accepted only in a failover, and with the positions that the operator was shown."""
    accepted = operation.accepted
    if not operation.allow_data_loss and accepted is None:
        return None
    if operation.kind is not OperationKind.FAILOVER or not operation.allow_data_loss or accepted is None:
        return (
            "loss.unconfirmed: only a failover can accept data loss, and the requester must confirm the reported amount"
        )
    if accepted.stopped not in {"", appointment.node}:
        return f"loss.stopped: the last primary is {appointment.node}, not {accepted.stopped}"
    return None


def _steps_refused(state: ClusterState, operation: Operation) -> str | None:
    """Check that every member has PostgreSQL and is not part of another running operation."""
    names = _named(operation)
    if not names:
        return f"member.missing: a {operation.kind} needs at least one member"
    for name in sorted(names):
        member = state.members.get(name)
        if member is None:
            return f"member.unknown: {name} is not a cluster member"
        if member.role is NodeRole.WITNESS:
            return f"member.witness: {name} is a witness and has no PostgreSQL"
        if (
            operation.kind is OperationKind.REINIT
            and (appointment := state.last_primary) is not None
            and appointment.node == name
        ):
            return f"rebuild.last_primary: {name} is the primary of epoch {appointment.epoch}: switch over first"
    for other in state.under_way:
        shared = names & ({other.source, other.target} if other.kind.moves_primary else _named(other))
        if shared:
            return (
                f"operation.running: {other.kind} {other.id} is in progress on {min(shared)}; wait for it or cancel it"
            )
    return None


def _named(operation: Operation) -> set[str]:
    return {name for name in (operation.target, *(step.member for step in operation.steps)) if name}


def _kept(operations: tuple[Operation, ...]) -> tuple[Operation, ...]:
    """Drop the oldest finished operations beyond the limit. Unfinished ones are always kept."""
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
        return f"operation.phase: {command.id} is scheduled and has not started"
    return replaced(state, _moved(operation, command.phase, command.at, command.detail))


def begin_scheduled(state: ClusterState, command: BeginScheduled) -> ClusterState | str:
    operation = _open(state, command.id)
    if isinstance(operation, str):
        return operation
    if operation.phase is not Phase.SCHEDULED:
        return f"operation.phase: {command.id} is already {operation.phase}"
    steps = tuple(Step(name) for name in command.members)
    target = command.target if isinstance(command, BeginScheduledTo) else operation.target
    due = replace(operation, target=target, epoch=command.epoch, steps=steps, rolling=command.rolling)
    begun = _begin(state, due, command.at)
    return begun if isinstance(begun, str) else replaced(state, begun)


def begin_step(state: ClusterState, command: BeginStep) -> ClusterState | str:
    """Start the next member's step. What it replaces is recorded in the state before the member acts."""
    operation = _open(state, command.id)
    if isinstance(operation, str):
        return operation
    if operation.step is not None:
        return f"operation.step: the step for {operation.step.member} is still running"
    waiting = operation.next_step
    if operation.phase is Phase.SCHEDULED or waiting is None or waiting.member != command.member:
        return f"operation.step: the current step is not for {command.member}"
    if not command.replaces:
        return f"operation.step: the step for {command.member} does not name what it replaces"
    moves = operation.rolling and state.primary == command.member
    begun = replace(waiting, replaces=command.replaces, by_switchover=moves)
    steps = _in_place(operation.steps, waiting, begun)
    detail = wording.STEP_SWITCHES_OVER if moves else wording.STEP_STARTED
    moved = _moved(operation, Phase.RUNNING, command.at, detail.render(state.format, node=command.member))
    return replaced(state, replace(moved, steps=steps))


def end_step(state: ClusterState, command: EndStep) -> ClusterState | str:
    operation = _open(state, command.id)
    if isinstance(operation, str):
        return operation
    step = operation.step
    if step is None or step.member != command.member:
        return f"operation.step: the current step is not for {command.member}"
    killed = command.killed if isinstance(command, EndStepWithKill) else None
    steps = _in_place(operation.steps, step, replace(step, done=True, killed=killed))
    return replaced(state, replace(_moved(operation, Phase.RUNNING, command.at, command.detail), steps=steps))


def cancel(state: ClusterState, command: CancelOperation) -> ClusterState | str:
    """Cancel the steps that have not started. A switchover or failover past the phase `requested` must finish.

    So must a restore that has replaced the data.
    """
    operation = _open(state, command.id)
    if isinstance(operation, str):
        return operation
    last = Phase.REQUESTED if operation.kind.moves_primary else Phase.STOPPING
    if _ORDER.index(operation.phase) > _ORDER.index(last):
        return (
            f"operation.too_late: {operation.kind} {operation.id} is already {operation.phase} and can no longer be"
            " cancelled"
        )
    step = operation.step
    if step and step.member == state.primary and not (step.by_switchover or prepares_restart(state, operation)):
        return f"operation.too_late: the primary {state.primary} is being restarted; try again in a moment"
    cancelled = wording.CANCELLED.render(state.format, requester=command.requester)
    detail = f"{cancelled}: {command.reason}" if command.reason else cancelled
    return replaced(state, _moved(operation, Phase.CANCELLED, command.at, detail))


def prepares_restart(state: ClusterState, operation: Operation) -> bool:
    """Return whether a primary has yet to record the phase `stopping`, as it does from format 4 on before it stops."""
    runs = operation.step is not None and operation.step.replaces != NOTHING
    return state.format >= 4 and runs and operation.kind is OperationKind.RESTART and operation.phase is Phase.RUNNING


def _open(state: ClusterState, name: str) -> Operation | str:
    operation = next((o for o in state.operations if o.id == name), None)
    if operation is None:
        return f"operation.unknown: operation {name} does not exist"
    return f"operation.ended: {name} has ended ({operation.phase})" if operation.phase.ended else operation


def _moved(operation: Operation, phase: Phase, at: str, detail: str) -> Operation:
    message = detail if phase.ended else operation.message
    return replace(operation, phase=phase, marks=(*operation.marks, PhaseMark(phase, at, detail)), message=message)


def _in_place(steps: tuple[Step, ...], old: Step, new: Step) -> tuple[Step, ...]:
    """Replace only the first matching step, because a member can have two."""
    at = steps.index(old)
    return (*steps[:at], new, *steps[at + 1 :])


def replaced(state: ClusterState, operation: Operation) -> ClusterState:
    return replace(state, operations=tuple(operation if o.id == operation.id else o for o in state.operations))
