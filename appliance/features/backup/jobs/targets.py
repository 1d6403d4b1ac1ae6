"""Find a restore's target in the archived WAL, and refuse one that has several readings (R19).

PostgreSQL stops for a time only at the next commit, after it has replayed what preceded that commit, such as the first
half of DROP DATABASE. So a time becomes the position of the last record that is known to precede it.
"""

from array import array
from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from itertools import pairwise
from math import inf

from appliance.cluster.backup.values import RestorePlan, Target
from appliance.cluster.lsn import format_lsn
from appliance.features.backup.jobs.archived_wal import ArchivedWal, Moment, UnreadableError
from appliance.features.backup.windows import History, TargetError, history_of, target_in_words
from appliance.frozen import frozen, replace

_DISORDER_S = 2.0
"""Concurrent commits take their time before their position. A larger step backwards is a change of the clock."""
_NEARBY_SEGMENTS = 8
_CHOICES_SHOWN = 6
_POINT_BYTES = 160
"""A restore point's record, and a page header within it."""


@frozen
class _Span:
    """Archived segments of one history, from a position on."""

    wal: ArchivedWal
    history: History
    segments: Sequence[int]
    start_lsn: int

    def moments(self, segment: int) -> list[Moment]:
        return [moment for moment in self.wal.moments(self.history, segment) if moment.lsn >= self.start_lsn]

    def around(self, unix_s: float) -> tuple[Moment | None, list[Moment]]:
        """Return the last moment up to that time, and the rest of the first segment that has a later one."""
        low, high, later = 0, len(self.segments), len(self.segments)
        while low < high:
            middle = (low + high) // 2
            at, moments = self._first_readable(range(middle, high))
            if moments and all(moment.unix_s <= unix_s for moment in moments):
                low = at + 1
            else:
                high, later = middle, at if moments else later
        rest = self.moments(self.segments[later]) if later < len(self.segments) else []
        count = next((at for at, moment in enumerate(rest) if moment.unix_s > unix_s), 0)
        # Unlike the search, this raises for an unreadable segment: it may hold the target.
        earlier = (moment for segment in self.segments[:later][::-1] for moment in self.moments(segment)[::-1])
        return rest[count - 1] if count else next(earlier, None), rest[count:]

    def _first_readable(self, indexes: range) -> tuple[int, list[Moment]]:
        for at in indexes:
            with suppress(UnreadableError):
                if moments := self.moments(self.segments[at]):
                    return at, moments
        return indexes.stop, []


def is_located(target: Target) -> bool:
    return target.kind not in {"time", "name"} or target.lsn > 0


