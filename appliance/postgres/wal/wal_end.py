"""Find the end of WAL in the files of a data directory, without SQL (R6, R13b).

Positions are those that PostgreSQL reports as replayed: the aligned end of a record, or the end of the segment after a
WAL switch. Layouts are in access/xlog_internal.h and access/xlogrecord.h.
"""

import re
from collections.abc import Iterator
from pathlib import Path

from appliance.cluster.lsn import format_lsn, parse_lsn
from appliance.cluster.values import Position
from appliance.postgres.datadir.control import read_control
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.stall import Stall
from appliance.postgres.util.subprocesses import run
from appliance.postgres.wal.listing import WalFiles
from appliance.postgres.wal.pages import opened
from appliance.postgres.wal.segments import files_at, is_segment, segment_name, timeline_at, waldump_range
from appliance.postgres.wal.timeline_history import begins_at, read_history, real_histories

_LAST_VALID = re.compile(r"error in WAL record at ([0-9A-F]+/[0-9A-F]+)")
_NO_RECORD = "could not find a valid record after"


def reaches(wal_dir: Path, lsn: int, segment_bytes: int) -> bool:
    """Whether a file of any timeline has WAL up to `lsn`, the end of a record. Reads one page per file."""

    def holds(path: Path) -> bool:
        with opened(path, segment_name(0, lsn, segment_bytes)) as segment:
            return segment is not None and any(end >= lsn for end in segment.record_ends(lsn - 1))

    def in_place() -> bool:
        return any(map(holds, files_at(wal_dir, lsn, segment_bytes)))

    # PostgreSQL removes a segment before it syncs the archive's copy and renames it.
    return in_place() or holds(wal_dir / "RECOVERYXLOG") or in_place()


def last_record_end(wal_dir: Path, timeline: int, after_lsn: int, limit_lsn: int, segment_bytes: int) -> int | None:
    """Return the end of the last record between the two LSNs, where all WAL up to `limit_lsn` is known to be valid.

    None if no record ends there, or a file is missing.
    """
    lsn = limit_lsn
    while lsn > after_lsn:
        with opened(wal_dir / segment_name(timeline, lsn, segment_bytes)) as segment:
            if segment is None:
                return None
            while lsn > max(after_lsn, segment.begin_lsn):
                if ends := [end for end in segment.record_ends(lsn - 1, limit_lsn) if end > after_lsn]:
                    return ends[-1]
                lsn = (lsn - 1) // segment.page_bytes * segment.page_bytes
    return None


def last_record(wal_dir: Path, after_lsn: int, limit_lsn: int, segment_bytes: int) -> Position | None:
    """Return the last record's end in the newest timeline's files, or None. Checksums are not verified."""
    files = WalFiles(wal_dir)
    newest = int(max(filter(is_segment, files.names), default="0")[:8], 16)
    if not files.complete:  # a timeline that the listed part lacks has a file at its fork, or at the end
        forks = ((begins_at(read_history(wal_dir, n)) or 0) + 1 for n in real_histories(wal_dir, newest))
        found = (path for lsn in (limit_lsn, *forks) for path in files_at(wal_dir, lsn, segment_bytes))
        newest = max([newest, *(int(path.name[:8], 16) for path in found)])
    lsn = last_record_end(wal_dir, newest, after_lsn, limit_lsn, segment_bytes)
    return Position(newest, lsn) if lsn and timeline_at(wal_dir, lsn, segment_bytes) == newest else None


def read_wal_end(binaries: Binaries, data_dir: Path) -> Position:
    """Return where recovery of this directory would end. No WAL may be written to it meanwhile.

    pg_waldump verifies every record from the last checkpoint on. Raises PostgresError or OSError if the end is unknown.
    """
    control, wal_dir = read_control(binaries, data_dir), data_dir / "pg_wal"
    if (data_dir / "backup_label").exists():
        raise PostgresError("the data directory is a base backup that has not been recovered yet")
    newest = max(real_histories(wal_dir, control.timeline), default=control.timeline)
    history = read_history(wal_dir, newest)
    if newest > control.timeline and begins_at(history, after=control.timeline) is None:
        raise PostgresError(f"timeline {newest} does not descend from timeline {control.timeline}")
    end: Position | None = None
    for timeline in (*(switch.timeline for switch in history if switch.timeline >= control.timeline), newest):
        begin_lsn = control.checkpoint_lsn if end is None else begins_at(read_history(wal_dir, timeline)) or 0
        if end is not None and end.lsn < begin_lsn and not reaches(wal_dir, begin_lsn, control.wal_segment_bytes):
            break
        end_lsn = verified_end(binaries, wal_dir, timeline, begin_lsn, control.wal_segment_bytes)
        if end_lsn is not None:
            end = Position(timeline, end_lsn)
        elif end is None or end.lsn > begin_lsn:
            raise PostgresError(f"cannot tell where recovery would end on timeline {timeline}")
    if end is None or end.lsn < control.min_recovery_lsn:
        raise PostgresError("the data directory lacks WAL that it needs to become consistent")
    return end


