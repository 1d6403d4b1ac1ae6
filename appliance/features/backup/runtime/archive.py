"""Keep the catalog current, fill gaps in the archive, and drop WAL before it fills the primary's disk (R18)."""

import os
import shutil
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import closing, suppress
from functools import partial
from itertools import islice
from pathlib import Path

from appliance import words
from appliance.cluster.backup.commands import NoteAssessedCatalog, NoteCatalog
from appliance.cluster.backup.values import Catalog, Gap
from appliance.cluster.lsn import format_lsn, parse_lsn
from appliance.cluster.records import Phase
from appliance.features.backup.host import prepare, wal_processes
from appliance.features.backup.jobs.specs import Listing, ListRepository, Result
from appliance.features.backup.repository import FOREIGN_MARK, Repository, Stanza
from appliance.features.backup.runtime.context import QUERY_LIMIT_S, Context, listing_of
from appliance.features.backup.runtime.local_segment import DamagedSegmentError, expect_sound
from appliance.features.backup.second import of_repository
from appliance.features.backup.soundness import FOREIGN
from appliance.features.backup.windows import History
from appliance.frozen import replace
from appliance.ha.model.disk.storage import YIELD_FLOORS, hoards, wal_floors
from appliance.ha.model.observation import Alert
from appliance.node.runtime.clock import boottime_s
from appliance.postgres.client.monitor import Monitor
from appliance.postgres.datadir.directory import inspect
from appliance.postgres.util import disk_space
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.parallel import in_order
from appliance.postgres.wal.archive_spool import end_prefetch, skip_push
from appliance.postgres.wal.archive_status import ArchiveStatus, segment_start
from appliance.postgres.wal.listing import WalFiles
from appliance.postgres.wal.pages import opened
from appliance.postgres.wal.segments import oldest_lsn
from appliance.status.snapshot import NodeSnapshot, is_primary

LIST_EVERY_S = 60.0
IDLE_LIST_EVERY_S = 300.0
_RETRY_S = 5.0
_PREPARE_EVERY_S = 10.0
FLUSH_LIMIT_S = 20.0
_SWITCH = "SELECT pg_walfile_name(pg_switch_wal()), pg_size_bytes(current_setting('wal_segment_size'))"
_POSITION = """
SELECT lsn, left(pg_walfile_name(lsn), 8), pg_size_bytes(current_setting('wal_segment_size'))
FROM pg_current_wal_flush_lsn() AS lsn
"""
_BEHIND = (
    "it has WAL from {} on that this primary has not written. If this host was reverted, restore those commits."
    " If a clone has archived them, delete their files"
)
PUSHES_PER_ROUND = 512
_COPIES_BYTES = 512 << 20


class BacklogError(PostgresError):
    """The archive advances, but has not reached the newest WAL."""


def awaits_inherited(snapshot: NodeSnapshot, segment_bytes: int) -> bool:
    """Return whether a new primary has yet to archive whole segments of its predecessor, which follow its own."""
    archived, appointment = snapshot.observation.archived, snapshot.state.appointment
    return archived is not None and appointment is not None and archived.lsn + segment_bytes <= appointment.start.lsn


def _switch(monitor: Monitor) -> tuple[str, int]:
    """Finish the current segment after a commit. Return its name and size."""
    monitor.execute("SELECT pg_current_xact_id()", limit_s=FLUSH_LIMIT_S)
    ((name, size),) = monitor.execute(_SWITCH, limit_s=FLUSH_LIMIT_S)
    return name or "", int(size or 0)


def _is_provisional(catalog: Catalog, listing: Listing, *, moved: bool) -> bool:
    """Return whether the last window is about to grow. On a new timeline, it lacks the segment of the fork at first."""
    before_fork = any(catalog.archived_lsn <= fork.lsn for fork in listing.forks or ())
    return catalog.open_gap is not None or catalog.timeline != listing.timeline or (moved and before_fork)


