"""Rules for data and local state from another history, after a quorum recovery (`raft recover`, R13a).

They may use the same epoch and timeline numbers as the current history, with another meaning. Raft rejects the old
journals. These rules do the same for the data directory and notes.json, and for data with another system identifier.
"""

from appliance.cluster.config import Policy
from appliance.cluster.state import ClusterState
from appliance.cluster.values import NodeRole
from appliance.ha.agent.stop import stop
from appliance.ha.model.actions import BeginNotes, Decision, MarkDirectory, NoteFenced, StopMode, StopPostgres
from appliance.ha.model.observation import Notes, Observation
from appliance.ha.model.predicates import is_writable, may_resume, me, same_cluster, strange


def stop_strange(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Stop PostgreSQL on data from another history or cluster, so that it is not read or copied as this cluster's."""
    reason = strange(state, observation)
    return None if reason is None or observation.postmaster is None else _end(state, observation, reason, policy)


def take_kept(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Restore the ID of a directory that the recovery kept although notes.json was lost. Its pledges no longer bind."""
    number, directory = state.recovery.number, observation.directory
    laid_aside = directory.laid_aside
    if not laid_aside or directory.recovery == number or laid_aside not in state.recovery.kept.values():
        return None
    if observation.postmaster is not None or directory.system_identifier != state.system_identifier:
        return None
    return Decision(f"the data directory was kept by quorum recovery {number}", (MarkDirectory(laid_aside, number),))


def begin_notes(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Keep local state from before the last recovery only if its data directory was kept; otherwise set it aside.

    Its epochs may stay above those of the new history for a long time, which would block the node. Nothing depends on
    it any more, because the data that pledged or was fenced does not count. A directory that was kept without its
    journal may have such state too, which records decisions of the lost majority.
    """
    number = state.recovery.number
    if not state.initialised or observation.notes.recovery == number or me(state, observation).role is NodeRole.WITNESS:
        return None
    if observation.directory.problem:
        if observation.upgrade is not None and observation.upgrade.converts:
            return None  # R22: `upgrade.change_generation` restores the control file first
        return Decision(
            f"{observation.directory.problem}; notes.json cannot be checked until the data directory is readable"
        )
    if observation.directory.incarnation in state.recovery.kept.values() and not _ahead(state, observation.notes):
        return Decision(f"notes.json remains valid after quorum recovery {number}", (BeginNotes(number, keep=True),))
    reason = f"setting notes.json aside because it is not from the history of quorum recovery {number}"
    if observation.postmaster is not None:
        return _end(state, observation, reason, policy)
    return Decision(reason, (BeginNotes(number, keep=False),))


def _ahead(state: ClusterState, notes: Notes) -> bool:
    latest = max(notes.epoch, notes.pledge, notes.fenced_epoch, notes.promised_epoch)
    return latest > state.epoch or notes.sync_version > state.sync_now.version


def mark_kept(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Mark a kept directory with the recovery number, which survives the loss of its ID and passes to its copies."""
    number = state.recovery.number
    if not state.initialised or not same_cluster(state, observation) or observation.directory.recovery == number:
        return None
    return Decision(
        f"the data directory was kept by quorum recovery {number}",
        (MarkDirectory(observation.directory.incarnation, number),),
    )


def refuse_strange(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Report data from another history or cluster. It is never started, and only an operator may remove it (R12)."""
    reason = strange(state, observation)
    return None if reason is None else Decision(reason)


def _end(state: ClusterState, observation: Observation, reason: str, policy: Policy) -> Decision:
    if not is_writable(observation):
        return stop(state, observation, policy, reason)
    appointment = may_resume(state, observation)
    fence = () if appointment is None else (NoteFenced(appointment.epoch),)
    return Decision(f"{reason}: stopping PostgreSQL", (StopPostgres(StopMode.IMMEDIATE), *fence))
