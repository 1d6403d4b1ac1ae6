"""Search the archives for the replay before a promotion and for its dry run, and end a replay that stalls (R34)."""

import math
from collections.abc import Iterator
from functools import partial

from appliance.cluster.archive_replay.commands import EndReplay, NoteArchiveEnd
from appliance.cluster.archive_replay.values import ArchiveEnd, ArchiveReplay
from appliance.cluster.values import Position
from appliance.frozen import replace
from appliance.ha.model.activity import Activity, Work
from appliance.ha.model.backup.archive_search import (
    REPLAY_STALL_S,
    RETRY_S,
    SEARCH_LIMIT_S,
    ArchiveSearched,
    SearchArchive,
    stalled_result,
)
from appliance.ha.model.reports import Report
from appliance.node.features.service import IsCurrent, Job, Node, Runtime, Service
from appliance.node.instance import archive_search
from appliance.node.instance.archive_search import Search
from appliance.node.runtime.clock import boottime_s, wall_time
from appliance.postgres.util.errors import PostgresError
from appliance.status.snapshot import NodeSnapshot

_PROPOSE_LIMIT_S = 2.0
_RETRY_S = 0.5
_WATCH_LIMIT_S = 30.0
_DRY_RUN_LIMIT_S = SEARCH_LIMIT_S - 2.0
"""The answer must arrive while the Raft leader still waits for it."""
_REUSE_S = 5.0
"""`failover --yes` follows its dry run at once. An operator who repairs the archive in between takes longer."""


class ArchiveReplayService(Service):
    def __init__(self, node: Node, runtime: Runtime) -> None:
        super().__init__(node, runtime)
        self._is_searching = False
        self._stall = ReplayStall()
        self._result: NoteArchiveEnd | None = None
        self._in_vain: tuple[Position, ArchiveEnd, float] | None = None
        """the start, result and end time of the last dry run, if it was given up without finding any WAL"""

    def plan(self, snapshot: NodeSnapshot) -> Iterator[Job]:
        replay = snapshot.state.running_replay
        if replay is None or replay.member != snapshot.node:
            return
        if replay.found is None:
            # The search has its own limit.
            yield Job("search", partial(self._search_and_propose, snapshot, replay), math.inf, replay.election)
        elif replay.found.position is not None:
            yield Job("watch", partial(self._end_if_stalled, replay), _WATCH_LIMIT_S, replay.election)

    def amend(self, report: Report) -> Report:
        return replace(report, searches_archive=True) if self._is_searching else report

    def answer(self, _peer: str, _question: SearchArchive) -> ArchiveSearched:
        snapshot = self.runtime.snapshot
        report = snapshot.report if snapshot is not None else None
        if snapshot is None or report is None or not report.lsn:
            return ArchiveSearched(ArchiveEnd(problems=("the archive was not searched: PostgreSQL does not answer",)))
        own = report.vote.position if report.vote is not None else Position(report.timeline, report.lsn)
        search = self._search(snapshot, own, _DRY_RUN_LIMIT_S)
        in_vain = search.gave_up and search.found.position is None
        self._in_vain = (own, search.found, boottime_s()) if in_vain else None
        return ArchiveSearched(search.found)

    def _search_and_propose(self, snapshot: NodeSnapshot, replay: ArchiveReplay, is_current: IsCurrent) -> float:
        if self._result is None or self._result.election != replay.election:
            self._is_searching = True
            try:
                self._result = NoteArchiveEnd(replay.election, self._find_end(snapshot, replay.start))
            finally:
                self._is_searching = False
        if is_current():
            self.node.cluster.propose(self._result, _PROPOSE_LIMIT_S)
        return _RETRY_S  # the plan changes as soon as the log has the result

    def _find_end(self, snapshot: NodeSnapshot, own: Position) -> ArchiveEnd:
        """Do not wait a second time for an archive that the dry run has just given up."""
        if (in_vain := self._in_vain) is not None:
            start, found, ended_s = in_vain
            if start == own and boottime_s() - ended_s <= _REUSE_S:
                return found
        return self._search(snapshot, own, math.inf).found

    def _search(self, snapshot: NodeSnapshot, own: Position, total_s: float) -> Search:
        config, binaries = self.node.config, self.node.local.binaries
        try:
            return archive_search.search_archives(config, snapshot.state, snapshot.policy, own, binaries, total_s)
        except (PostgresError, OSError) as error:
            return Search(ArchiveEnd(problems=(f"the archive was not searched: {error}",)))

    def _end_if_stalled(self, replay: ArchiveReplay, is_current: IsCurrent) -> float:
        snapshot = self.runtime.snapshot
        report = snapshot.report if snapshot is not None else None
        if report is not None and self._stall.has_stalled(replay, report, boottime_s()) and is_current():
            result = stalled_result(replay, Position(report.timeline, report.replayed_lsn))
            self.node.cluster.propose(EndReplay(replay.election, result, at=wall_time()), _PROPOSE_LIMIT_S)
        return _RETRY_S


class ReplayStall:
    """Tells a replay that cannot go on from one that is slow (R34).

    It follows this member's replay position, and counts only the time in which PostgreSQL responds.
    """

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