class ArchiveWatch:
    """`step` runs on one thread, which may wait for the repository. The other methods are callable from any thread."""

    second = False

    def __init__(self, context: Context) -> None:
        self._context = context
        self._prepared_s = self._checked_s = self._pushed_s = -IDLE_LIST_EVERY_S
        self._unsettled_s = 0.0
        """since when the catalog has needed frequent listings, which become rarer with time"""
        self._listed: tuple[object, int] = ((), 0)
        """the occasion and the archived position of the last listing"""
        self._host_problem = self._problem = self._push_problem = ""
        self._unsound: set[tuple[str, str]] = set()
        """the damaged segments in pg_wal, with the ID of their data directory"""
        self._tablespaces_s: float | None = None
        """when pg_tblspc last changed, as of the last listing"""
        self._was_current = False
        """this process has run with all archived WAL. Otherwise this host may be the clone, or was reverted"""
        self.version = ""

    @property
    def _snapshot(self) -> NodeSnapshot:
        return of_repository(self._context.snapshot, second=self.second)

    def _listing(self, snapshot: NodeSnapshot) -> Listing:
        return listing_of(snapshot.state, snapshot.reports)

    @property
    def alerts(self) -> tuple[Alert, ...]:
        problem = self._host_problem or self._problem or self._push_problem
        hint = "fix this member's access to the repository, then run `appliance backup check`"
        message = f"cannot use the {'second ' * self.second}backup repository: {problem}"
        return (Alert("backup.repository", message, hint),) if problem else ()

    def step(self) -> None:
        snapshot, now_s = self._snapshot, boottime_s()
        if not snapshot.policy.backup.enabled:
            self._host_problem = self._problem = self._push_problem = ""
            return
        if now_s - self._prepared_s >= _PREPARE_EVERY_S:
            self._prepared_s, self._host_problem = now_s, self._prepare()
        if self._host_problem or not snapshot.state.backups.stanza:
            return
        if (instance := snapshot.observation.instance) is not None and (instance.streaming or not instance.in_recovery):
            end_prefetch(self._context.config.postgresql.data_dir)
        try:
            self._fill_gaps(snapshot, now_s)
        except (PostgresError, OSError, ValueError) as error:
            # List anyway: another member may have pushed the segment, with other padding after a WAL switch.
            if str(error) != self._push_problem:
                self._listed = ((), 0)
            self._push_problem, self._pushed_s = str(error), boottime_s()
        try:
            if is_primary(snapshot):
                self._as_primary(snapshot, now_s)
            elif snapshot.state.standby_leader == snapshot.node and snapshot.state.backups.shared:
                self._as_standby_leader(snapshot, now_s)
            else:
                self._as_standby(snapshot, now_s)
        except (PostgresError, OSError, ValueError) as error:
            self._problem, self._checked_s = str(error), boottime_s()

    def _prepare(self) -> str:
        try:
            prepare(self._context.config, second=self.second)
            self.version = Repository(self._context.site).version()
        except PostgresError as error:
            return str(error)
        return ""

    def _as_primary(self, snapshot: NodeSnapshot, now_s: float) -> None:
        backups, listing = snapshot.state.backups, self._listing(snapshot)
        catalog, age_s = backups.catalog, now_s - self._checked_s
        if listing.settled_lsn is None or (self._problem and age_s < _RETRY_S):
            return
        failed = [each.id for each in snapshot.state.operations if each.task is not None and each.phase is Phase.FAILED]
        spaces_s = (self._context.config.postgresql.data_dir / "pg_tblspc").stat().st_mtime
        # A task may have found damage, and a new tablespace ends the window.
        occasion = (backups.stanza, listing.timeline, backups.last_backup, backups.last_verify, failed[-1:], spaces_s)
        moved = listing.settled_lsn != self._listed[1]
        is_refused = any(
            alert.code == "archive.failing" for alert in snapshot.report.alerts
        )  # perhaps for a foreign file
        unsettled = catalog is None or self._problem or is_refused or _is_provisional(catalog, listing, moved=moved)
        self._unsettled_s = self._unsettled_s if unsettled and occasion == self._listed[0] else now_s
        soon_s = min(max(_RETRY_S, (now_s - self._unsettled_s) / 4), LIST_EVERY_S)
        every_s = soon_s if unsettled else LIST_EVERY_S if moved else IDLE_LIST_EVERY_S
        if occasion == self._listed[0] and age_s < every_s and (catalog is not None or age_s < 1):
            return
        if self._tablespaces_s not in {None, spaces_s}:
            self.flush(strict=False)
        elif occasion != self._listed[0] and catalog is not None and catalog.backups:
            self._extend_window(catalog)
        self._tablespaces_s = spaces_s
        self._checked_s = now_s
        self.relist(QUERY_LIMIT_S)
        self._listed, self._problem = (occasion, listing.settled_lsn), ""

    def _extend_window(self, catalog: Catalog) -> None:
        """Archive a commit after a new backup. Without one, no time after it could be restored."""
        if catalog.windows and catalog.windows[-1].end_s <= catalog.backups[-1].finished_s + 1:
            time.sleep(min(2.0, max(0.0, catalog.backups[-1].finished_s + 1.1 - time.time())))
            self.flush(strict=False)

    def _as_standby_leader(self, snapshot: NodeSnapshot, now_s: float) -> None:
        """List the shared stanza when the other site's windows have changed."""
        peer, age_s = snapshot.observation.linked.site.peer, now_s - self._checked_s
        occasion = (self._listing(snapshot).timeline, snapshot.state.backups.stanza, peer and peer.windows)
        if age_s >= (IDLE_LIST_EVERY_S if occasion == self._listed[0] and not self._problem else _RETRY_S):
            self._checked_s = now_s
            self.relist(QUERY_LIMIT_S)
            self._listed, self._problem = (occasion, 0), ""

    def _as_standby(self, snapshot: NodeSnapshot, now_s: float) -> None:
        """Check that this member could archive after a failover."""
        self._was_current |= snapshot.report.streaming
        every_s = 2 * _RETRY_S if self._problem else LIST_EVERY_S
        if snapshot.state.backups.catalog is None or now_s - self._checked_s < every_s:
            return
        self._checked_s, stanza = now_s, snapshot.state.backups.stanza
        found = stanza in Repository(self._context.site, stanza).stanzas()
        self._problem = "" if found else f"stanza {stanza} is not in the repository; is it mounted and shared?"

    def relist(self, limit_s: float, verify_s: float = 0.0) -> Result:
        """List the repository and record the result. Only the leader calls this."""
        snapshot = self._snapshot
        backups = snapshot.state.backups
        # A stanza that has disappeared is not created again: its path may be an empty mount point.
        spec = ListRepository(self._listing(snapshot), backups.version == 0 and is_primary(snapshot), verify_s)
        result = self._context.query(spec, limit_s)
        assert result.catalog is not None
        if is_primary(snapshot) and self._disown(spec.listing, result.catalog):
            result = self._context.query(replace(spec, listing=self._listing(self._snapshot)), limit_s)
        assert result.catalog is not None
        self._context.propose(
            NoteAssessedCatalog(backups.stanza, backups.version, result.catalog, result.damage, result.pinned)
        )
        return result

    def _disown(self, listing: Listing, catalog: Catalog) -> bool:
        """Mark the listed segments that this primary has not written, and pass over them. Return whether there are any.

        One that it has archived is its own, because pgBackRest refuses other content under a stored name.
        """
        if listing.settled_lsn is None:
            return False
        if catalog.archived_lsn <= listing.settled_lsn:
            self._was_current = True
            return False
        repository = Repository(self._context.site, listing.stanza)
        with closing(self._monitor()) as monitor:
            ((position, timeline, size_text),) = monitor.execute(_POSITION, limit_s=FLUSH_LIMIT_S)
            lsn, size = parse_lsn(position or ""), int(size_text or 0)
            if int(timeline or "0", 16) != catalog.timeline:
                return False
            history = History(listing.timeline, listing.forks or (), size)
            numbers = range(listing.settled_lsn // size, catalog.archived_lsn // size)[:PUSHES_PER_ROUND]
            waiting = {n: name for n in numbers if not self._is_archived(name := history.file_of(n), size)}
            ahead = [name for number, name in waiting.items() if number >= lsn // size]
            finished = [name for name in waiting.values() if name not in ahead]
            # The archiver stops at each foreign one in turn, but the mirror would skip them.
            compared = finished[:1] if self._was_current and not self.second else finished
            if (stanza := repository.describe()) is None:
                raise PostgresError(f"stanza {listing.stanza} is not in the repository; is it mounted?")
            known = marked(repository, stanza, list(waiting.values()))  # this process may have been killed since
            files = [self._context.wal_dir / name for name in compared if name not in known]
            foreign = sorted({*known, *ahead, *differing(repository, stanza, files, self._at_once(size))})
            if not foreign:
                self._was_current = True
                return False
            has_later_backup = any(each.stop_lsn > lsn for each in catalog.backups if each.timeline == catalog.timeline)
            if has_later_backup or not (self._was_current or known):
                raise PostgresError(_BEHIND.format(foreign[0]))
            for name in foreign:
                repository.mark(name, FOREIGN_MARK)
                self._context.events.emit("backup.error", "error", error=f"{name}: {FOREIGN}")
                if not self.second:
                    skip_push(self._context.config.postgresql.data_dir, name)
            # A new backup needs free names, also for the segment before its first one. This wakes the archiver too.
            for _ in range(len(ahead) + 1):
                _switch(monitor)
        return True

    def _monitor(self) -> Monitor:
        section = self._context.config.postgresql
        return Monitor(section.socket_dir, section.port)

    def flush(self, *, strict: bool = True) -> str:
        """Archive a new commit, so that every earlier moment can be restored. Return the segment's name."""
        until_s = time.monotonic() + FLUSH_LIMIT_S
        with closing(self._monitor()) as monitor:
            name, segment_bytes = _switch(monitor)
        first_lsn = self._archived_lsn()
        done = self._is_settled if strict else self._is_archived
        while not done(name, segment_bytes) and time.monotonic() < until_s:
            time.sleep(0.02)
        if not strict or done(name, segment_bytes):
            return name
        if not 0 < first_lsn < (lsn := self._archived_lsn()):
            raise PostgresError(
                f"segment {name} was not archived within {FLUSH_LIMIT_S:g} s; see `appliance logs --postgres`"
            )
        left_bytes = max(0, (segment_start(name, segment_bytes) or 0) - lsn) + segment_bytes
        left_s = FLUSH_LIMIT_S * left_bytes / (lsn - first_lsn)
        raise BacklogError(f"the archive is {words.size(left_bytes)} behind, which takes about {words.span(left_s)}")

    def _archived_lsn(self) -> int:
        return archived.lsn if (archived := self._snapshot.observation.archived) is not None else 0

    def _is_archived(self, name: str, segment_bytes: int, /) -> bool:
        if self._archived_lsn() >= (segment_start(name, segment_bytes) or 0) + segment_bytes:
            return True  # a checkpoint may have removed the marker
        return (self._context.wal_dir / "archive_status" / f"{name}.done").exists()

    def _is_settled(self, name: str, segment_bytes: int, /) -> bool:
        """Return whether a restore can rely on all WAL up to this segment."""
        return self._is_archived(name, segment_bytes) and not awaits_inherited(self._snapshot, segment_bytes)

    def _at_once(self, segment_bytes: int) -> int:
        """Return the number of parallel pushes. Each opens its own connection, and needs space for a copy."""
        config = self._context.config
        space_bytes = min(_COPIES_BYTES, disk_space.measure(config.backup_dir).free_bytes // 4)
        return max(1, min(2 * wal_processes(config), space_bytes // segment_bytes))

    def _fill_gaps(self, snapshot: NodeSnapshot, now_s: float) -> None:
        """Archive the missing segments that this member still has."""
        catalog, instance = snapshot.state.backups.catalog, snapshot.observation.instance
        if catalog is None or not catalog.gaps or snapshot.state.standby_leader is not None:
            self._push_problem = ""
            return
        if now_s - self._pushed_s < _RETRY_S or instance is None:
            return
        listing, member = listing_of(snapshot.state, snapshot.reports), snapshot.state.members.get(snapshot.node)
        current = member is not None and member.incarnation == snapshot.observation.directory.incarnation != ""
        control = inspect(self._context.config.postgresql.data_dir, self._context.binaries).control
        if not current or control is None or not instance.timeline == listing.timeline == catalog.timeline:
            return
        self._pushed_s, size = now_s, control.wal_segment_bytes
        history = History(listing.timeline, listing.forks or (), size)
        damaged = {each.name for each in snapshot.state.backups.damage}  # pgBackRest replaces no file
        present = _present(self._context.wal_dir, history, catalog.gaps, instance.lsn)
        incarnation = snapshot.observation.directory.incarnation
        damaged |= {name for name, directory in self._unsound if directory == incarnation}
        names = islice((name for name in present if name not in damaged), PUSHES_PER_ROUND)
        for name, pushed in in_order(partial(self._fill, listing.stanza, incarnation), names, self._at_once(size)):
            if pushed:
                self._context.events.emit("archive.filled", segment=name)
                self._listed = ((), 0)
        self._push_problem = ""

    def _fill(self, stanza: str, incarnation: str, name: str) -> bool:
        try:
            return self._push(stanza, name, verifies=True)
        except DamagedSegmentError as error:
            self._unsound.add((name, incarnation))
            self._context.events.emit("backup.error", "error", error=f"this member cannot fill the gap: {error}")
            return False

    def _push(self, stanza: str, name: str, *, verifies: bool = False) -> bool:
        """Push a copy, and only if the file still has its name afterwards: PostgreSQL may be recycling it."""
        with tempfile.TemporaryDirectory(prefix="query-", dir=self._context.config.backup_dir) as place:
            original, copy = self._context.wal_dir / name, Path(place, name)
            with suppress(FileNotFoundError):
                shutil.copyfile(original, copy)
                if original.exists():
                    if verifies:
                        expect_sound(self._context.binaries, copy)
                    Repository(self._context.site, stanza).push(copy)
                    return True
        return False


def marked(repository: Repository, stanza: Stanza, names: Sequence[str]) -> set[str]:
    folders = {name[:16] for name in names}
    return {name for folder in folders for name in repository.segments(stanza, folder).foreign}.intersection(names)


def differing(repository: Repository, stanza: Stanza, files: Sequence[Path], at_once: int) -> set[str]:
    """Recognize archived WAL that another server has written under this cluster's names (R18).

    A clone of the primary has its system identifier, timeline and archive_command. pgBackRest keeps the first file.
    So compare finished segments with the stored ones. One that cannot be read does not count.
    """
    return {file.name for file, differs in in_order(partial(_differs, repository, stanza), files, at_once) if differs}


def _differs(repository: Repository, stanza: Stanza, own_file: Path) -> bool:
    """Only the valid pages count, because members can have different bytes after a WAL switch."""
    own = _valid_pages(own_file)
    if not own or not own_file.exists():  # PostgreSQL has recycled it
        return False
    with tempfile.TemporaryDirectory(prefix="query-", dir=repository.site.directory) as place:
        stored_file = Path(place, own_file.name)
        stored_file.write_bytes(repository.segment(stanza, own_file.name))
        stored = _valid_pages(stored_file)
    shared = min(len(own), len(stored))  # a copy that is only shorter is damaged, not foreign
    return own[:shared] != stored[:shared]


def _valid_pages(file: Path) -> bytes:
    with opened(file) as segment:
        return b"" if segment is None else os.pread(segment.descriptor, segment.end_lsn() - segment.begin_lsn, 0)


def _present(wal_dir: Path, history: History, gaps: tuple[Gap, ...], end_lsn: int) -> Iterator[str]:
    """Yield the complete segments of the gaps that are in pg_wal. Both may have any size."""
    files, size = WalFiles(wal_dir), history.segment_bytes
    missing = [range(gap.start_lsn // size, min(gap.end_lsn, end_lsn) // size) for gap in gaps]
    if files.complete:
        held = sorted({lsn // size for name in files.names if (lsn := segment_start(name, size))})
        numbers = (n for n in held if any(n in each for each in missing))
    else:
        oldest = oldest_lsn(wal_dir, end_lsn, size) // size
        numbers = (n for each in missing for n in range(max(each.start, oldest), each.stop))
    return (name for name in map(history.file_of, numbers) if (wal_dir / name).exists())


def drop_wal(context: Context) -> None:
    """With `when_full: drop_wal`, give up unarchived WAL on a nearly full disk, once the gap is recorded."""
    snapshot = context.snapshot
    backups, observation, floors = (
        snapshot.state.backups,
        snapshot.observation,
        wal_floors(snapshot.observation.storage),
    )
    if snapshot.policy.backup.when_full != "drop_wal" or floors is None or floors >= YIELD_FLOORS:
        return
    if not is_primary(snapshot) or observation.instance is None or observation.archived is None:
        return
    control = inspect(context.config.postgresql.data_dir, context.binaries).control
    if control is None or not hoards(observation.storage, {"": observation.instance.lsn - observation.archived.lsn}):
        return  # something else is filling the disk
    size = control.wal_segment_bytes
    gap = Gap(
        observation.archived.lsn - observation.archived.lsn % size,
        observation.instance.lsn - observation.instance.lsn % size,
    )
    if (catalog := backups.catalog) is not None and catalog.windows:
        joined = [each for each in catalog.gaps if each.end_lsn >= gap.start_lsn]
        whole = Gap(min(each.start_lsn for each in (gap, *joined)), gap.end_lsn)
        gaps = (*(each for each in catalog.gaps if each not in joined), whole)
        if not context.propose(NoteCatalog(backups.stanza, backups.version, replace(catalog, gaps=gaps))):
            return
    with os.scandir(context.wal_dir) as entries:
        ArchiveStatus(context.wal_dir).settle((entry.name for entry in entries), gap.end_lsn, 0, size)
    context.events.emit("archive.dropped", "error", start=format_lsn(gap.start_lsn), end=format_lsn(gap.end_lsn))
