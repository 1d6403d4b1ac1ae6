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


def stop_for_restore(state: ClusterState, seen: Observation, policy: Policy) -> Decision | None:
    """Stop the primary and release its lease once the restored directory is ready."""
    restore, held = state.restore_in(Phase.STOPPING), appointed(state, seen)
    if restore is None:
        return None
    name = f"restore {restore.id}"
    if held is None:  # the restoring standby stops next, while no member accepts writes
        prepares = restore.target == seen.me.name and state.lease is LeaseStatus.HELD and state.pause is None
        return checkpoint_first(seen, restore.id, name) if prepares else None
    if seen.postmaster is not None and state.pause is not None:
        return stop(state, seen, policy, name)  # the pause postpones it, so a checkpoint would be wasted
    if seen.postmaster is not None:
        return stop_after_checkpoints(state, seen, policy, name, restore.id)
    if state.lease is not LeaseStatus.HELD:
        return Decision(f"{name}: PostgreSQL is stopped")
    return release_after_stop(state, seen, held, name)


def install_restored(state: ClusterState, seen: Observation, policy: Policy) -> Decision | None:
    """Move the restored directory into place after the log has made it the cluster's data."""
    held = appointed(state, seen)
    if held is None or held.timeline != state.backups.restored_timeline:
        return None
    if held.incarnation in {seen.directory.incarnation, seen.directory.laid_aside}:
        # After `--delta`, an install job that was killed at its end leaves the old directory's mark, which bars a vote.
        unmark = Decision("the restored data directory is installed", (NoteNeedsClone(needed=False),))
        return unmark if seen.notes.needs_clone else None
    reason = "installing the restored data directory"
    if seen.postmaster is not None:
        return stop(state, seen, policy, reason)
    return Decision(reason, (InstallRestored(held.incarnation),))


def stop_superseded(state: ClusterState, seen: Observation, policy: Policy) -> Decision | None:
    """Stop serving reads from the data that a restore has replaced. `startup.rebuild` then replaces the directory."""
    if seen.postmaster is None or me(state, seen).incarnation:
        return None
    if not 0 < seen.directory.timeline < state.backups.restored_timeline:
        return None
    return stop(state, seen, policy, "a restore has replaced these data")


def yield_directory(state: ClusterState, seen: Observation, policy: Policy) -> Decision | None:
    """Give up this standby's directory for a restore with `--delta`, in the same steps as for a clone (R13)."""
    restore = state.restore_in(Phase.RUNNING, Phase.STOPPING)
    if restore is None or restore.task is None or not restore.task.delta or restore.target != seen.me.name:
        return None
    if is_given_up(state, seen):
        return Decision(f"restore {restore.id} reuses the data directory")
    if seen.notes.needs_clone or appointed(state, seen) is not None:
        return None
    return Decision(f"restore {restore.id}: giving up the data directory", (NoteNeedsClone(),))


def is_given_up(state: ClusterState, seen: Observation) -> bool:
    """Return whether no election counts on this directory any more, and nothing runs in it."""
    idle = seen.postmaster is None and not seen.directory.stray_pid and seen.job is None
    return idle and me(state, seen).rebuilding and not seen.directory.incarnation


def restore_standby(state: ClusterState, seen: Observation, policy: Policy) -> Decision | None:
    """Take a requested copy from the repository instead of from a member."""
    found = state.turn(seen.me.name, OperationKind.REINIT)
    if found is None or (task := found[0].task) is None or task.plan is None or not is_given_up(state, seen):
        return None
    if state.lease is not LeaseStatus.HELD or not state.has_source or seen.contact_s is None:
        return None
    action = RestoreStandby(task.plan, task.delta, keeps_present(state, seen, seen.replaced_kept_s or 0.0))
    return Decision(f"restoring backup {task.plan.backup.label}", (action,))


def restore_first(state: ClusterState, seen: Observation, policy: Policy) -> Decision | None:
    """Create a new cluster's first data directory from a backup. `startup.initialise` then records it."""
    plan, begun = state.bootstrap_plan, state.bootstrap
    if plan is None or begun is None or begun.node != seen.me.name or seen.contact_s is None:
        return None
    if seen.directory.kind not in {DirectoryKind.MISSING, DirectoryKind.EMPTY}:
        return None
    return Decision(f"restoring backup {plan.backup.label} of stanza {plan.stanza}", (RestoreFirst(plan),))
