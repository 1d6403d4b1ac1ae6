"""Hold an operation's own commands at the barriers, and keep this cluster's promise to follow the decision (R30)."""

from collections.abc import Callable
from typing import assert_never

from appliance.cluster.backup.commands import Restored, RestoreStaged
from appliance.cluster.citus.groups import own_group
from appliance.cluster.codec import Malformed, Newer, decode_command, encode_command
from appliance.cluster.commands import AdvanceOperation, Command, Recovered, stamped
from appliance.cluster.joint import roles
from appliance.cluster.joint.commands import BeginJoint, ClearBarrier, FailJoint, JointCommand, ReachBarrier
from appliance.cluster.joint.values import (
    DECISION,
    DONE,
    QUIET,
    READY,
    SETTLED,
    SINCE_FORMAT,
    STARTED,
    WAITING,
    Joint,
    JointKind,
)
from appliance.cluster.links.commands import EndLink
from appliance.cluster.records import Operation, Phase
from appliance.cluster.sites.commands import ForceTerm, TakeTerm
from appliance.cluster.state import ClusterState
from appliance.cluster.upgrade.commands import AdvanceUpgrade, FailUpgrade, RestoreGeneration, SwitchGeneration
from appliance.cluster.upgrade.values import Stage
from appliance.frozen import replace

Alone = Callable[[ClusterState, Command], ClusterState | str]
"""Applies a command without regard to the barriers."""
_REPLACING = Restored | SwitchGeneration | RestoreGeneration
_PROBLEM_LIMIT = 1000


def step(state: ClusterState, command: Command, alone: Alone) -> ClusterState | str:
    """Apply any command."""
    if isinstance(command, JointCommand):
        after = _own(state, command, alone)
    elif state.joint is None or state.joint.standing.aborted:
        return alone(state, command)
    elif overruled := _overruled(state.joint, command):
        failed = _fail(state, state.joint, *overruled, alone)
        after = failed if isinstance(failed, str) else alone(failed, command)
    else:
        after = _guarded(state, state.joint, command, alone)
    return after if isinstance(after, str) else _with_result(after)


def _own(state: ClusterState, command: JointCommand, alone: Alone) -> ClusterState | str:
    if isinstance(command, BeginJoint):
        return _begin(state, command, alone)
    joint, moved = state.joint, f"joint.moved: operation {command.id} is no longer at that step"
    if joint is None or (own := joint.standing).id != command.id or own.aborted:
        return moved
    match command:
        case ReachBarrier(barrier=barrier):
            return _reached(state, joint, barrier) if 0 < barrier == roles.due_barrier(state) else moved
        case ClearBarrier():
            return _clear(state, joint, command, alone) if own.cleared < command.barrier <= own.reached else moved
        case FailJoint():
            same = not joint.ended and (own.reached, own.cleared) == (command.reached, command.cleared)
            return _fail(state, joint, command.reason, command.at, alone) if same else moved
        case _:
            assert_never(command)


def _begin(state: ClusterState, command: BeginJoint, alone: Alone) -> ClusterState | str:
    joint, earlier = command.joint, state.joint
    if state.format < SINCE_FORMAT:
        return "joint.format: this needs state format 3; upgrade pg-appliance on every member first"
    if (
        earlier is not None
        and not earlier.ended
        and (earlier.standing.cleared < DECISION or _has_promised(state, earlier))
    ):
        return f"operation.running: {earlier.kind} {earlier.standing.id} is in progress; wait for it"
    if joint.leads is not (roles.leading_link(state) is None) or not {*joint.links} <= state.links.keys():
        return "joint.moved: the links or the primary site have changed; try again"
    begun = _encoded(replace(state, joint=joint), command.command, "", alone)
    if isinstance(begun, str) or (restore := begun.restore_in(*Phase)) is None or restore.task is None:
        return begun
    return replace(begun, joint=replace(joint, standing=replace(joint.standing, timeline=restore.task.timeline)))


def _encoded(state: ClusterState, text: str, at: str, alone: Alone) -> ClusterState | str:
    command = decode_command(text.encode())
    if isinstance(command, Malformed | Newer):
        return "joint.moved: the operation's own command is unreadable"
    return alone(state, stamped(command, at))


def _guarded(state: ClusterState, joint: Joint, command: Command, alone: Alone) -> ClusterState | str:
    after, own = alone(state, command), joint.standing
    if isinstance(after, str):
        return after
    reaches, needs = _barriers(state, joint, command, after)
    if own.cleared < needs and own.reached < reaches:
        held = encode_command(replace(command, at="")).decode() if isinstance(command, _REPLACING) else ""
        return _reached(state, replace(joint, held=held), reaches)
    if own.cleared < needs:
        return f"{WAITING}: {joint.kind} {own.id} waits for the other clusters"
    if _has_promised(state, joint) and not _can_follow(after, joint, alone):
        leader = state.links[joint.links[0]].peer
        return f"{WAITING}: {joint.kind} {own.id} follows the decision of {leader}; wait for it, or cancel it there"
    return after


