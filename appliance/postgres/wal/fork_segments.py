"""Keep the first segment of a short timeline readable for standbys.

A walsender reads the segment in which a timeline ends from the file of the next timeline. With archiving on, a
promotion renames the last file of the previous timeline to `.partial`. After two promotions within one segment, a
standby that missed both would not get that segment.
"""

import shutil
from itertools import pairwise
from pathlib import Path

from appliance.postgres.util.files import sync_file
from appliance.postgres.wal.archive_status import ArchiveStatus
from appliance.postgres.wal.segments import segment_name
from appliance.postgres.wal.timeline_history import read_history


def keep_fork_segments(wal_dir: Path, timeline: int, segment_bytes: int) -> None:
    """Copy such a `.partial` file back to its plain name, marked so that it is never archived. Raises OSError."""
    for begun, ended in pairwise(read_history(wal_dir, timeline)):
        name = segment_name(ended.timeline, ended.switch_lsn + 1, segment_bytes)
        partial, temporary = wal_dir / f"{name}.partial", wal_dir / "xlogtemp.0"  # PostgreSQL removes a leftover
        if begun.switch_lsn // segment_bytes != ended.switch_lsn // segment_bytes:
            continue
        if (wal_dir / name).exists() or not partial.exists():
            continue
        shutil.copy(partial, temporary)
        sync_file(temporary)
        ArchiveStatus(wal_dir).give_up(name)
        temporary.rename(wal_dir / name)
