"""List WAL segments and find the timeline on which the WAL ends, which PostgreSQL 15 does not report for a standby."""

import os
import re
from bisect import bisect_left
from collections.abc import Callable
from pathlib import Path

from appliance.cluster.lsn import format_lsn
from appliance.postgres.wal.listing import WalFiles
from appliance.postgres.wal.pages import opened
from appliance.postgres.wal.timeline_history import begins_at, read_history

_WAL_ID_BYTES = 1 << 32
_NAME = re.compile(r"[0-9A-F]{24}")
_HISTORY = re.compile(r"[0-9A-F]{8}\.history")


def segment_name(timeline: int, lsn: int, segment_bytes: int) -> str:
    """Return the name of the file that contains the last byte before `lsn`."""
    number = (lsn - 1) // segment_bytes
    high, low = divmod(number, _WAL_ID_BYTES // segment_bytes)
    return f"{timeline:08X}{high:08X}{low:08X}"


def waldump_range(wal_dir: Path, timeline: int, start_lsn: int, end_lsn: int, segment_bytes: int) -> list[str]:
    """Return the last arguments of pg_waldump for a range of WAL.

    Without file names, it reads the segment size from an arbitrary file, and fails if that one is empty or all zeros.
    """
    files = (segment_name(timeline, lsn, segment_bytes) for lsn in (start_lsn + 1, end_lsn))
    return [f"--path={wal_dir}", f"--start={format_lsn(start_lsn)}", f"--end={format_lsn(end_lsn)}", *files]


def is_segment(name: str) -> bool:
    return _NAME.fullmatch(name) is not None


def files_at(wal_dir: Path, lsn: int, segment_bytes: int) -> list[Path]:
    """Return each timeline's file for the last byte before `lsn`, the newest timeline first."""
    try:
        return [wal_dir / name for name in WalFiles(wal_dir).ending(segment_name(0, lsn, segment_bytes)[8:])]
    except FileNotFoundError:
        return []


def timeline_at(wal_dir: Path, lsn: int, segment_bytes: int) -> int:
    """Return the timeline of the last byte before `lsn`, or 0 if no segment file shows it (R6).

    After a timeline switch, the WAL receiver writes the segment again from its start, while the control file names the
    old timeline until the next restartpoint. Up to the fork, both files hold the same WAL of the old timeline. The new
    timeline's file therefore counts only after the fork, and only if no older file reaches further.
    """
    if lsn == 0:
        return 0
    names = [path.name for path in files_at(wal_dir, lsn, segment_bytes)]
    begun = [name for name in names if _begins(wal_dir, int(name[:8], 16)) < lsn]
    if len(begun) < 2 or _holds(wal_dir / begun[0], lsn - 1):
        return int(begun[0][:8], 16) if begun else 0
    # After a WAL switch the rest of every file is zeros, so choose the file with the most valid pages before `lsn`.
    return int(max(begun, key=lambda name: (_pages(wal_dir / name, lsn), name))[:8], 16)


def _holds(path: Path, lsn: int) -> bool:
    with opened(path) as segment:
        return segment is not None and segment.has(lsn)


def _pages(path: Path, limit_lsn: int) -> int:
    with opened(path) as segment:
        return segment.pages(limit_lsn) if segment is not None else 0


def _begins(wal_dir: Path, timeline: int) -> int:
    """Return the LSN at which the timeline forked from its parent; 0 for timeline 1 or without a usable history."""
    try:
        return begins_at(read_history(wal_dir, timeline)) or 0
    except ValueError:
        return 0


def highest_timeline(wal_dir: Path) -> int:
    """Return the highest timeline that has a segment or a history file; 0 if there is none."""
    names = (path.name for path in wal_dir.iterdir() if is_segment(path.name) or _HISTORY.fullmatch(path.name))
    return max((int(name[:8], 16) for name in names), default=0)


def segment_numbers(wal_dir: Path, segment_bytes: int) -> set[int]:
    """Return the segment numbers of all timelines: recovery and walsenders use any timeline in their history."""
    return {segment_number(name, segment_bytes) for name in os.listdir(wal_dir) if is_segment(name)}


def segment_number(name: str, segment_bytes: int) -> int:
    return int(name[8:16], 16) * (_WAL_ID_BYTES // segment_bytes) + int(name[16:], 16)


def oldest_lsn(wal_dir: Path, lsn: int, segment_bytes: int) -> int:
    """Return the start of the contiguous WAL that reaches `lsn`, or `lsn` itself if there is none.

    A large directory is searched in leaps, which can pass over a hole.
    """
    files, number, step = WalFiles(wal_dir), (lsn - 1) // segment_bytes, 1
    places = {name[8:] for name in files.names}

    def has(segment: int) -> bool:
        place = segment_name(0, segment * segment_bytes + 1, segment_bytes)[8:]
        return place in places or (not files.complete and bool(files.ending(place)))

    if not has(number):
        return lsn
    while step:
        if has(number - step):
            number, step = number - step, 1 if files.complete else 2 * step
        else:
            step //= 2
    return number * segment_bytes


def end_of_wal(wal_dir: Path, begin_lsn: int, segment_bytes: int) -> int:
    """Return the end of the contiguous WAL from the segment of `begin_lsn` on, on any timeline.

    The result is rounded up to a whole page. If that segment is missing, return its start.
    """
    files, number = _by_number(wal_dir, segment_bytes), begin_lsn // segment_bytes
    while any(_pages(path, (number + 1) * segment_bytes + 1) for path in files(number + 1)):
        number += 1
    return max((_end(path) for path in files(number)), default=0) or number * segment_bytes


def last_segment(wal_dir: Path, first: int, segment_bytes: int) -> int:
    """Estimate the number of the last written segment from `first` on. Only a few files are opened."""
    files = _by_number(wal_dir, segment_bytes)

    def is_unused(number: int) -> bool:
        return not any(_pages(path, number * segment_bytes + 1) for path in files(number))

    span = 1
    while not is_unused(first + span):
        span *= 2
    return first + bisect_left(range(first + 1, first + span), True, key=is_unused)


def _by_number(wal_dir: Path, segment_bytes: int) -> Callable[[int], list[Path]]:
    ending = WalFiles(wal_dir).ending
    return lambda n: [wal_dir / name for name in ending(segment_name(0, n * segment_bytes + 1, segment_bytes)[8:])]


def _end(path: Path) -> int:
    with opened(path) as segment:
        return segment.end_lsn() if segment is not None else 0
