"""Apply the commands of an upgrade whose kept member stays current (R31)."""

from appliance.cluster import operations
from appliance.cluster.records import OperationKind, Phase
from appliance.cluster.state import ClusterState
from appliance.cluster.upgrade.commands import ChangeCurrent, EndSubscriptions
from appliance.cluster.upgrade.values import Current, Stage, Upgrade
from appliance.frozen import replace


def change(state: ClusterState, upgrade: Upgrade, command: ChangeCurrent) -> ClusterState | str:
    read = command.operation, command.stage, command.epoch, command.before
    if read != (upgrade.operation, upgrade.stage, state.epoch, upgrade.current):
        return "upgrade.phase: the upgrade has moved on"
    verified = state.catches_up and command.after.verified_lsn
    return replace(
        state, upgrade=replace(upgrade, current=command.after, stage=Stage.ROLLBACK if verified else upgrade.stage)
    )


def without_attempt(upgrade: Upgrade, *, catches_up: bool = False) -> Upgrade:
    """Forget what a failed rollback has verified."""
    own = upgrade.current
    return replace(upgrade, current=own and Current(own.published, own.problem, own.running, catches_up))


def end_subscriptions(state: ClusterState, command: EndSubscriptions) -> ClusterState | str:
    if (state.generation.number, state.generation.subscribed) != (command.generation, True):
        return "upgrade.none: no rollback has left subscriptions"
    for each in (each for each in state.under_way if each.kind is OperationKind.UPGRADE and command.problem):
        state = operations.marked(state, each.id, Phase.FAILED, command.at, command.problem)
    return replace(state, generation=replace(state.generation, subscribed=False))
