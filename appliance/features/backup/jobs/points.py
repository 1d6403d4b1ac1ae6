"""Find the last consistent point of all Citus groups in the coordinator's archive (R27)."""

import math
from bisect import bisect_left
from contextlib import suppress

from appliance.cluster.backup.values import Target
from appliance.cluster.citus.points import ARCHIVE_LIMIT_S, ConsistentPoint, recorded_points
from appliance.features.backup.jobs.archived_wal import ArchivedWal, UnreadableError
from appliance.features.backup.jobs.targets import segment_at
from appliance.features.backup.windows import History, TargetError, target_in_words

_RECENT_S = 120.0
"""A point is recorded every minute. If the one found is older, a clock that ran ahead may have hidden a timeline."""


def last_point(wal: ArchivedWal, current: History, target: Target) -> ConsistentPoint:
    """A time without a timeline means the data that were in use then, also on a history that was given up."""
    until_s = target.unix_s if target.kind == "time" else math.inf
    likely, every = timelines_until(wal, until_s + ARCHIVE_LIMIT_S), timelines_until(wal, math.inf)
    with suppress(TargetError):
        if likely != every and (point := _search(wal, likely, current, target)).unix_ms / 1000 >= until_s - _RECENT_S:
            return point
    return _search(wal, every, current, target)


def _search(wal: ArchivedWal, histories: list[History], current: History, target: Target) -> ConsistentPoint:
    until_s = target.unix_s if target.kind == "time" else math.inf
    any_history, problem = target.kind == "time" and not target.timeline, "the archive has none"
    try:
        for history in histories[::-1]:
            segments = wal.timelines[history]
            if not any_history and not current.contains(history.timeline, 0):
                continue
            start_lsn = history.forks[-1].lsn if history.forks else 0
            whole = range(segments[0], segments[-1] + 1)
            last = whole[-1] if math.isinf(until_s) else segment_at(wal, history, whole, until_s + ARCHIVE_LIMIT_S)
            earlier = wal.read_ahead(history, [n for n in segments[::-1] if n <= last])
            records = (each for n in earlier for each in wal.records(history, n, "XLOG")[::-1])
            for point in recorded_points(
                text.removeprefix("RESTORE_POINT ") for lsn, text in records if lsn >= start_lsn
            ):
                own = point.groups[0]
                if point.unix_ms <= round(min(until_s, 1e12) * 1000, 3) and (
                    any_history or current.contains(own.timeline, own.lsn)
                ):
                    return point
    except UnreadableError as error:
        problem = str(error)
    except TimeoutError:
        problem = "there is none nearby, so name an earlier time"
    raise TargetError(f"cannot find a consistent point of all Citus groups up to {target_in_words(target)}: {problem}")


def timelines_until(wal: ArchivedWal, unix_s: float) -> list[History]:
    """Return the timelines that may have begun by that time, oldest first, without reading each of the later ones."""

    def is_later(history: History) -> bool:
        start_lsn = history.forks[-1].lsn if history.forks else 0
        moments = (each for segment in wal.timelines[history][:2] for each in wal.moments(history, segment))
        with suppress(UnreadableError, TimeoutError):
            return any(each.lsn >= start_lsn and each.unix_s > unix_s for each in moments)
        return False

    histories = sorted(wal.timelines, key=lambda each: each.timeline)
    return histories if math.isinf(unix_s) else histories[: bisect_left(histories, True, key=is_later) + 1]
