"""Restore the whole cluster in place (R19): one command replaces the history, and every other directory is void."""

from appliance.cluster import data_loss, elections, operations, synchronous
from appliance.cluster.backup.commands import Restored, RestoreStaged, RestoreVerified
from appliance.cluster.backup.values import Staged, Task
from appliance.cluster.commands import AdvanceOperation
from appliance.cluster.config import stored_policy
from appliance.cluster.records import Change, HistoryEntry, Lost, Operation, OperationKind, Phase
from appliance.cluster.state import HISTORY_LIMIT, ClusterState
from appliance.cluster.values import UNENDED, LeaseStatus, NodeRole, SyncVersion, Timeline
from appliance.frozen import replace

_REACHED_LIMIT = 1000


def start_refused(state: ClusterState, task: Task, ignored: Operation | None = None) -> str | None:
    other = next((operation for operation in state.under_way if operation is not ignored), None)
    if other is not None:
        return f"operation.running: {other.kind} {other.id} is in progress; wait for it or cancel it"
    if state.pause is not None:
        return "cluster.paused: a restore must stop and start PostgreSQL; run `appliance resume` first"
    return unusable(state, task)


def unusable(state: ClusterState, task: Task) -> str | None:
    """Return why this restore can never be completed, or None."""
    member = state.members.get(task.member)
    if member is None or member.role is NodeRole.WITNESS:
        return f"member.unknown: {task.member} is not a member with PostgreSQL"
    if task.timeline <= state.highest_timeline:
        return f"timeline.used: a new primary was elected and took timeline {task.timeline}; start the restore again"
    return None


def may_still_write(state: ClusterState) -> str | None:
    """Return why the last primary may accept writes although its lease has ended (R16, R17), or None."""
    return elections.may_run_on(state, ()) or elections.vouched_for(state, ())


def keeps_history(state: ClusterState) -> bool:
    """Return whether a restore can record that it could be undone, once the primary has archived its last WAL."""
    catalog, appointment = state.backups.catalog, state.appointment
    if state.format < 4 or catalog is None or appointment is None:
        return False
    return catalog.timeline == appointment.timeline and bool(catalog.windows) and catalog.open_gap is None


def staged(state: ClusterState, command: RestoreStaged) -> ClusterState | str:
    operation, ready = _restore(state, command.id, Phase.RUNNING), command.staged
    if isinstance(operation, str):
        return operation
    assert operation.task is not None
    if not ready.incarnation or not 0 < ready.fork.timeline < ready.end.timeline == operation.task.timeline:
        return f"timeline.wrong: timeline {operation.task.timeline} was assigned to restore {operation.id}"
    if (moving := state.running_operation()) is not None:
        return f"operation.running: {moving.kind} {moving.id} is in progress ({moving.phase})"
    if isinstance(command, RestoreVerified):
        state = replace(state, backups=replace(state.backups, reached=command.reached[:_REACHED_LIMIT]))
    noted = operations.replaced(state, replace(operation, task=replace(operation.task, staged=ready)))
    detail = f"{operation.target} has restored up to {data_loss.shown(ready.fork)}; stopping the cluster"
    return operations.advance(noted, AdvanceOperation(operation.id, Phase.STOPPING, command.at, detail))


def restored(state: ClusterState, command: Restored) -> ClusterState | str:
    operation = _restore(state, command.id, Phase.STOPPING)
    if isinstance(operation, str):
        return operation
    assert operation.task is not None
    assert state.appointment is not None
    if operation.task.staged is None:
        return f"operation.phase: {operation.target} has not finished restore {operation.id}"
    if state.lease in UNENDED:
        return f"lease.held: {state.appointment.node} holds the lease of epoch {state.appointment.epoch}"
    if (refused := may_still_write(state)) is not None:
        return refused
    detail = f"the restored data on {operation.target} replace the cluster's data"
    continued = _continued(state, operation, operation.task.staged, command.at)
    return operations.advance(continued, AdvanceOperation(operation.id, Phase.ELECTING, command.at, detail))


def _restore(state: ClusterState, name: str, phase: Phase) -> Operation | str:
    operation = state.running_task()
    if operation is None or operation.task is None or (operation.id, operation.kind) != (name, OperationKind.RESTORE):
        return f"operation.ended: restore {name} is not in progress"
    if operation.phase is not phase:
        return f"operation.phase: {name} is {operation.phase}"
    return unusable(state, operation.task) or operation


def _continued(state: ClusterState, operation: Operation, ready: Staged, at: str) -> ClusterState:
    """Record the restored directory as a primary that has stopped. An ordinary election then promotes it."""
    assert state.appointment is not None
    node, epoch, timeline = operation.target, state.epoch + 1, ready.end.timeline
    timelines = (*state.timelines, Timeline(timeline, epoch, node, ready.fork.timeline, ready.fork.lsn))
    known = state.last_known or ready.fork
    lost = Lost(
        known=known,
        known_at=state.last_known_at,
        bytes=data_loss.lacking(timelines, known, ready.fork),
        refusal="",
        requester=operation.requester,
        operation=operation.id,
        reason=operation.reason,
    )
    reason = f"restore {operation.id} to {data_loss.shown(ready.fork)}"
    previous = state.appointment.node
    entry = HistoryEntry(
        at, Change.RESTORE, epoch, timeline, ready.fork.lsn, previous, node, reason, ready.fork, opened_at=at, lost=lost
    )
    members = {name: replace(member, incarnation="") for name, member in state.members.items()}
    members[node] = replace(members[node], incarnation=ready.incarnation, rebuilding=False)
    policy = stored_policy(state.config)
    is_archived = bool(operation.source) and keeps_history(state) and not state.backups.loss_allowed
    end = state.appointment.ended if is_archived else None
    return replace(
        state,
        members=members,
        epoch=epoch,
        appointment=elections.without_election(policy, epoch, node, ready.incarnation, ready.end),
        lease=LeaseStatus.RELEASED,
        lease_over=reason,
        election=None,
        sync=(SyncVersion(state.sync_now.version + 1, epoch, synchronous.first(policy)),),
        timelines=timelines,
        last_known=ready.end,
        last_known_at=at,
        reached={},
        history=(*state.history, entry)[-HISTORY_LIMIT:],
        backups=replace(state.backups.unlisted(), restored_timeline=timeline, replaced_end=end),
    )
