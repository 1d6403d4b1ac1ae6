"""List the repository, and find the time of the last commit in each window from the archived WAL itself."""

import math
import re
import time
from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import TypeVar

from appliance.cluster.backup.values import Catalog, Damage, RestorePlan, Target
from appliance.cluster.values import Position
from appliance.features.backup import windows
from appliance.features.backup.jobs.archive_index import AT_ONCE, ArchiveIndex, Folder, folder_of
from appliance.features.backup.jobs.archived_wal import ArchivedWal, UnreadableError, waldump
from appliance.features.backup.jobs.damage import damaged_backups, verified
from appliance.features.backup.jobs.specs import Listing, Site
from appliance.features.backup.repository import TABLESPACE_MARK, Repository, Stanza
from appliance.features.backup.soundness import FOREIGN, sound
from appliance.features.backup.windows import Assessed, History, TargetError, history_of
from appliance.frozen import frozen
from appliance.postgres.jobs.progress import Progress
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.wal.timeline_history import parse_history, without_empty

_SEGMENTS_READ = 32
"""If that many segments hold no commit, the window is shown as ending at the last commit that is known."""
_BACKUPS_RELISTED = 2
_CHECK_FACTOR = 8
"""`backup check` lists this many times as much as a periodic listing."""
_Item = TypeVar("_Item")
_DUMP_LIMIT_S = 60.0
_CLOCKS_APART_S = 2.0
_CORRUPT = "its file is empty or corrupt"
_TRANSACTION_END = re.compile(rb"desc: (?:COMMIT|ABORT)(?:_PREPARED \d+:)? (\d{4}-\d\d-\d\d \d\d:\d\d:\d\d\.\d+) UTC")
_TABLESPACE_SEARCH_LIMIT_S = 30.0
"""The search normally covers the WAL of a few seconds. A replay that meets an unknown one is stopped by its guard."""


@frozen
class Listed:
    history: History
    catalog: Assessed
    stanza: Stanza
    verified: bool = False
    """every file was read"""


