"""Read and change the markers in pg_wal/archive_status, which tell PostgreSQL's archiver what to archive (R18)."""

import os
from collections.abc import Iterable, Iterator
from itertools import chain, count, takewhile
from pathlib import Path

from appliance.postgres.util.files import remove_durably, sync_directory
from appliance.postgres.wal.listing import exists, some_names
from appliance.postgres.wal.segments import is_segment, segment_name
from appliance.postgres.wal.timeline_history import read_history, without_empty

READY, DONE = ".ready", ".done"


class ArchiveStatus:
    """No method costs more with a larger backlog. Methods raise OSError."""

    def __init__(self, wal_dir: Path) -> None:
        self._directory = wal_dir / "archive_status"
        self._listed = frozenset(some_names(self._directory))
        self.some_ready = {name.removesuffix(READY) for name in self._listed if name.endswith(READY)}
        """all of them, unless the directory is large"""

    def is_ready(self, name: str) -> bool:
        return exists(f"{self._directory}/{name}{READY}")

    def is_done(self, name: str) -> bool:
        return exists(f"{self._directory}/{name}{DONE}")

    def has(self, name: str) -> bool:
        return self.is_ready(name) or self.is_done(name)  # in the order in which the archiver renames it

    def queue(self, name: str) -> None:
        (self._directory / f"{name}{READY}").touch(mode=0o600)

    def unqueue(self, name: str) -> None:
        (self._directory / f"{name}{READY}").unlink(missing_ok=True)
        self.some_ready.discard(name)

    def requeue(self, names: Iterable[str]) -> list[str]:
        """Queue files that a standby has marked as done on arrival. Return those that are not in pg_wal."""
        missing, wal_dir = [], self._directory.parent
        for name in names:
            try:
                os.rename(f"{self._directory}/{name}{DONE}", f"{self._directory}/{name}{READY}")
            except FileNotFoundError:
                self.queue(name)
            if not exists(f"{wal_dir}/{name}"):
                self.unqueue(name)
                missing.append(name)
        sync_directory(self._directory)
        return missing

    def settle(
        self, names: Iterable[str], lsn: int, history: int, segment_bytes: int, *, below_timeline: int = 1 << 32
    ) -> None:
        """Mark as done what another server has archived: segments up to `lsn`, history files up to `history`.

        `names` are files of pg_wal. They include segments without a marker, which a base backup, a rewind or a
        terminated WAL receiver leaves. A primary would queue them when it is about to recycle them.
        """
        for name in chain(tuple(self.some_ready), (name for name in names if name + DONE not in self._listed)):
            if (start := segment_start(name, segment_bytes)) is not None:
                due = start + segment_bytes <= lsn and (name in self.some_ready or not self.is_done(name))
            else:
                due = name.endswith(".history") and self.is_ready(name) and int(name[:8], 16) <= history
            if due and int(name[:8], 16) < below_timeline:
                self.give_up(name)

    def give_up(self, name: str) -> None:
        """Let PostgreSQL remove the file without archiving it."""
        (self._directory / f"{name}{DONE}").touch(mode=0o600)
        self.unqueue(name)

    def forget(self, name: str) -> None:
        """Remove the marker that a standby sets for every file it receives, archived or not."""
        remove_durably(self._directory / f"{name}{DONE}")


def segment_start(name: str, segment_bytes: int) -> int | None:
    """Return the first LSN of a segment file; None for any other file."""
    return (int(name[8:16], 16) << 32) + int(name[16:], 16) * segment_bytes if is_segment(name) else None


def archived_lsn(wal_dir: Path, timeline: int, flushed_lsn: int, segment_bytes: int) -> int:
    """Read from all markers, in one pass, how far a primary has archived."""
    first_lsn, end_lsn = None, flushed_lsn - flushed_lsn % segment_bytes
    with os.scandir(wal_dir / "archive_status") as entries:
        for name, marker in (os.path.splitext(entry.name) for entry in entries):
            if (start := segment_start(name, segment_bytes)) is not None and marker == READY:
                first_lsn = min(start, first_lsn or start)
            elif start is not None and int(name[:8], 16) == timeline:
                end_lsn = max(end_lsn, start + segment_bytes)
    return first_lsn or end_lsn


def segments_from(wal_dir: Path, timeline: int, from_lsn: int, segment_bytes: int) -> Iterator[str]:
    """Yield the segments of a history without end. The one in which a timeline ends belongs to its successor."""
    number = from_lsn // segment_bytes
    for switch in without_empty(read_history(wal_dir, timeline)):
        while number < switch.switch_lsn // segment_bytes:
            yield segment_name(switch.timeline, number * segment_bytes + 1, segment_bytes)
            number += 1
    yield from (segment_name(timeline, own * segment_bytes + 1, segment_bytes) for own in count(number))


def inherited_segments(wal_dir: Path, timeline: int, from_lsn: int, segment_bytes: int) -> Iterator[str]:
    """Yield the segments from `from_lsn` on that earlier primaries in the history of `timeline` had to archive."""
    return takewhile(
        lambda name: int(name[:8], 16) < timeline, segments_from(wal_dir, timeline, from_lsn, segment_bytes)
    )
