"""A member's part in restores from the backup repository (R19). The restore jobs are in appliance/features/backup."""

from appliance.cluster.config import Policy
from appliance.cluster.records import OperationKind, Phase
from appliance.cluster.state import ClusterState
from appliance.cluster.values import LeaseStatus
from appliance.ha.agent.fencing import release_after_stop
from appliance.ha.agent.startup import keeps_present
from appliance.ha.agent.stop import checkpoint_first, stop, stop_after_checkpoints
from appliance.ha.model.actions import Decision, NoteNeedsClone
from appliance.ha.model.backup.restore_actions import InstallRestored, RestoreFirst, RestoreStandby
from appliance.ha.model.disk.directory_kind import DirectoryKind
from appliance.ha.model.observation import Observation
from appliance.ha.model.predicates import appointed, me


def stop_for_restore(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Stop the primary and release its lease once the restored directory is ready."""
    restore, appointment = state.restore_in(Phase.STOPPING), appointed(state, observation)
    if restore is None:
        return None
    name = f"restore {restore.id}"
    if appointment is None:  # the restoring standby stops next, while no member accepts writes
        prepares = restore.target == observation.me.name and state.lease is LeaseStatus.HELD and state.pause is None
        return checkpoint_first(observation, restore.id, name) if prepares else None
    if observation.postmaster is not None and state.pause is not None:
        return stop(state, observation, policy, name)  # the pause postpones it, so a checkpoint would be wasted
    if observation.postmaster is not None:
        return stop_after_checkpoints(state, observation, policy, name, restore.id)
    if state.lease is not LeaseStatus.HELD:
        return Decision(f"{name}: PostgreSQL is stopped")
    return release_after_stop(state, observation, appointment, name)


def install_restored(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Move the restored directory into place after the log has made it the cluster's data."""
    appointment = appointed(state, observation)
    if appointment is None or appointment.timeline != state.backups.restored_timeline:
        return None
    if appointment.incarnation in {observation.directory.incarnation, observation.directory.laid_aside}:
        # After `--delta`, an install job that was killed at its end leaves the old directory's mark, which bars a vote.
        unmark = Decision("the restored data directory is installed", (NoteNeedsClone(needed=False),))
        return unmark if observation.notes.needs_clone else None
    reason = "installing the restored data directory"
    if observation.postmaster is not None:
        return stop(state, observation, policy, reason)
    return Decision(reason, (InstallRestored(appointment.incarnation),))


def stop_superseded(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Stop serving reads from the data that a restore has replaced. `startup.rebuild` then replaces the directory."""
    if observation.postmaster is None or me(state, observation).incarnation:
        return None
    if not 0 < observation.directory.timeline < state.backups.restored_timeline:
        return None
    return stop(state, observation, policy, "a restore has replaced these data")


def yield_directory(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Give up this standby's directory for a restore with `--delta`, in the same steps as for a clone (R13)."""
    restore = state.restore_in(Phase.RUNNING, Phase.STOPPING)
    if restore is None or restore.task is None or not restore.task.delta or restore.target != observation.me.name:
        return None
    if is_given_up(state, observation):
        return Decision(f"restore {restore.id} reuses the data directory")
    if observation.notes.needs_clone or appointed(state, observation) is not None:
        return None
    return Decision(f"restore {restore.id}: giving up the data directory", (NoteNeedsClone(),))


def is_given_up(state: ClusterState, observation: Observation) -> bool:
    """Return whether no election counts on this directory any more, and nothing runs in it."""
    idle = observation.postmaster is None and not observation.directory.stray_pid and observation.job is None
    return idle and me(state, observation).rebuilding and not observation.directory.incarnation


def restore_standby(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Take a requested copy from the repository instead of from a member."""
    found = state.turn(observation.me.name, OperationKind.REINIT)
    if found is None or (task := found[0].task) is None or task.plan is None or not is_given_up(state, observation):
        return None
    if state.lease is not LeaseStatus.HELD or not state.has_source or observation.contact_s is None:
        return None
    action = RestoreStandby(
        task.plan, task.delta, keeps_present(state, observation, observation.replaced_kept_s or 0.0)
    )
    return Decision(f"restoring backup {task.plan.backup.label}", (action,))


def restore_first(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Create a new cluster's first data directory from a backup. `startup.initialise` then records it."""
    plan, begun = state.bootstrap_plan, state.bootstrap
    if plan is None or begun is None or begun.node != observation.me.name or observation.contact_s is None:
        return None
    if observation.directory.kind not in {DirectoryKind.MISSING, DirectoryKind.EMPTY}:
        return None
    return Decision(f"restoring backup {plan.backup.label} of stanza {plan.stanza}", (RestoreFirst(plan),))