def locate(wal: ArchivedWal, plan: RestorePlan, *, current: bool = True) -> Target:
    """Return the target with the position before which replay stops. Raises TargetError.

    `current`: without a timeline in the target, the plan follows the cluster's own history, not just the newest one.
    """
    target, size = plan.target, plan.segment_bytes
    own = _Span(wal, history_of(plan), range(plan.backup.stop_lsn // size, plan.end_lsn // size), plan.backup.stop_lsn)
    try:
        if target.kind == "time":
            return replace(target, lsn=_time(own, plan))
        if target.kind == "name":
            return replace(target, lsn=_name(own, plan))
        if target.kind == "lsn" and target.name:
            _check_point(own, target)
        elif target.kind == "lsn" and not target.timeline:
            _check_position(own, target)
        elif target.kind == "latest" and target.timeline:
            _check_timeline_end(own, plan)
        elif target.kind == "latest" and not current:
            last = own.around(inf)[0]
            _expect_one(wal, target, [(own.history, plan.end_lsn), *_newer(own, plan, last, inf)])
    except UnreadableError as error:
        remedy = "name an earlier target, or a position with --to-lsn and --timeline"
        raise TargetError(f"cannot locate {target_in_words(target)}: {error}; {remedy}") from None
    return target


def _time(own: _Span, plan: RestorePlan) -> int:
    target, history = plan.target, own.history
    last, rest = own.around(target.unix_s)
    if not rest:
        raise TargetError(f"no archived commit follows {target_in_words(target)}; use --latest for the last one")
    stop_lsn = own.start_lsn if last is None else last.lsn + 1
    choices = [(history, stop_lsn)]
    # Between two records of one timeline, no other history was in use.
    if not target.timeline and any(stop_lsn <= fork.lsn <= rest[0].lsn for fork in history.forks):
        choices += _newer(own, plan, last, target.unix_s)
    choices += ((history, lsn) for lsn in _repeated(own, stop_lsn, target.unix_s))
    _expect_one(own.wal, target, choices)
    return stop_lsn


def _repeated(own: _Span, stop_lsn: int, unix_s: float) -> Iterator[int]:
    """Yield the other positions of a time, if the clock went back over it near the target or at a promotion."""
    size = own.history.segment_bytes
    for segment in sorted({stop_lsn // size, *(fork.lsn // size for fork in own.history.forks)}):
        moments: list[Moment] = []
        with suppress(UnreadableError):
            moments = own.moments(segment) if segment in own.segments else []
        for before, after in pairwise(moments):
            if after.unix_s <= unix_s < before.unix_s and before.unix_s - after.unix_s > _DISORDER_S:
                yield from _other_reading(own, after, stop_lsn, unix_s)


def _other_reading(own: _Span, step: Moment, stop_lsn: int, unix_s: float) -> Iterator[int]:
    at = own.segments.index(step.lsn // own.history.segment_bytes)
    earlier = replace(own, segments=own.segments[: at + 1])
    other = earlier if step.lsn < stop_lsn else replace(own, segments=own.segments[at:], start_lsn=step.lsn)
    last = other.around(unix_s)[0]
    yield own.start_lsn if last is None else last.lsn + 1


def _newer(own: _Span, plan: RestorePlan, last: Moment | None, unix_s: float) -> list[tuple[History, int]]:
    """Return the position on another history, if that one was in use more recently before the time."""
    newest_s, found = plan.backup.finished_s if last is None else last.unix_s, []
    for branch in _branches(own):
        if (moment := branch.around(unix_s)[0]) is not None and moment.unix_s > newest_s:
            newest_s, found = moment.unix_s, [(branch.history, moment.lsn + 1)]
    return found


def _branches(own: _Span) -> Iterator[_Span]:
    """Yield each timeline's archived WAL that is not part of this history."""
    size = own.history.segment_bytes
    for history, segments in own.wal.timelines.items():
        start_lsn = _divergence(own.history, history)
        if start_lsn is not None and (beyond := segments[bisect_left(segments, start_lsn // size) :]):
            yield _Span(own.wal, history, beyond, start_lsn)


def _divergence(first: History, second: History) -> int | None:
    """Return where two histories part, or None if they are the same."""
    if first.timeline == second.timeline:
        return None
    ends = [{h.timeline: inf} | {fork.timeline: fork.lsn for fork in h.forks} for h in (first, second)]
    common = ends[0].keys() & ends[1].keys()
    return int(min(end[max(common)] for end in ends)) if common else 0


def _name(own: _Span, plan: RestorePlan) -> int:
    """Search all WAL since the oldest backup, or since the one that the operator named."""
    target, wal, size = plan.target, own.wal, plan.segment_bytes
    start_lsn = own.start_lsn if target.backup else min(backup.stop_lsn for backup in wal.stanza.backups)
    if not target.backup:
        wal.list_all()  # a gap before the newest window must not end the search
    ours = array("Q")
    for history, stored in sorted(wal.timelines.items(), key=lambda each: each[0].timeline):
        counted = own.history.segments_of(history.timeline, range(start_lsn // size, stored[-1] + 1))
        ours.extend(stored[bisect_left(stored, counted.start) : bisect_left(stored, counted.stop)])
    later = range(own.start_lsn // size, max(ours, default=-1) + 1)  # a gap there may hide the name
    ours[bisect_left(ours, later.start) :] = array("Q", later)
    points: dict[tuple[int, int], tuple[History, int]] = {}
    try:
        for span in (replace(own, segments=ours, start_lsn=start_lsn), *(() if target.timeline else _branches(own))):
            segments = wal.read_ahead(span.history, span.segments, plan.end_lsn)
            for lsn in (lsn for n in segments for lsn in wal.restore_points(span.history, n, target.name)):
                # A timeline's first segment repeats its parent's records.
                written = next((fork.timeline for fork in span.history.forks if lsn < fork.lsn), span.history.timeline)
                if lsn >= max(span.start_lsn, start_lsn):
                    points.setdefault((written, lsn), (span.history, lsn + 1))
    except UnreadableError as error:
        before = f"; the name occurs before that at {_choices(wal, points.values())}" if points else ""
        raise UnreadableError(f"{error}{before}") from None
    if not points:
        raise TargetError(f"{target_in_words(target)} is not in the archived WAL that follows a backup")
    _expect_one(wal, target, list(points.values()))
    ((history, lsn),) = points.values()
    if history != own.history or not own.start_lsn < lsn <= plan.end_lsn:
        where = f"not in the newest recovery window of timeline {plan.timeline}"
        raise TargetError(f"{target_in_words(target)} is {where}; it is at {_choices(wal, points.values())}")
    return lsn


def _check_point(own: _Span, target: Target) -> None:
    """The position comes from another cluster's record, so the restore point must really end there."""
    first_lsn, size = target.lsn - _POINT_BYTES, own.history.segment_bytes
    found = (own.wal.restore_points(own.history, n, target.name) for n in {first_lsn // size, (target.lsn - 1) // size})
    if not any(first_lsn <= lsn < target.lsn for positions in found for lsn in positions):
        raise TargetError(f"the archive does not have restore point {target.name} at {format_lsn(target.lsn)}")


def _check_position(own: _Span, target: Target) -> None:
    """A restore uses the positions of the history that it gave up a second time."""
    segment = (target.lsn - 1) // own.history.segment_bytes
    covering = (branch for branch in _branches(own) if branch.start_lsn < target.lsn and segment in branch.segments)
    others = [branch.history for branch in covering if branch.around(-inf)[1]]
    _expect_one(own.wal, target, [(history, target.lsn) for history in (own.history, *others)])


def _check_timeline_end(own: _Span, plan: RestorePlan) -> None:
    """After a failover, the last commits of the old timeline are archived only in the new one's first segment."""
    choices = [(own.history, plan.end_lsn)]
    for history, segments in own.wal.timelines.items():
        fork = next((fork for fork in history.forks if fork.timeline == plan.timeline), None)
        if fork is not None and fork.lsn > plan.end_lsn and (segment := fork.lsn // plan.segment_bytes) in segments:
            missed = any(moment.lsn < fork.lsn for moment in own.wal.moments(history, segment))
            choices += [(history, fork.lsn)] if missed or segment > plan.end_lsn // plan.segment_bytes else []
    _expect_one(own.wal, plan.target, choices)


def _expect_one(wal: ArchivedWal, target: Target, choices: Sequence[tuple[History, int]]) -> None:
    if len(distinct := dict.fromkeys(choices)) > 1:
        raise TargetError(
            f"{target_in_words(target)} is ambiguous: it has {len(distinct)} positions in the archive;"
            f" restore with {_choices(wal, distinct)}"
        )


def _choices(wal: ArchivedWal, choices: Iterable[tuple[History, int]]) -> str:
    def described(history: History, lsn: int) -> str:
        last = last_commit(wal, history, lsn)
        return f"`--to-lsn {format_lsn(lsn)} --timeline {history.timeline}`{last and f' (last commit {last})'}"

    return " or ".join(described(*choice) for choice in list(choices)[-_CHOICES_SHOWN:])


def segment_at(wal: ArchivedWal, history: History, segments: range, unix_s: float) -> int:
    """Return the segment with the last transaction record up to that time, or the first one."""
    last = _Span(wal, history, segments, 0).around(unix_s)[0]
    return segments.start if last is None else last.lsn // history.segment_bytes


def last_moment_lsn(wal: ArchivedWal, plan: RestorePlan) -> int:
    """Return where the plan's last transaction record starts; 0 if the backup includes it."""
    first_lsn, size = plan.backup.stop_lsn, plan.segment_bytes
    for segment in range(first_lsn // size, plan.end_lsn // size)[::-1]:
        if moments := wal.moments(history_of(plan), segment):
            return moments[-1].lsn if moments[-1].lsn >= first_lsn else 0
    return 0


def last_commit(wal: ArchivedWal, history: History, stop_lsn: int) -> str:
    """Return the time of the last commit before a position; empty if none is found nearby."""
    with suppress(UnreadableError, TimeoutError):
        for segment in range((stop_lsn - 1) // history.segment_bytes, 0, -1)[:_NEARBY_SEGMENTS]:
            for moment in wal.moments(history, segment)[::-1]:
                if moment.commit and moment.lsn < stop_lsn:
                    return f"{datetime.fromtimestamp(moment.unix_s, UTC):%Y-%m-%d %H:%M:%S.%f}+00"
    return ""
