"""A member's part in a restart or reinitialization that an operator has requested."""

from appliance.cluster.commands import AdvanceOperation
from appliance.cluster.config import Policy
from appliance.cluster.operations import prepares_restart
from appliance.cluster.records import NOTHING, OperationKind, Phase
from appliance.cluster.state import ClusterState
from appliance.frozen import frozen
from appliance.ha.agent.startup import origin
from appliance.ha.agent.stop import is_checkpointed, stop_after_checkpoints
from appliance.ha.model.actions import Decision, FeatureAction, NoteNeedsClone, Propose
from appliance.ha.model.observation import Observation
from appliance.ha.model.predicates import is_writable, may_resume
from appliance.ha.model.write_stop import refuse_restart


def restart(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Stop PostgreSQL for a requested restart. The rules in startup.py start it again."""
    found = state.turn(observation.me.name, OperationKind.RESTART)
    if found is None or observation.postmaster is None or observation.postmaster.started != found[1].replaces:
        return None
    operation, step = found
    if step.by_switchover or state.election is not None:
        return None
    appointment, name = may_resume(state, observation), observation.me.name
    if is_writable(observation) and appointment is None:
        return None
    if appointment is not None and appointment.epoch > operation.epoch and observation.stopping_s is None:
        reason = f"{name} was elected primary, so it was not restarted; run `appliance restart {name} --rolling`"
        return Decision(reason, (Propose(AdvanceOperation(operation.id, Phase.FAILED, observation.wall_time, reason)),))
    undecided = observation.stopping_s is None and operation.phase is not Phase.STOPPING
    if is_writable(observation) and undecided and is_checkpointed(observation, operation.id):
        estimate = observation.stop_estimate if observation.checkpointed_operation == operation.id else None
        if (refusal := refuse_restart(operation, estimate)) is not None:
            return Decision(refusal.detail, (Propose(refusal),))
        if prepares_restart(state, operation):  # the log decides between this and a cancellation
            stops = AdvanceOperation(
                operation.id, Phase.STOPPING, observation.wall_time, f"stopping the primary {name}"
            )
            return Decision(stops.detail, (Propose(stops),))
    return stop_after_checkpoints(state, observation, policy, f"{operation.kind} {operation.id}", operation.id)


def rebuild_on_request(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Mark the data directory for reinitialization, but only while there is another primary to copy from (R13)."""
    if state.last_primary is not None and state.last_primary.node == observation.me.name:
        # Releases before 0.3.0 also mark a member that was elected meanwhile. It then cannot vote.
        stale = (
            observation.notes.needs_clone
            and is_writable(observation)
            and may_resume(state, observation)
            and state.pause is None
        )
        return Decision("the primary keeps its data directory", (NoteNeedsClone(needed=False),)) if stale else None
    found = state.turn(observation.me.name, OperationKind.REINIT)
    if (
        found is None
        or observation.notes.needs_clone
        or (observation.directory.incarnation or NOTHING) != found[1].replaces
    ):
        return None
    if not origin(state, observation):
        return None
    return Decision(f"reinit {found[0].id}: marking the data directory for reinitialization", (NoteNeedsClone(),))


@frozen
class Reload(FeatureAction):
    """Reload the files, whether or not the appliance has changed any."""

    operation: str


def reload(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Reload in this member's step. Settings that the appliance writes are loaded without an operation."""
    found = state.turn(observation.me.name, OperationKind.RELOAD)
    if found is None or observation.instance is None:
        return None
    # PostgreSQL also reloads for other reasons, such as a new synchronous set. That has not read node.yml.
    file_is_unread = observation.file_reload is not None and observation.file_reload.operation != found[0].id
    if observation.instance.conf_load_time != found[1].replaces and not file_is_unread:
        return None
    return Decision(f"reloading the configuration (operation {found[0].id})", (Reload(found[0].id),))
