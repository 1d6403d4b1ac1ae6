"""Check whether the next record in a standby's WAL is complete.

During a large transaction a walsender sends whole pages, which usually end inside a record (tested by killing the
primary during `CREATE TABLE AS`). If the primary is lost, such a partial record is never replayed. No acknowledged
commit is in it, because a commit is acknowledged only when its whole record is flushed.
"""

from pathlib import Path

from appliance.postgres.wal.pages import opened
from appliance.postgres.wal.segments import files_at


def comes_whole(wal_dir: Path, lsn: int, end_lsn: int, segment_bytes: int) -> bool:
    """Return whether a record starts at the replay position `lsn` and ends at or before `end_lsn`, the end of WAL.

    If several timelines have a file for the segment, the newest is used. They are identical up to the fork.
    """
    for path in files_at(wal_dir, lsn + 1, segment_bytes):
        with opened(path) as segment:
            if segment is not None and segment.has(lsn):
                return segment.holds_record(lsn, end_lsn)
    return False
