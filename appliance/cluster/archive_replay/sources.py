"""Which archives may have WAL that the members lack, and whether one is being replayed."""

from appliance.cluster.archive_replay.values import ArchiveReplay
from appliance.cluster.config import Policy
from appliance.cluster.state import ClusterState


def last_replay(state: ClusterState) -> ArchiveReplay | None:
    """Return the replay that has begun since the last appointment, if any."""
    replay = state.archive_replay
    is_current = replay is not None and state.appointment is not None and replay.epoch == state.appointment.epoch
    return replay if is_current else None


def replayed_timeline(state: ClusterState, member: str, pledge: int) -> int | None:
    """Return the timeline that this member is to restore from the archive now, or None.

    A restarted node can see an older state. With a later pledge it may already have voted, so it reads nothing (R6).
    """
    replay = state.running_replay
    if replay is None or replay.member != member or replay.election != pledge:
        return None
    return None if replay.found is None or replay.found.position is None else replay.found.timeline


def follows_recovery(state: ClusterState) -> bool:
    """Return whether no primary has been elected since the last quorum recovery."""
    return state.recovery.number > (state.history[-1].recovery if state.history else 0)


def promotes_site(state: ClusterState) -> bool:
    """Return whether the next primary would be the first one after the other site's."""
    return state.site is not None and state.last_primary is None


def stanzas(state: ClusterState) -> tuple[str, ...]:
    """Return the stanzas to which the last primary may have archived."""
    backups = state.backups
    if promotes_site(state):
        return (backups.stanza,) if backups.shared else ()
    before_recovery = state.recovery.stanzas if follows_recovery(state) else ()
    created = (each.stanza for each in backups.repositories if each.stanza and each.version)
    return (*before_recovery, *created)


def has_archive(state: ClusterState, policy: Policy) -> bool:
    return bool(policy.restore_command or (policy.backup.enabled and stanzas(state)))


def current_timeline(state: ClusterState) -> int:
    """Return the newest timeline that is known to have been opened."""
    appointment = state.appointment
    assert appointment is not None
    return appointment.timeline if appointment.opened else appointment.start.timeline


def may_follow(state: ClusterState, timeline: int) -> bool:
    """Return whether a later timeline in the archive continues the cluster's history, and was not abandoned."""
    appointment = state.appointment
    if appointment is None or timeline <= current_timeline(state):
        return False
    if timeline == appointment.timeline:  # its primary was lost before the log had the promotion
        return True
    # Only a lost majority or the other site can have assigned a number that this log does not know.
    return timeline > state.highest_timeline and (follows_recovery(state) or promotes_site(state))
