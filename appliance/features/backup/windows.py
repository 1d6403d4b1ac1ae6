"""Compute what can be restored from a listing of the repository. No I/O.

One file counts for each segment number: that of the newest timeline in the history that began in or before it. Diverged
WAL may be in the repository too, and is ignored.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import pairwise

from appliance.cluster.backup.values import Backup, Catalog, Damage, Gap, RestorePlan, Target, Window
from appliance.cluster.lsn import format_lsn
from appliance.cluster.values import Position
from appliance.features.backup.soundness import override, sound
from appliance.frozen import frozen, replace
from appliance.postgres.wal.segments import segment_name
from appliance.words import utc

BACKUPS_KEPT = 100
RANGES_KEPT = 20
"""These limit the catalog in the cluster state. A restore can use older ones too."""
ROUNDING_S = 1.0
"""pgBackRest records whole seconds."""
NEW_TABLESPACE = "the WAL then creates a tablespace, which only `restore --delta` or a new host can replay"


class TargetError(ValueError):
    """The target cannot be restored. The message names the cause."""


class GapError(TargetError):
    def __init__(self, message: str, lsn: int) -> None:
        super().__init__(message)
        self.lsn = lsn


@frozen
class History:
    timeline: int
    forks: tuple[Position, ...]
    """where each ancestor ended, oldest first"""
    segment_bytes: int

    def timeline_of(self, segment: int) -> int:
        at = bisect_right(self.forks, segment, key=lambda fork: fork.lsn // self.segment_bytes)
        return self.forks[at].timeline if at < len(self.forks) else self.timeline

    def segments_of(self, timeline: int, segments: range) -> range:
        """Return those of the segments whose file has this timeline."""
        key = self.timeline_of
        return segments[bisect_left(segments, timeline, key=key) : bisect_right(segments, timeline, key=key)]

    def file_of(self, segment: int) -> str:
        return segment_name(self.timeline_of(segment), segment * self.segment_bytes + 1, self.segment_bytes)

    def contains(self, timeline: int, lsn: int) -> bool:
        return timeline == self.timeline or any(fork.timeline == timeline and lsn <= fork.lsn for fork in self.forks)


@frozen
class Assessed(Catalog):
    """A catalog with the known damage. Its windows rely on sound backups only. `shortened` gives the stored form."""

    damage: tuple[Damage, ...] = ()
    despite_damage: Catalog | None = None
    """as it would be if every backup were sound; None if they are"""
    with_tablespace: tuple[int, ...] = ()
    """the numbers of the segments that create a tablespace, and so end a window"""

    @property
    def restorable(self) -> list[Backup]:
        """The sound backups of this history that have their WAL."""
        ours = (backup for backup in sound(self.backups, self.damage) if not backup.abandoned)
        return [b for b in ours if any(w.start_lsn <= b.stop_lsn <= w.end_lsn for w in self.windows)]


def history_of(plan: RestorePlan) -> History:
    return History(plan.timeline, plan.history, plan.segment_bytes)


def numbered(names: Iterable[str], segment_bytes: int) -> list[tuple[int, int]]:
    """Return the timeline and the number of each segment."""
    per_id = (1 << 32) // segment_bytes
    return [(int(name[:8], 16), int(name[8:16], 16) * per_id + int(name[16:], 16)) for name in names]


def runs(history: History, files: Iterable[tuple[int, int]]) -> list[tuple[int, int]]:
    """Return the unbroken LSN ranges of the history among `files`, which are pairs of timeline and segment number."""
    found: list[list[int]] = []
    for segment in sorted({segment for timeline, segment in files if history.timeline_of(segment) == timeline}):
        if found and found[-1][1] == segment:
            found[-1][1] += 1
        else:
            found.append([segment, segment + 1])
    return [(first * history.segment_bytes, end * history.segment_bytes) for first, end in found]


def catalog(
    history: History,
    backups: Sequence[Backup],
    archived: Sequence[tuple[int, int]],
    last_commit_s: Callable[[int, int], float],
    listed_s: float,
    settled_lsn: int | None,
    damage: tuple[Damage, ...] = (),
    with_tablespace: tuple[int, ...] = (),
) -> Assessed:
    """Build the catalog. WAL from `settled_lsn` on is still to be archived, so its absence is no gap."""
    windows, usable = [], sound(backups, damage)
    # Segments arrive out of order. Those behind a hole that is still being filled do not count yet.
    while settled_lsn is not None and len(archived) > 1 and archived[-2][1] + history.segment_bytes > settled_lsn:
        if _within(history, backups, *archived[-1]):
            break
        archived = archived[:-1]
    for start_lsn, end_lsn in _without(archived, with_tablespace, history.segment_bytes):
        if first := next(iter(_within(history, usable, start_lsn, end_lsn)), None):
            start_s = first.finished_s + ROUNDING_S
            end_s = max(start_s, last_commit_s(first.stop_lsn, end_lsn))
            windows.append(Window(start_s, end_s, first.stop_lsn, end_lsn))
    holes = [(before[1], after[0]) for before, after in pairwise(archived)]
    corrupt = runs(history, numbered((each.name for each in damage if each.kind == "wal"), history.segment_bytes))
    corrupt_lsn = max((end_lsn for _, end_lsn in corrupt), default=0)  # nothing will replace those files
    if settled_lsn is not None and archived:
        limit_lsn = max(settled_lsn - settled_lsn % history.segment_bytes, corrupt_lsn)
        holes = [(start, min(end, limit_lsn)) for start, end in (*holes, (archived[-1][1], limit_lsn))]
    elif archived:
        holes.append((archived[-1][1], corrupt_lsn))
    gaps = (Gap(start, end) for start, end in holes if windows and windows[0].start_lsn <= start < end)
    archived_lsn = max((end_lsn for _, end_lsn in (*archived, *corrupt)), default=0)  # unreadable is not the end
    marked = (replace(b, abandoned=not history.contains(b.timeline, b.stop_lsn)) for b in backups)
    despite = None
    if len(usable) < len(backups):
        despite = catalog(history, backups, archived, last_commit_s, listed_s, settled_lsn, (), with_tablespace)
        despite = replace(despite, archived_lsn=archived_lsn)
    return Assessed(
        timeline=history.timeline,
        listed_s=listed_s,
        archived_lsn=archived_lsn,
        backups=tuple(marked),
        windows=tuple(windows),
        gaps=tuple(gaps),
        damage=damage,
        despite_damage=despite,
        with_tablespace=with_tablespace,
    )


def _without(ranges: Iterable[tuple[int, int]], segments: Sequence[int], size: int) -> Iterator[tuple[int, int]]:
    """Split the LSN ranges at these segments, which are in order."""
    for start_lsn, end_lsn in ranges:
        cuts = [number * size for number in segments if start_lsn <= number * size < end_lsn]
        yield from zip([start_lsn, *(lsn + size for lsn in cuts)], [*cuts, end_lsn], strict=True)


def shortened(whole: Catalog) -> Catalog:
    backups, windows, gaps = whole.backups[-BACKUPS_KEPT:], whole.windows[-RANGES_KEPT:], whole.gaps[-RANGES_KEPT:]
    return Catalog(whole.timeline, whole.listed_s, whole.archived_lsn, backups, windows, gaps)


def _within(history: History, backups: Iterable[Backup], start_lsn: int, end_lsn: int) -> list[Backup]:
    """Return the backups of this history that become consistent with the WAL in the range."""
    ours = (backup for backup in backups if history.contains(backup.timeline, backup.stop_lsn))
    return [backup for backup in ours if start_lsn <= backup.start_lsn and backup.stop_lsn <= end_lsn]


def resolve(stanza: str, target: Target, history: History, found: Catalog) -> RestorePlan:
    """Choose the backup and the WAL for a target; a damaged backup only if the target names it. Raises TargetError."""
    if not isinstance(found, Assessed) or found.despite_damage is None:
        return _resolve(stanza, target, history, found)
    damage = {each.name: each for each in found.damage}
    if target.backup in damage:
        return _resolve(stanza, target, history, found.despite_damage)
    try:
        return _resolve(stanza, target, history, replace(found, backups=tuple(sound(found.backups, found.damage))))
    except TargetError as error:
        try:
            other = damage[_resolve(stanza, target, history, found.despite_damage).backup.label]
        except (TargetError, KeyError):
            raise error from None
        raise TargetError(f"{error}; {override(other)}") from None


def _resolve(stanza: str, target: Target, history: History, found: Catalog) -> RestorePlan:
    if not found.windows:
        raise TargetError(f"stanza {stanza} has no backup that can be restored on timeline {history.timeline}")
    window = _window(target, found)
    ours = [b for b in _within(history, found.backups, 0, window.end_lsn) if b.stop_lsn >= window.start_lsn]
    usable = [backup for backup in ours if precedes(backup, target)]
    if target.backup:
        chosen = next((backup for backup in usable if backup.label == target.backup), None)
        if chosen is None:
            labels = ", ".join(backup.label for backup in usable[-5:])
            raise TargetError(f"backup {target.backup} does not exist or cannot reach the target; these can: {labels}")
    else:  # The position of a restore point is unknown, so only the oldest backup is certain to precede it.
        chosen = usable[0] if target.kind == "name" else usable[-1]
    return RestorePlan(stanza, target, chosen, history.timeline, history.forks, window.end_lsn, history.segment_bytes)


def precedes(backup: Backup, target: Target) -> bool:
    if target.kind == "time":
        return backup.finished_s + ROUNDING_S <= target.unix_s
    return target.kind != "lsn" or backup.stop_lsn <= target.lsn


def _window(target: Target, found: Catalog) -> Window:
    last = found.windows[-1]
    written_lsn = max([found.archived_lsn, *(backup.stop_lsn for backup in found.backups if not backup.abandoned)])
    if target.kind == "time":
        # PostgreSQL recognizes a time only by a later commit.
        window = next((w for w in found.windows if w.start_s <= target.unix_s < w.end_s), None)
        shown, asked = [f"{utc(w.start_s)} to {utc(w.end_s)}" for w in found.windows], utc(target.unix_s)
    elif target.kind == "lsn":
        window = next((w for w in found.windows if w.start_lsn <= target.lsn <= w.end_lsn), None)
        shown = [f"{format_lsn(w.start_lsn)} to {format_lsn(w.end_lsn)}" for w in found.windows]
        asked = format_lsn(target.lsn)
    elif target.kind == "latest" and found.ends_at_tablespace:
        raise TargetError(f"the recovery window ends at {utc(last.end_s)}, because {NEW_TABLESPACE}")
    elif target.kind == "latest" and (written_lsn > last.end_lsn or found.open_gap is not None):
        end = format_lsn(last.end_lsn)
        raise GapError(
            f"the WAL archive has a gap at {end}, so later commits cannot be restored; take a new backup, or restore"
            f" up to the gap with --to-lsn {end} --timeline {found.timeline}",
            last.end_lsn,
        )
    else:
        return last
    if window is None:
        hint = "; use --latest for the last archived commit" if target.unix_s >= last.end_s else ""
        if found.ends_at_tablespace:
            hint = f"; the last one ends because {NEW_TABLESPACE}"
        raise TargetError(f"{asked} is outside the recovery windows: {', '.join(shown[-5:])}{hint}")
    return window


def target_in_words(target: Target) -> str:
    match target.kind:
        case "time":
            return utc(target.unix_s)
        case "lsn":
            return f"LSN {format_lsn(target.lsn)}"
        case "name":
            return f"restore point {target.name!r}"
        case "latest":
            return "the last archived commit"
