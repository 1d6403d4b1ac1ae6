"""Choose the WAL that a rewind copies, and fetch from the archive what neither side has (R15, decision 0069).

pg_rewind copies each WAL file in the source's list, and removes all others. So the relay edits that list.
"""

import os
import re
import shlex
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from appliance.cluster.lsn import parse_lsn
from appliance.frozen import frozen
from appliance.postgres.jobs.diverged import History
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.files import read_text, sync_directory, sync_file
from appliance.postgres.util.subprocesses import stream
from appliance.postgres.wal.pages import opened
from appliance.postgres.wal.segment_check import SegmentCheck
from appliance.postgres.wal.segments import is_segment, segment_name, segment_number

SOURCE_LSN = "SELECT CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_flush_lsn() END"
_KEPT = ".PG_VERSION"
"""pg_rewind leaves a file with this ending alone if both sides list it. Such a hard link preserves a segment."""
_WAL_FILE = re.compile(r"pg_wal/(archive_status/)?([0-9A-F]{24})(?(1)\.\w+)")
_BEGINS_AT = re.compile(r"START WAL LOCATION: ([0-9A-F]+/[0-9A-F]+)")
_LARGEST_PAGE_BYTES = 1 << 16
_NOT_ARCHIVED = 1


@frozen
class Lineage:
    """A timeline and its ancestors, without empty ones."""

    history: History
    timeline: int
    segment_bytes: int

    def name(self, number: int) -> str:
        """Return the file from which recovery must read a segment. At a switch, that is the newer timeline's."""
        end_lsn = (number + 1) * self.segment_bytes
        timeline = next((each.timeline for each in self.history if each.switch_lsn >= end_lsn), self.timeline)
        return segment_name(timeline, end_lsn, self.segment_bytes)

    def used_bytes(self, name: str, end_lsn: int) -> int:
        """Return how much of a segment file can be WAL, if the newest timeline ends at `end_lsn`."""
        ends = {each.timeline: each.switch_lsn for each in self.history} | {self.timeline: end_lsn}
        if (lsn := ends.get(int(name[:8], 16))) is None:
            return self.segment_bytes
        return min(self.segment_bytes, max(0, lsn - segment_number(name, self.segment_bytes) * self.segment_bytes))


class WalSelection:
    """Leaves out the segments before the fork that this member has, and all after the end of the source's WAL."""

    def __init__(self, data_dir: Path, source: Lineage, fork_lsn: int) -> None:
        self._wal_dir, self._source, self._fork_lsn = data_dir / "pg_wal", source, fork_lsn
        self._end_lsn = 0
        self._kept: dict[str, bool] = {}
        """By segment: whether the source has it too."""
        self._shortened: list[str] = []

    @contextmanager
    def applied(self) -> Iterator[None]:
        """Enclose one run of pg_rewind, under the rewind mark."""
        self._kept, self._shortened = {}, []
        try:
            for name in filter(self._is_common, os.listdir(self._wal_dir)):
                with suppress(OSError):  # without a link, it is copied
                    os.link(self._wal_dir / name, self._wal_dir / f"{name}{_KEPT}")
                    self._kept[name] = False
            yield
            self._extend_shortened()
        finally:
            self._restore_kept()

    def begin_listing(self, source_lsn: int) -> Iterable[tuple[str, int]]:
        """Return the paths and sizes to add to the source's list."""
        self._end_lsn = source_lsn
        return ((f"pg_wal/{name}{_KEPT}", self._source.segment_bytes) for name in self._kept)

    def listed_size(self, path: str, size_bytes: int) -> int | None:
        """Return how much of one of the source's files is to be copied; None to leave the file out."""
        if (match := _WAL_FILE.fullmatch(path)) is None:
            return size_bytes
        is_status, name = match.groups()
        used_bytes, whole_bytes = self._source.used_bytes(name, self._end_lsn), self._source.segment_bytes
        if is_status:  # The source may have completed the segment meanwhile, but this copy must not be archived.
            return None if used_bytes < whole_bytes and int(name[:8], 16) == self._source.timeline else size_bytes
        if name in self._kept:
            self._kept[name] = True
            return None
        if 0 < used_bytes < whole_bytes:
            self._shortened.append(name)
        return min(size_bytes, used_bytes + -used_bytes % _LARGEST_PAGE_BYTES) or None

    def _is_common(self, name: str) -> bool:
        size = self._source.segment_bytes
        if not is_segment(name) or (number := segment_number(name, size)) >= self._fork_lsn // size:
            return False
        with opened(self._wal_dir / name) as file:
            return name == self._source.name(number) and file is not None and os.fstat(file.descriptor).st_size == size

    def _extend_shortened(self) -> None:
        for name in self._shortened:
            with suppress(FileNotFoundError), (self._wal_dir / name).open("r+b") as file:
                os.posix_fallocate(file.fileno(), 0, self._source.segment_bytes)

    def _restore_kept(self) -> None:
        """Drop what the source no longer has and replay does not need: it may have filled this disk."""
        size, start_lsn = self._source.segment_bytes, replay_start(self._wal_dir.parent) or 0
        for name, listed in self._kept.items():
            link = self._wal_dir / f"{name}{_KEPT}"
            with suppress(FileNotFoundError):
                if listed or segment_number(name, size) >= start_lsn // size:
                    link.replace(self._wal_dir / name)
                link.unlink()  # a rename does nothing if both names lead to one file


def replay_start(data_dir: Path) -> int | None:
    """Return where the recovery of a rewound directory begins."""
    begins = _BEGINS_AT.search(read_text(data_dir / "backup_label") or "")
    return parse_lsn(begins[1]) if begins else None


def fetch(restore_command: str, check: SegmentCheck, name: str) -> bool:
    """Fetch a segment, and return whether the archive has it. Raises PostgresError if that is unknown, or by R35."""
    if not restore_command:
        return False
    wal_dir = check.wal_dir
    partial = wal_dir / "RECOVERYXLOG"  # PostgreSQL removes a leftover of this name
    values = {"%f": name, "%p": shlex.quote(str(partial)), "%%": "%"}
    try:
        stream(["/bin/sh", "-c", re.sub("%[fp%]", lambda place: values[place[0]], restore_command)])
        check.verify(partial, name)
        sync_file(partial)
        partial.replace(wal_dir / name)
    except PostgresError as error:
        if error.exit_code == _NOT_ARCHIVED:
            return False
        raise PostgresError(
            f"fetching {name} from the archive", error.exit_code, error.lines or [str(error)]
        ) from error
    finally:
        partial.unlink(missing_ok=True)
    sync_directory(wal_dir)
    return True