class Reader:
    """Lists only what each question needs. Raises PostgresError, and TargetError for an unknown timeline.

    The content of the files is checked for up to `verify_s`. A given `stanza` has damage that may not be stored yet.
    With `beside`, a window ends where a restore beside this host's server must stop: before a new tablespace.
    """

    def __init__(
        self,
        site: Site,
        binaries: Binaries,
        listing: Listing,
        progress: Progress | None = None,
        *,
        verify_s: float = 0.0,
        stanza: Stanza | None = None,
        beside: bool = True,
    ) -> None:
        self._tablespace_links = Path(site.data_dir, "pg_tblspc") if beside else None
        self._binaries, self._listing, self._progress, self._listed_s = binaries, listing, progress, time.time()
        self.repository = repository = Repository(site, listing.stanza)
        stanza = stanza or _described(repository, binaries)
        self.stanza, self._verified = (
            verified(repository, stanza, verify_s) if verify_s and stanza.backups else (stanza, False)
        )
        self._turn, self._factor = None if self._verified else listing.turn, _CHECK_FACTOR if verify_s else 1
        self.index = ArchiveIndex(repository, self.stanza)
        self.history = read_history(repository, self.stanza, listing, self.index.histories)
        self._ours = [each for each in stanza.backups if self.history.contains(each.timeline, each.stop_lsn)]
        self._until_s = math.inf
        self.timed_out = False
        """the plan presumes WAL that was not listed"""

    def catalog(self, *, commit_times: bool = True) -> Listed:
        """List what the known catalog lacks, its newest part, and a further part that changes with each turn."""
        labels = {backup.label for backup in self.stanza.backups}
        catalog, damaged = self._listing.known, self._listing.damaged
        newest = catalog.backups[-1].label if catalog and catalog.backups and damaged is not None else ""
        known = sorted(label for label in labels.difference(damaged or ()) if label <= newest)
        relisted = labels.difference(known).union(self._in_turn(known, _BACKUPS_RELISTED))
        damage = tuple(damaged_backups(self.repository, self.stanza, relisted))
        start_lsn = min((backup.start_lsn for backup in sound(self._ours, damage)), default=1 << 64)
        listed = self._listed(self._runs_from(start_lsn), damage, commit_times=commit_times)
        for name in set(map(self.history.file_of, listed.catalog.with_tablespace)) - self.index.with_tablespace:
            self.repository.mark(name, TABLESPACE_MARK)  # later listings search only the new WAL
        return listed

    def plan(self, target: Target, limit_s: float = math.inf) -> tuple[RestorePlan, Listed]:
        """Choose the backup and the WAL. What is not listed within `limit_s` is left to `expect_wal`."""
        self._until_s, name = time.monotonic() + limit_s, self._listing.stanza
        with suppress(TargetError):
            if target.kind != "name" or target.backup:
                listed = self.from_backup(target)
                return windows.resolve(name, target, self.history, listed.catalog), listed
        # An older backup may do, and a refusal names all windows.
        damage = tuple(damaged_backups(self.repository, self.stanza, self.stanza.details))
        runs = self._runs_from(min((backup.start_lsn for backup in self._ours), default=1 << 64))
        listed = self._listed(runs, damage, commit_times=target.kind == "time")
        return windows.resolve(name, target, self.history, listed.catalog), listed

    def from_backup(self, target: Target) -> Listed:
        """List the newest sound backup before the target, and its WAL up to a backup after the target."""
        before = [each for each in self._ours if windows.precedes(each, target)]
        damage, labels, size = tuple[Damage, ...](), set[str](), self.history.segment_bytes
        for backup in (each for each in reversed(before) if target.backup in {"", each.label}):
            if sound([backup], damage):
                labels.update(self.stanza.details[backup.label].chain)
                damage = tuple(damaged_backups(self.repository, self.stanza, labels))
            if target.backup or sound([backup], damage):
                # The first later backup may have ended before the next commit.
                later = self._ours[self._ours.index(before[-1]) + 2 :]
                start_lsn, end_lsn = backup.start_lsn // size * size, later[0].stop_lsn if later else math.inf
                folders = self.index.of(self.history, start_lsn, end_lsn)
                self._load(folders)
                runs = [(max(a, start_lsn), b) for a, b in self.index.runs(self.history, folders) if b > start_lsn]
                return self._listed(runs, damage, commit_times=target.kind == "time")
        return self._listed([], damage, commit_times=False)

    def _runs_from(self, start_lsn: int) -> list[tuple[int, int]]:
        ours, noted = self.index.of(self.history), set(map(folder_of, self.stanza.damaged_segments))
        folders = [each for each in ours[:-2] if each.end_lsn > start_lsn] + ours[-2:]
        spans = self._known_spans()
        known = [each for each in folders if any(a <= each.start_lsn and each.end_lsn <= b for a, b in spans)]
        self._load([*set(folders).difference(known), *self._in_turn(known, AT_ONCE // 2), *noted])
        return self.index.runs(self.history, folders)

    def _known_spans(self) -> list[tuple[int, int]]:
        """Return the LSN ranges of this history that the known catalog has found unbroken."""
        known, history = self._listing.known, self.history
        if known is None:
            return []
        ends = {fork.timeline: fork.lsn for fork in history.forks} | {history.timeline: known.archived_lsn}
        starts = {backup.stop_lsn: backup.start_lsn for backup in self._ours}
        return [
            (starts.get(w.start_lsn, w.start_lsn), min(w.end_lsn, ends.get(known.timeline, 0))) for w in known.windows
        ]

    def _in_turn(self, items: Sequence[_Item], count: int) -> Sequence[_Item]:
        """Return the `count` newest items, and twice as many that each turn takes from further on."""
        count *= self._factor
        if self._turn is None or len(items) <= 3 * count:
            return items
        return [*items[-count:], *(items[(2 * count * self._turn + n) % len(items)] for n in range(2 * count))]

    def _load(self, folders: Sequence[Folder]) -> None:
        self.timed_out |= not _load(self.index, folders, self._progress, self._until_s)

    def _listed(self, runs: Sequence[tuple[int, int]], damage: tuple[Damage, ...], *, commit_times: bool) -> Listed:
        listing, history, stanza = self._listing, self.history, self.stanza
        details = dict.fromkeys(self.index.foreign, FOREIGN)
        wal_damage = (Damage(name, "wal", details.get(name, _CORRUPT)) for name in self.index.damaged())
        damage = (*wal_damage, *damage)
        commits = _Commits(self.repository, stanza, self._binaries, history, listing.known)
        last_s = commits.last_s if commit_times else lambda *_: 0.0
        found = windows.catalog(
            history=history,
            backups=stanza.backups,
            archived=runs,
            last_commit_s=last_s,
            listed_s=self._listed_s,
            settled_lsn=listing.settled_lsn,
            damage=damage,
            with_tablespace=self._with_tablespace(runs),
        )
        return Listed(history, found, stanza, self._verified)

    def _with_tablespace(self, runs: Sequence[tuple[int, int]]) -> tuple[int, ...]:
        """Return the segments that create a tablespace. They are no obstacle on a host without a data directory."""
        links = self._tablespace_links
        history = self.history
        size = history.segment_bytes
        if links is None or not links.is_dir() or not runs or not self._ours:
            return ()
        if self._listing.forks is None and not any(links.iterdir()):  # another cluster's or an abandoned history
            return ()
        marked = [n for t, n in windows.numbered(self.index.with_tablespace, size) if history.timeline_of(n) == t]
        backup = self._ours[-1]
        known = self._listing.known
        first = backup.start_lsn // size
        searched_s = backup.started_s
        is_ended = max(marked, default=-1) >= first
        if known is not None:
            later_forks = (fork.lsn for fork in history.forks if fork.timeline >= known.timeline)
            fillable_gaps = (gap.start_lsn for gap in known.gaps if gap.end_lsn > backup.start_lsn)
            known_lsn = min([known.archived_lsn, *later_forks, *fillable_gaps])
            first = max(first, known_lsn // size - 1)  # its last record may have been incomplete
            searched_s = max([searched_s, *(window.end_s for window in known.windows)])
        # Creating and dropping a link both change the directory.
        if is_ended or links.stat().st_mtime < searched_s - _CLOCKS_APART_S:
            return tuple(sorted(marked))
        found = creating_segment(self.repository, self._binaries, history, range(first, runs[-1][1] // size))
        return tuple(sorted(marked if found is None else [*marked, found]))


def creating_segment(repository: Repository, binaries: Binaries, history: History, segments: range) -> int | None:
    """Return the first segment that creates a tablespace (R18). The search begins with the newest, the likeliest."""
    wal, earliest = ArchivedWal(repository, binaries, _TABLESPACE_SEARCH_LIMIT_S), None
    with suppress(TimeoutError):
        for segment in reversed(segments):
            with suppress(UnreadableError):  # the window ends there anyway
                if any(text.startswith("CREATE ") for _, text in wal.records(history, segment, "Tablespace")):
                    earliest = segment
    return earliest


def list_repository(site: Site, binaries: Binaries, listing: Listing, *, commit_times: bool = True) -> Listed:
    return Reader(site, binaries, listing).catalog(commit_times=commit_times)


def _described(repository: Repository, binaries: Binaries) -> Stanza:
    stanza = repository.describe()
    if stanza is None:
        others = ", ".join(repository.stanzas()) or "none; is it mounted?"
        if repository.is_object_store and not repository.site.repository_time_s:
            others += "; `bootstrap --repo-target-time` reads a versioned bucket as it was before a deletion"
        raise PostgresError(f"stanza {repository.stanza} is not in the repository; its stanzas are: {others}")
    if stanza.major != binaries.major:
        raise PostgresError(
            f"stanza {repository.stanza} is of PostgreSQL {stanza.major}, but this host runs {binaries.version};"
            f" set postgresql.bin_dir to PostgreSQL {stanza.major}"
        )
    return stanza


def _load(index: ArchiveIndex, folders: Sequence[Folder], progress: Progress | None, until_s: float = math.inf) -> bool:
    if progress is None or len(folders) <= AT_ONCE:
        return index.load(folders, until_s=until_s)
    progress.phase("listing the WAL archive")
    return index.load(folders, progress.bytes, until_s)


def expect_wal(repository: Repository, binaries: Binaries, plan: RestorePlan, progress: Progress) -> None:
    """List all WAL of a plan, so that a restore does not fail after hours, or after it has used up a directory."""
    index = ArchiveIndex(repository, _described(repository, binaries))
    history, start_lsn = history_of(plan), plan.backup.start_lsn
    _load(index, index.of(history, start_lsn, end_lsn := plan.target.lsn or plan.end_lsn), progress)
    reached_lsn = next((end for start, end in index.runs(history) if start <= start_lsn < end), start_lsn)
    if reached_lsn < end_lsn:
        name = history.file_of(reached_lsn // plan.segment_bytes)
        raise PostgresError(
            f"cannot restore WAL segment {name}: it is not in the repository, or damaged; choose an earlier target"
        )


def expect_owner(site: Site, listing: Listing) -> None:
    """Refuse to change a stanza that the other site has continued, although this one has not heard of that (R25)."""
    repository = Repository(site, listing.stanza)
    if listing.highest_timeline and (stanza := repository.describe()):
        newest = max(repository.archive_folders(stanza)[1], default=0)
        if newest > listing.highest_timeline:
            raise PostgresError(
                f"the repository has timeline {newest}, which this site does not know, so another site has taken over;"
                " see `appliance link status`"
            )


def read_history(repository: Repository, stanza: Stanza, listing: Listing, archived: list[int]) -> History:
    """Read the history of the requested timeline, or of the newest one. A placeholder file names no ancestor."""
    wanted = [listing.timeline] if listing.timeline else reversed(archived)
    for timeline in (number for number in wanted if number in archived):
        if switches := without_empty(parse_history(repository.history_text(stanza, timeline))):
            forks = tuple(Position(switch.timeline, switch.switch_lsn) for switch in switches)
            return History(timeline, forks, stanza.segment_bytes)
    if listing.forks is not None:
        return History(listing.timeline, listing.forks, stanza.segment_bytes)
    own = {1, *(backup.timeline for backup in stanza.backups)}
    if listing.timeline and listing.timeline not in own:
        raise TargetError(f"timeline {listing.timeline} is not in stanza {listing.stanza}; see `appliance history`")
    return History(listing.timeline or max(own), (), stanza.segment_bytes)


@frozen
class _Commits:
    repository: Repository
    stanza: Stanza
    binaries: Binaries
    history: History
    known: Catalog | None

    def last_s(self, start_lsn: int, end_lsn: int) -> float:
        """Return the time of the last commit in an unbroken range, or 0. Only segments that are new are read."""
        known_lsn, known_s = start_lsn, 0.0
        for window in self.known.windows if self.known is not None else ():
            assert self.known is not None
            if start_lsn <= window.end_lsn <= end_lsn and self.history.contains(self.known.timeline, window.end_lsn):
                known_lsn, known_s = window.end_lsn, window.end_s
        size = self.history.segment_bytes
        for segment in range(end_lsn // size - 1, known_lsn // size - 1, -1)[:_SEGMENTS_READ]:
            if found_s := self._last_in(self.history.file_of(segment)):
                return found_s
        return known_s

    def _last_in(self, name: str) -> float:
        file = Path(name).absolute()  # in the job's directory
        try:
            file.write_bytes(self.repository.segment(self.stanza, name))
            # It fails at a record that continues in the next segment, after it has printed the earlier ones.
            dumped = waldump(self.binaries, name, ["--rmgr=Transaction", str(file)], _DUMP_LIMIT_S).stdout
        finally:
            file.unlink(missing_ok=True)
        last = max(_TRANSACTION_END.findall(dumped), default=None)
        return 0.0 if last is None else datetime.fromisoformat(last.decode()).replace(tzinfo=UTC).timestamp()
