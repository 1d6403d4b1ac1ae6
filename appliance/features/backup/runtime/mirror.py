"""Archive the primary's WAL to the second repository, independently of PostgreSQL's archiver.

A segment comes from pg_wal, which keeps it while the first repository fails. Otherwise it comes from the first
repository, so a failing second one retains no WAL. A segment that neither has becomes a gap.
"""

import tempfile
from functools import partial
from itertools import islice, takewhile
from pathlib import Path

from appliance.cluster.backup.values import Catalog
from appliance.features.backup.host import prepare
from appliance.features.backup.jobs.specs import Listing
from appliance.features.backup.repository import Repository
from appliance.features.backup.runtime.archive import IDLE_LIST_EVERY_S, PUSHES_PER_ROUND, ArchiveWatch
from appliance.features.backup.runtime.context import Context, listing_of
from appliance.features.backup.windows import History
from appliance.frozen import frozen, replace
from appliance.ha.model.observation import Alert
from appliance.node.runtime.clock import boottime_s
from appliance.postgres.datadir.control import read_control
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.parallel import in_order
from appliance.postgres.wal.archive_status import segment_start
from appliance.postgres.wal.timeline_history import history_path, real_histories
from appliance.status.snapshot import NodeSnapshot, is_primary

_LATE_S = 300.0
_RETRY_S = 60.0
_NEXT_ROUND_S = 5.0


@frozen
class _Position:
    stanza: str
    history: History
    segment: int
    """the next one to push"""


