"""A member's rule for an archived record that PostgreSQL cannot apply before a promotion (R34)."""

from typing import ClassVar

from appliance.cluster.archive_replay.commands import EndReplay
from appliance.cluster.archive_replay.sources import last_replay
from appliance.cluster.config import Policy
from appliance.cluster.lsn import format_lsn
from appliance.cluster.state import ClusterState
from appliance.frozen import frozen
from appliance.ha.model.actions import Decision, FeatureAction, Pledge, Propose
from appliance.ha.model.observation import Observation


@frozen
class DiscardFetchedWal(FeatureAction):
    """End the WAL of these timelines at `lsn`, or where the data files need it. The archive still has the rest."""

    needs_disk: ClassVar[bool] = True
    lsn: int
    first_timeline: int
    last_timeline: int


def give_up_replay(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """End the replay, and remove the WAL that was not applied, so that PostgreSQL starts and the promotion goes ahead.

    This comes before the next pledge, so no vote has counted the removed WAL (R6). The member's own WAL always stays.
    """
    replay, failed = last_replay(state), observation.failed_start
    if replay is None or replay.member != observation.me.name or observation.notes.pledge != replay.election:
        return None
    if (
        replay.found is None
        or replay.found.position is None
        or state.election is None
        or observation.postmaster is not None
    ):
        return None
    is_running = state.running_replay is not None
    if failed is not None and failed.in_recovery:
        if 0 < failed.record_lsn < replay.start.lsn:
            return None
        lsn = failed.record_lsn or replay.start.lsn
        where = f"the record at {format_lsn(lsn)}" if failed.record_lsn else "a record"
        reason = (
            f"{replay.member} has replayed only a part of the archive, because PostgreSQL cannot apply {where}:"
            f" {failed.error or 'see `appliance logs --postgres`'}; the archive still has the WAL that follows"
        )
    elif not is_running and replay.member not in replay.finished:
        # The fetched WAL may hold such a record, and after the pledge it could no longer be removed.
        lsn = replay.start.lsn
        reason = "the replay of the archive was interrupted; the next one fetches the rest again"
    else:
        return None
    if is_running:
        return Decision(reason, (Propose(EndReplay(replay.election, reason, at=observation.wall_time)),))
    discard = DiscardFetchedWal(lsn, replay.start.timeline, replay.found.timeline)
    return Decision(reason, (discard, Pledge(state.election.number)))
