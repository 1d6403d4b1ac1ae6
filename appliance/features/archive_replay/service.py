"""Search the archives for the replay before a promotion, and for its dry run (R34)."""

import math
from collections.abc import Iterator
from functools import partial

from appliance.cluster.archive_replay.commands import NoteArchiveEnd
from appliance.cluster.archive_replay.sources import running_replay
from appliance.cluster.archive_replay.values import ArchiveEnd, ArchiveReplay
from appliance.cluster.values import Position
from appliance.frozen import replace
from appliance.ha.model.archive_search import ArchiveSearched, SearchArchive
from appliance.ha.model.reports import Report
from appliance.node.features.service import IsCurrent, Job, Node, Runtime, Service
from appliance.node.instance import archive_search
from appliance.postgres.datadir.control import read_control
from appliance.postgres.util.errors import PostgresError
from appliance.status.snapshot import NodeSnapshot

_PROPOSE_LIMIT_S = 2.0
_RETRY_S = 0.5


class ArchiveReplayService(Service):
    def __init__(self, node: Node, runtime: Runtime) -> None:
        super().__init__(node, runtime)
        self._is_searching = False
        self._result: NoteArchiveEnd | None = None

    def plan(self, snapshot: NodeSnapshot) -> Iterator[Job]:
        replay = running_replay(snapshot.state)
        if replay is not None and replay.member == snapshot.node and replay.found is None:
            # Each request to the archive has a timeout.
            yield Job("search", partial(self._search_and_propose, snapshot, replay), math.inf, replay.election)

    def amend(self, report: Report) -> Report:
        return replace(report, searches_archive=True) if self._is_searching else report

    def answer(self, _peer: str, _question: SearchArchive) -> ArchiveSearched:
        snapshot = self.runtime.snapshot
        report = snapshot.report if snapshot is not None else None
        if snapshot is None or report is None or not report.lsn:
            return ArchiveSearched(ArchiveEnd(problems=("the archive was not searched: PostgreSQL does not answer",)))
        own = report.vote.position if report.vote is not None else Position(report.timeline, report.lsn)
        return ArchiveSearched(self._search(snapshot, own))

    def _search_and_propose(self, snapshot: NodeSnapshot, replay: ArchiveReplay, is_current: IsCurrent) -> float:
        if self._result is None or self._result.election != replay.election:
            self._is_searching = True
            try:
                self._result = NoteArchiveEnd(replay.election, self._search(snapshot, replay.start))
            finally:
                self._is_searching = False
        if is_current():
            self.node.cluster.propose(self._result, _PROPOSE_LIMIT_S)
        return _RETRY_S  # the plan changes as soon as the log has the result

    def _search(self, snapshot: NodeSnapshot, own: Position) -> ArchiveEnd:
        config = self.node.config
        try:
            segment_bytes = read_control(self.node.local.binaries, config.postgresql.data_dir).wal_segment_bytes
            return archive_search.search_archives(config, snapshot.state, snapshot.policy, own, segment_bytes)
        except (PostgresError, OSError) as error:
            return ArchiveEnd(problems=(f"the archive was not searched: {error}",))
