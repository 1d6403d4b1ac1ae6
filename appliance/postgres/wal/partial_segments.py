"""Remove partial WAL segment files ("shadows") that hide a more complete file of an older timeline.

A standby that switches to a new timeline receives the switch segment again from its start, into a file of that
timeline. PostgreSQL reads only the newest timeline's file for each position (XLogFileReadAnyTLI). If the WAL receiver
stops early, the partial file hides WAL that was flushed and may have been acknowledged. Recovery then ends too early,
and a promotion fails because the last record is missing.
"""

import os
from collections import Counter, defaultdict
from pathlib import Path

from appliance.postgres.util.files import sync_directory
from appliance.postgres.wal.pages import opened
from appliance.postgres.wal.segments import is_segment
from appliance.postgres.wal.timeline_history import begins_at, read_history


def remove_shadows(wal_dir: Path) -> tuple[str, ...]:
    """Remove shadows before a start (R6) and return their names. A remaining file has all of their content.

    Only whole pages are compared. A page at the very end of the older file that was torn by a power failure is not
    detected.
    """
    places: dict[str, list[int]] = defaultdict(list)
    names = os.listdir(wal_dir)
    counts = Counter(name[8:] for name in names)
    for name in names:
        if counts[name[8:]] > 1 and is_segment(name):
            places[name[8:]].append(int(name[:8], 16))
    removed = [name for place, timelines in places.items() for name in _shadows(wal_dir, place, sorted(timelines))]
    for name in removed:
        (wal_dir / name).unlink()
    if removed:
        sync_directory(wal_dir)
    return tuple(sorted(removed))


def _shadows(wal_dir: Path, place: str, timelines: list[int]) -> list[str]:
    """Find the shadows of one segment, oldest timeline first. A shadow cannot make another file count as one."""
    kept, shadows = list[int](), list[str]()
    for timeline in timelines:
        if any(_hides(wal_dir, place, timeline, older) for older in kept):
            shadows.append(f"{timeline:08X}{place}")
        else:
            kept.append(timeline)
    return shadows


def _hides(wal_dir: Path, place: str, timeline: int, older: int) -> bool:
    """Return whether the file of `timeline` is shorter than that of `older` before the fork, where both must match."""
    try:
        history = read_history(wal_dir, timeline)
    except ValueError:  # PostgreSQL does not start with a damaged history file, so do not guess
        return False
    parted = begins_at(history, after=older)
    if parted is None:
        return False
    paths = (wal_dir / f"{number:08X}{place}" for number in (timeline, older))
    with opened(next(paths)) as there, opened(next(paths)) as complete:
        if complete is None:
            return False
        return (there.pages(parted) if there is not None else 0) < complete.pages(parted)