def read_diverged_end(binaries: Binaries, data_dir: Path) -> Position:
    """Like `read_wal_end`, also for a standby that has fetched the history of a timeline that it cannot follow."""
    control, wal_dir = read_control(binaries, data_dir), data_dir / "pg_wal"
    newest = max((int(path.name[:8], 16) for path in wal_dir.iterdir() if is_segment(path.name)), default=0)
    if newest != control.timeline or (data_dir / "backup_label").exists():
        return read_wal_end(binaries, data_dir)
    end_lsn = verified_end(binaries, wal_dir, newest, control.checkpoint_lsn, control.wal_segment_bytes)
    if end_lsn is None:
        raise PostgresError(f"cannot read the last checkpoint on timeline {newest}")
    return Position(newest, end_lsn)


def verified_end(binaries: Binaries, wal_dir: Path, timeline: int, begin_lsn: int, segment_bytes: int) -> int | None:
    """Return the end of the last valid record on one timeline; None if none begins at or after `begin_lsn`."""
    limit_lsn = max(_page_ends(wal_dir, timeline, begin_lsn, segment_bytes), default=0)
    if limit_lsn <= begin_lsn:
        return None
    # With --end, pg_waldump stops quietly instead of waiting five seconds for the next file.
    span = waldump_range(wal_dir, timeline, begin_lsn, limit_lsn, segment_bytes)
    try:
        run([binaries.tool("pg_waldump"), "--quiet", *span], limit_s=Stall())
    except PostgresError as error:
        output = " ".join(error.lines)
        if _NO_RECORD in output:
            return None
        if (last := _LAST_VALID.search(output)) is None or parse_lsn(last[1]) < begin_lsn:
            raise
        return _end_of_record(wal_dir, timeline, parse_lsn(last[1]), segment_bytes)
    return last_record_end(wal_dir, timeline, begin_lsn, limit_lsn, segment_bytes)


def _page_ends(wal_dir: Path, timeline: int, begin_lsn: int, segment_bytes: int) -> Iterator[int]:
    """Yield the end of the valid pages of each consecutive segment file of one timeline."""
    lsn = begin_lsn
    while True:
        with opened(wal_dir / segment_name(timeline, lsn + 1, segment_bytes)) as segment:
            if segment is None:
                return
            yield segment.end_lsn()
            lsn = segment.begin_lsn + segment_bytes


def _end_of_record(wal_dir: Path, timeline: int, lsn: int, segment_bytes: int) -> int:
    with opened(wal_dir / segment_name(timeline, lsn + 1, segment_bytes)) as segment:
        end_lsn = segment.record_end(lsn) if segment is not None else None
    if end_lsn is None:
        raise PostgresError(f"the WAL record at {format_lsn(lsn)} has disappeared")
    return end_lsn


def comes_whole(wal_dir: Path, lsn: int, end_lsn: int, segment_bytes: int) -> bool:
    """Return whether a record starts at the replay position `lsn` and ends at or before `end_lsn`, the end of WAL.

    If several timelines have a file for the segment, the newest is used. They are identical up to the fork.

    During a large transaction a walsender sends whole pages, which usually end inside a record (tested by killing the
    primary during `CREATE TABLE AS`). If the primary is lost, such a partial record is never replayed. No acknowledged
    commit is in it, because a commit is acknowledged only when its whole record is flushed.
    """
    for path in files_at(wal_dir, lsn + 1, segment_bytes):
        with opened(path) as segment:
            if segment is not None and segment.has(lsn):
                return segment.holds_record(lsn, end_lsn)
    return False