class Mirror(ArchiveWatch):
    """`push_new` runs on a thread of its own."""

    second = True

    def __init__(self, context: Context) -> None:
        super().__init__(context)
        self._position: _Position | None = None
        self._mirror_problem = ""
        self._round_s: float | None = None
        """when the running round started"""
        self._first_failed_s = self._refilled_s = -_RETRY_S

    @property
    def alerts(self) -> tuple[Alert, ...]:
        late = (began_s := self._round_s) is not None and boottime_s() - began_s > _LATE_S
        problem = self._mirror_problem or f"it is more than {_LATE_S:g} s behind" * late
        hint = "fix the access to it; the missing WAL is then copied from the first repository"
        own = Alert("backup.repository", f"cannot archive to the second backup repository: {problem}", hint)
        return super().alerts or (own,) * bool(problem)

    def _listing(self, snapshot: NodeSnapshot) -> Listing:
        listing, at = super()._listing(snapshot), self._current(snapshot)
        return listing if at is None else replace(listing, settled_lsn=at.segment * at.history.segment_bytes)

    def _current(self, snapshot: NodeSnapshot) -> _Position | None:
        at, appointment, backups = self._position, snapshot.state.appointment, snapshot.state.backups
        valid = (
            at
            and appointment
            and backups.catalog
            and (at.stanza, at.history.timeline) == (backups.stanza, appointment.timeline)
        )
        return at if valid and is_primary(snapshot) else None

    def _archived_lsn(self) -> int:
        return at.segment * at.history.segment_bytes if (at := self._current(self._snapshot)) else 0

    def _is_archived(self, name: str, segment_bytes: int, /) -> bool:
        return self._archived_lsn() > (segment_start(name, segment_bytes) or 0)

    def _is_settled(self, name: str, segment_bytes: int, /) -> bool:
        """Other members tell a gap from a push in progress only by the catalog, so have it listed."""
        snapshot = self._snapshot
        if (listing_of(snapshot.state, snapshot.reports).settled_lsn or 0) > (segment_start(name, segment_bytes) or 0):
            return True
        if self._is_archived(name, segment_bytes):
            self._checked_s = -IDLE_LIST_EVERY_S
        return False

    def push_new(self) -> None:
        snapshot = self._snapshot
        catalog, instance, self._position = (
            snapshot.state.backups.catalog,
            snapshot.observation.instance,
            self._current(snapshot),
        )
        if not is_primary(snapshot) or instance is None or catalog is None or catalog.timeline != instance.timeline:
            self._mirror_problem = ""
            return
        self._round_s = boottime_s()
        try:
            prepare(self._context.config, second=True)
            at = self._position = self._position or self._first_position(snapshot, catalog, instance.lsn)
            size = at.history.segment_bytes
            new = range(max(at.segment, catalog.archived_lsn // size), instance.lsn // size)
            wanted = takewhile(lambda _: self._current(self._snapshot), new)
            for segment, _ in in_order(partial(self._copy, at), wanted, self._at_once(size)):
                self._position = replace(at, segment=segment + 1)
            self._mirror_problem = ""
        except (PostgresError, OSError) as error:
            if not self._mirror_problem:  # a former primary may have pushed the segment, with other padding
                self._listed = ((), 0)
            self._mirror_problem = str(error)
        finally:
            self._round_s = None

    def _first_position(self, snapshot: NodeSnapshot, catalog: Catalog, lsn: int) -> _Position:
        """Push the history files first. A placeholder must not replace the file of a timeline that was opened."""
        context, listing = self._context, listing_of(snapshot.state, snapshot.reports)
        opened = {each.number for each in snapshot.state.timelines if each.switch_lsn is not None}
        assigned = {each.number for each in snapshot.state.timelines}
        for number in sorted(real_histories(context.wal_dir, 0) | (assigned - opened), reverse=True):
            if number <= listing.timeline:
                self._push(listing.stanza, history_path(context.wal_dir, number).name)
        size = read_control(context.binaries, context.config.postgresql.data_dir).wal_segment_bytes
        # A backup waits for the segment before its first one too.
        segment = catalog.archived_lsn // size or lsn // size - 1
        return _Position(listing.stanza, History(listing.timeline, listing.forks or (), size), segment)

    def _fill_gaps(self, snapshot: NodeSnapshot, now_s: float) -> None:
        super()._fill_gaps(snapshot, now_s)
        at, backups = self._current(snapshot), snapshot.state.backups
        if at is None or backups.catalog is None or now_s - self._refilled_s < _RETRY_S:
            return
        self._refilled_s, size, damaged = now_s, at.history.segment_bytes, {each.name for each in backups.damage}
        windows = (self._context.snapshot.state.backups.catalog or Catalog(0, 0.0)).windows
        parts = (
            (max(g.start_lsn, w.start_lsn), min(g.end_lsn, w.end_lsn)) for g in backups.catalog.gaps for w in windows
        )
        missing = (n for start_lsn, end_lsn in parts for n in range(start_lsn // size, end_lsn // size))
        wanted = islice((n for n in missing if at.history.file_of(n) not in damaged), PUSHES_PER_ROUND)
        for _, copied in in_order(partial(self._from_first, at), wanted, self._at_once(size)):
            if copied:  # the next round follows the next listing
                self._listed, self._refilled_s = ((), 0), boottime_s() - _RETRY_S + _NEXT_ROUND_S

    def _copy(self, at: _Position, segment: int) -> bool:
        name = at.history.file_of(segment)
        return ((self._context.wal_dir / name).exists() and self._push(at.stanza, name)) or self._from_first(
            at, segment
        )

    def _from_first(self, at: _Position, segment: int) -> bool:
        first, site, size = self._context.snapshot.state.backups, self._context.site, at.history.segment_bytes
        catalog = first.catalog or Catalog(0, 0.0)
        listed = any(each.start_lsn // size <= segment < each.end_lsn // size for each in catalog.windows)
        if not (listed or segment * size >= catalog.archived_lsn) or boottime_s() - self._first_failed_s < _RETRY_S:
            return False
        with tempfile.TemporaryDirectory(prefix="query-", dir=site.directory) as place:
            file = Path(place, at.history.file_of(segment))
            try:
                Repository(site, first.stanza).fetch(file.name, file)
            except PostgresError:
                self._first_failed_s = boottime_s()
                return False
            Repository(site, at.stanza).push(file)
        return True
