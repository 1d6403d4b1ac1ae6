"""A member's rules in a standby cluster (R24). Starting, following and rebuilding are those of any standby."""

from appliance.cluster.config import Policy
from appliance.cluster.standby.values import StandbyStage
from appliance.cluster.state import ClusterState
from appliance.ha.agent.fencing import release_after_stop
from appliance.ha.agent.stop import stop_after_checkpoints
from appliance.ha.model.actions import Checkpoint, Decision, NoteNeedsClone, Propose
from appliance.ha.model.observation import Observation
from appliance.ha.model.predicates import may_resume, wait_after_failed_checkpoint

_RESTARTPOINT_EVERY_S = 2.0


def demote(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Stop the primary cleanly and release the lease, as in a switchover."""
    appointment, standby = may_resume(state, observation), state.standby
    if standby is None or standby.stage is not StandbyStage.DEMOTING or appointment is None or not appointment.opened:
        return None
    name = "demotion to a standby cluster"
    if observation.postmaster is None:
        return release_after_stop(state, observation, appointment, name)
    return stop_after_checkpoints(state, observation, policy, name, f"demotion in epoch {appointment.epoch}")


def adopt_history(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Record the source's timelines. Each member then finds out whether it has diverged from them."""
    command = observation.source.adopt
    if command is None or state.standby_leader != observation.me.name or observation.contact_s is None:
        return None
    return Decision(f"recording timeline {command.timeline} of the source", (Propose(command),))


def leave_stray_timeline(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Clone a member that has followed a timeline of no source. The source may use that number later (R14)."""
    if state.standby_leader is None or not observation.source.astray or observation.notes.needs_clone:
        return None
    return Decision("PostgreSQL follows a timeline that the source does not have", (NoteNeedsClone(),))


def restartpoint(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Get the current timeline into the standby leader's control file, which pg_rewind reads (R15)."""
    appointment, instance, postmaster = state.appointment, observation.instance, observation.postmaster
    if state.standby_leader != observation.me.name or appointment is None or instance is None or postmaster is None:
        return None
    if instance.timeline != appointment.timeline or instance.checkpoint_timeline == appointment.timeline:
        return None
    purpose = f"restartpoint {postmaster.age_s // _RESTARTPOINT_EVERY_S:.0f}"
    awaited = any(member.rebuilding for member in state.members.values())
    if (
        not awaited
        or observation.checkpointing
        or observation.checkpointed_operation == purpose
        or wait_after_failed_checkpoint(observation)
    ):
        return None
    return Decision(f"running a restartpoint on timeline {appointment.timeline}", (Checkpoint(purpose),))