def _barriers(state: ClusterState, joint: Joint, command: Command, after: ClusterState) -> tuple[int, int]:
    """Return the barrier that a command reaches, and the one that must be cleared before it applies."""
    own, is_group = joint.standing, own_group(state) is not None
    upgrades = state.upgrade is not None and state.upgrade.operation == own.id
    if isinstance(command, AdvanceUpgrade) and upgrades and is_group and command.stage is Stage.SWITCHED:
        return STARTED, STARTED
    if joint.ended:
        return 0, 0
    if isinstance(command, AdvanceUpgrade) and command.stage is Stage.PREPARE:
        # Clients do not wait for a standby site, so it makes all of its promises at once.
        return (STARTED, DONE) if state.standby is not None else (READY, QUIET if is_group else READY)
    if isinstance(command, RestoreStaged):
        return READY, READY
    if isinstance(command, _REPLACING):
        return DECISION, DECISION
    if (operation := _operation(after, joint)) is None or operation.phase is not Phase.DONE:
        return 0, 0
    return (0, SETTLED) if is_group and own.cleared < SETTLED else (DONE, DONE * joint.leads)


def _has_promised(state: ClusterState, joint: Joint) -> bool:
    """Return whether another cluster relies on this one to replace its data, which it has not done yet."""
    unswitched = joint.kind is JointKind.UPGRADE and state.upgrade is not None and state.upgrade.previous is None
    return not (joint.leads or joint.ended) and joint.standing.reached >= DECISION and bool(joint.held or unswitched)


def _can_follow(state: ClusterState, joint: Joint, alone: Alone) -> bool:
    operation = _operation(state, joint)
    runs = operation is not None and not operation.phase.ended
    return runs and not (joint.held and isinstance(_encoded(state, joint.held, "", alone), str))


def _reached(state: ClusterState, joint: Joint, barrier: int) -> ClusterState:
    return replace(state, joint=replace(joint, standing=replace(joint.standing, reached=barrier)))


def _clear(state: ClusterState, joint: Joint, command: ClearBarrier, alone: Alone) -> ClusterState | str:
    own, upgrade = replace(joint.standing, cleared=command.barrier), state.upgrade
    if command.barrier == SETTLED:  # only now is it known that no group was left behind
        state = replace(
            state, citus=replace(state.citus, acknowledged={**state.citus.acknowledged, **command.timelines})
        )
    if not joint.standing.cleared < DECISION <= command.barrier:
        return replace(state, joint=replace(joint, standing=own, since_s=command.now_s))
    decided = replace(
        state,
        joint=replace(joint, standing=replace(own, converted=command.converted), since_s=command.now_s, held=""),
    )
    if joint.held:
        return _encoded(decided, joint.held, command.at, alone)
    if upgrade is None or command.converted is None:
        return "joint.moved: the decision names no converted data"
    return replace(decided, upgrade=replace(upgrade, stage=Stage.CARRY, converted=command.converted))


def _overruled(joint: Joint, command: Command) -> tuple[str, str] | None:
    """Return the reason and the time if the command ends the operation, whatever this cluster has promised."""
    match None if joint.ended else command:
        case Recovered() as recovered:
            return "the quorum was recovered", recovered.at
        case EndLink(id=link, order=order) if link in joint.links:
            return "a link was removed", order.at
        case ForceTerm(stopped=True, order=order) | TakeTerm(order=order):
            return "the term of the sites has changed", order.at
        case _:
            return None


def _fail(state: ClusterState, joint: Joint, reason: str, at: str, alone: Alone) -> ClusterState | str:
    own, upgrade = joint.standing, state.upgrade
    if upgrade is not None and upgrade.operation == own.id:
        return alone(state, FailUpgrade(upgrade.number, upgrade.stage, reason, at))
    outcome = "the cluster keeps its data" if own.cleared < DECISION else "the data are already replaced"
    return alone(state, AdvanceOperation(own.id, Phase.FAILED, at, f"{reason}; {outcome}"))


def _operation(state: ClusterState, joint: Joint) -> Operation | None:
    return next((each for each in state.operations if each.id == joint.standing.id), None)


def _with_result(state: ClusterState) -> ClusterState:
    """Keep the end of the operation for the other clusters."""
    joint = state.joint
    if joint is None or joint.ended or (operation := _operation(state, joint)) is None or not operation.phase.ended:
        return state
    failed = replace(joint.standing, problem=operation.message[:_PROBLEM_LIMIT] or operation.phase.value)
    own = replace(joint.standing, reached=DONE) if operation.phase is Phase.DONE else failed
    return replace(state, joint=replace(joint, standing=own, held="", ended=True))
