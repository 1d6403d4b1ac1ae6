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


def demote(state: ClusterState, seen: Observation, policy: Policy) -> Decision | None:
    """Stop the primary cleanly and release the lease, as in a switchover."""
    held, standby = may_resume(state, seen), state.standby
    if standby is None or standby.stage is not StandbyStage.DEMOTING or held is None or not held.opened:
        return None
    name = "demotion to a standby cluster"
    if seen.postmaster is None:
        return release_after_stop(state, seen, held, name)
    return stop_after_checkpoints(state, seen, policy, name, f"demotion in epoch {held.epoch}")


def adopt_history(state: ClusterState, seen: Observation, policy: Policy) -> Decision | None:
    """Record the source's timelines. Each member then finds out whether it has diverged from them."""
    command = seen.source.adopt
    if command is None or state.standby_leader != seen.me.name or seen.contact_s is None:
        return None
    return Decision(f"recording timeline {command.timeline} of the source", (Propose(command),))


def leave_stray_timeline(state: ClusterState, seen: Observation, policy: Policy) -> Decision | None:
    """Clone a member that has followed a timeline of no source. The source may use that number later (R14)."""
    if state.standby_leader is None or not seen.source.astray or seen.notes.needs_clone:
        return None
    return Decision("PostgreSQL follows a timeline that the source does not have", (NoteNeedsClone(),))


def restartpoint(state: ClusterState, seen: Observation, policy: Policy) -> Decision | None:
    """Get the current timeline into the standby leader's control file, which pg_rewind reads (R15)."""
    held, instance, postmaster = state.appointment, seen.instance, seen.postmaster
    if state.standby_leader != seen.me.name or held is None or instance is None or postmaster is None:
        return None
    if instance.timeline != held.timeline or instance.checkpoint_timeline == held.timeline:
        return None
    purpose = f"restartpoint {postmaster.age_s // _RESTARTPOINT_EVERY_S:.0f}"
    awaited = any(member.rebuilding for member in state.members.values())
    if (
        not awaited
        or seen.checkpointing
        or seen.checkpointed_operation == purpose
        or wait_after_failed_checkpoint(seen)
    ):
        return None
    return Decision(f"running a restartpoint on timeline {held.timeline}", (Checkpoint(purpose),))
