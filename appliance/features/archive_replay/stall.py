"""Tell a replay that cannot go on from one that is slow (R34)."""

from appliance.cluster.archive_replay.values import ArchiveReplay
from appliance.ha.model.activity import Activity, Work
from appliance.ha.model.backup.archive_search import REPLAY_STALL_S, RETRY_S
from appliance.ha.model.reports import Report


class ReplayStall:
    """Follows this member's replay position. It counts only the time in which PostgreSQL responds."""

    def __init__(self) -> None:
        self._position: tuple[int, int] | None = None
        """the replay's election, and the replayed LSN"""
        self._since_s = 0.0

    def has_stalled(self, replay: ArchiveReplay, report: Report, now_s: float) -> bool:
        position = (replay.election, report.replayed_lsn) if report.in_recovery else None
        if position is None or position != self._position:
            self._position = position
            self._since_s = now_s
        end = replay.found.position if replay.found is not None else None
        if end is None or report.replayed_lsn >= end.lsn:
            return False  # the Raft leader ends a complete replay
        return now_s - self._since_s > REPLAY_STALL_S and not _is_long_step(report.activity)


def _is_long_step(activity: Activity | None) -> bool:
    """Return whether one download or record is in progress. PostgreSQL pauses after a failure, which ends the work."""
    if activity is None or activity.work is not Work.REPLAY:
        return False
    return activity.seconds > RETRY_S + 1 and activity.stalled_s < REPLAY_STALL_S
