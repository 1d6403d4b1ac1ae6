"""Apply the log commands of `verify` and `repair`."""

from collections.abc import Iterator

from appliance.cluster import operations
from appliance.cluster.integrity.commands import BeginPageCheck, EndPageCheck, IntegrityCommand, NoteDamage
from appliance.cluster.integrity.values import FILES_KEPT
from appliance.cluster.records import PAGE_CHECKS, Event, Operation, OperationKind, Phase, PhaseMark
from appliance.cluster.state import ClusterState
from appliance.frozen import replace

_OCCASIONS_KEPT, _EPISODES_KEPT = 50, 5
_MESSAGE_LIMIT = 1000


def step(state: ClusterState, command: IntegrityCommand) -> ClusterState | str:
    if state.format < command.since_format or not state.initialised:
        return "integrity.format: this needs a bootstrapped cluster in which every member is upgraded"
    if isinstance(command, BeginPageCheck):
        return _begin(state, command)
    if (running := state.page_check) is None or running.id != command.id:
        return f"operation.ended: {command.id} is not in progress"
    if command.epoch != state.epoch:
        return f"epoch.moved: epoch {command.epoch} is not the current epoch"
    return _note(state, command) if isinstance(command, NoteDamage) else _end(state, running, command)


def yields(running: Operation) -> bool:
    """An automatic scan may take hours, so an operator's request replaces it."""
    return running.kind is OperationKind.VERIFY and not running.requester


def _begin(state: ClusterState, command: BeginPageCheck) -> ClusterState | str:
    integrity, order = state.integrity, command.order
    if command.kind not in PAGE_CHECKS:
        return f"operation.kind: a {command.kind} is started by its own command"
    if command.occasion in integrity.occasions:
        return f"operation.known: a {command.kind} was already started for this reason"
    if (running := state.page_check) is not None:
        if command.occasion or not yields(running):
            return f"operation.running: {running.kind} {running.id} is in progress; wait for it or cancel it"
        state = operations.marked(state, running.id, Phase.CANCELLED, order.at, f"replaced by {command.id}")
    integrity = replace(integrity, spread=()) if command.scope.accept_loss else integrity
    occasions = (*integrity.occasions, *filter(None, [command.occasion]))[-_OCCASIONS_KEPT:]
    marks = (PhaseMark(Phase.REQUESTED, order.at), PhaseMark(Phase.RUNNING, order.at))
    begun = Operation(
        command.id, command.kind, order.requester, order.reason, "", "", state.epoch, Phase.RUNNING, marks
    )
    return operations.recorded(
        replace(state, integrity=replace(integrity, scope=command.scope, occasions=occasions)), begun
    )


def _note(state: ClusterState, command: NoteDamage) -> ClusterState | str:
    members = dict(state.integrity.members)
    for name, found in sorted(command.members.items()):
        if name not in state.members or state.members[name].incarnation != found.incarnation:
            return f"member.rebuilding: {name} has another data directory now"
        before = members.pop(name, found)
        episodes_s = before.episodes_s if before.incarnation == found.incarnation else ()
        if found.files and found.proven and name not in state.integrity.damaged:
            episodes_s = (*episodes_s, command.now_s)[-_EPISODES_KEPT:]
        if episodes_s or found.files or found.more:
            more = found.more or len(found.files) > FILES_KEPT
            members[name] = replace(found, files=found.files[:FILES_KEPT], more=more, episodes_s=episodes_s)
    spread = tuple(dict.fromkeys((*state.integrity.spread, *command.spread)))[:FILES_KEPT]
    return replace(state, integrity=replace(state.integrity, members=members, spread=spread))


def _end(state: ClusterState, running: Operation, command: EndPageCheck) -> ClusterState:
    integrity, message = state.integrity, command.attempt.message[:_MESSAGE_LIMIT]
    if running.kind is OperationKind.VERIFY:
        integrity = replace(integrity, last_verify=replace(command.attempt, ok=command.complete, message=message))
    if command.amcheck is not None:
        integrity = replace(integrity, amcheck=command.amcheck[:_MESSAGE_LIMIT])
    phase = Phase.DONE if command.attempt.ok else Phase.FAILED
    return operations.marked(replace(state, integrity=integrity), running.id, phase, command.at, message)


def events_of(before: ClusterState, command: NoteDamage, after: ClusterState) -> Iterator[Event]:
    for name in sorted(set(before.integrity.unfit) ^ set(after.integrity.unfit)):
        kind, text = ("damaged", "has") if name in after.integrity.unfit else ("sound", "no longer has")
        known = (after if kind == "damaged" else before).integrity.members[name]
        pages = "damaged pages" if known.proven else "pages that differ from the primary's"
        yield Event(0, command.at, f"member.{kind}", name, f"{name} {text} {pages}")
