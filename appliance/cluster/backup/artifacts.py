"""Record what `backup find`, `open` and `extract` leave on a member."""

from collections.abc import Iterator

from appliance.cluster import operations
from appliance.cluster.backup.commands import DiscardArtifacts, KeepArtifact
from appliance.cluster.backup.values import Artifact, Backups, Selection
from appliance.cluster.records import RECOVERY_TASKS, Event, OperationKind, Phase
from appliance.cluster.state import ClusterState
from appliance.frozen import replace

_RESULTS_KEPT = 8
MESSAGE_LIMIT = 1000


def begun(backups: Backups, kind: OperationKind, selection: Selection) -> Backups:
    """An open replaces the open copy. The oldest result files make space for new ones."""
    surplus = [each for each in backups.artifacts if each.kind == "files"][: 1 - _RESULTS_KEPT]
    replaced = backups.open_copy if kind is OperationKind.OPEN else None
    artifacts = tuple(each for each in backups.artifacts if each not in (*surplus, replaced))
    return replace(backups, selection=selection, artifacts=artifacts)


def keep(state: ClusterState, command: KeepArtifact) -> ClusterState | str:
    running, artifact, backups = state.running_task(), command.artifact, state.backups
    if running is None or running.task is None or running.kind not in RECOVERY_TASKS:
        return f"operation.ended: {artifact.operation} is not in progress"
    if (running.id, running.task.member) != (artifact.operation, artifact.member):
        return f"operation.ended: {artifact.operation} is not in progress on {artifact.member}"
    artifacts, phase = (*backups.artifacts, artifact), Phase.DONE
    if backups.selection.into:
        artifacts, phase = (*artifacts, Artifact(running.id, "database")), Phase.RUNNING
        state = operations.replaced(state, replace(running, task=replace(running.task, member="")))
    state = replace(state, backups=replace(backups, artifacts=artifacts))
    return operations.marked(state, running.id, phase, command.at, command.message[:MESSAGE_LIMIT])


def discard(state: ClusterState, command: DiscardArtifacts) -> ClusterState | str:
    """The files of a load go with its database."""
    named = [each for each in state.backups.artifacts if each.operation == command.operation]
    if all(each.kind != command.kind for each in named):
        return f"backup.not_open: operation {command.operation} keeps no {command.kind}"
    gone = [each for each in named if command.kind in {each.kind, "database"}]
    artifacts = tuple(each for each in state.backups.artifacts if each not in gone)
    return replace(state, backups=replace(state.backups, artifacts=artifacts))


def events_of(before: ClusterState, command: DiscardArtifacts) -> Iterator[Event]:
    if command.kind == "copy" and (copy := before.backups.open_copy) is not None:
        order, text = command.order, f"the restored copy on {copy.member} is closed"
        yield Event(0, order.at, "backup.closed", copy.member, text, order.requester, order.reason)
