"""Estimate the disk space for a rewind before it changes the directory. Only a clone repairs half a rewind."""

import time
from collections.abc import Callable
from pathlib import Path

from appliance.postgres.client.connection import ask
from appliance.postgres.datadir.layout import size_below
from appliance.postgres.util import disk_space
from appliance.postgres.util.errors import PostgresError, RewindError

_ESTIMATE_LIMIT_S = 120.0
"""After this, the rewind goes on without an estimate."""
_SIZES = """
SELECT CASE oid WHEN 1663 THEN 'base' WHEN 1664 THEN 'global' ELSE 'pg_tblspc/' || oid END, pg_tablespace_size(oid)
FROM pg_tablespace UNION ALL SELECT 'pg_wal/' || name, size FROM pg_ls_waldir()
"""


def check_space(conninfo: str, data_dir: Path, spare_bytes: int, is_recycled: Callable[[str], bool]) -> None:
    """Count the WAL files that only the source has, and the growth of each tablespace. pg_rewind removes files last.

    On a file system that compresses, a rewind that needs less than a copy starts if it may fit. One that needs more,
    because of the source's WAL, must fit uncompressed.
    """
    for place in (data_dir, data_dir / "pg_wal"):
        if not disk_space.measure(place).fits(spare_bytes):
            raise RewindError(PostgresError(f"the disk of {place} is full; free some space"), needs_clone=False)
    began_s = time.monotonic()
    growth = list[tuple[Path, int]]()
    copy = list[tuple[Path, int]]()
    for name, size_bytes in _source_sizes(conninfo).items():
        path = data_dir / name
        if name.startswith("pg_wal/"):
            if not is_recycled(path.name) and not path.exists():
                growth.append((path.parent, size_bytes))
                copy.append((path.parent, 0))
        elif path.exists():  # the disk of a new tablespace is not known here
            growth.append((path, max(0, size_bytes - size_below(path))))
            copy.append((path, size_bytes))
    copy_bytes = {disk_space.pool(place): count for place, count in disk_space.by_pool(copy).items()}
    for place, growth_bytes in disk_space.by_pool(growth).items():
        space = disk_space.measure(place)
        fits = space.may_fit if growth_bytes <= copy_bytes[disk_space.pool(place)] else space.fits
        if not fits(growth_bytes, keep_bytes=spare_bytes):
            time.sleep(min(60.0, 10 * (time.monotonic() - began_s)))  # retries must not keep the source busy
            lacking_bytes = growth_bytes + spare_bytes - space.free_bytes
            problem = f"the rewind needs {(lacking_bytes >> 20) + 1} MiB more on the disk of {place}; free some space"
            copy_may_fit = all(
                disk_space.measure(each).may_fit(count, keep_bytes=spare_bytes)
                for each, count in disk_space.by_pool(copy).items()
            )
            raise RewindError(PostgresError(problem), needs_clone=copy_may_fit)


def _source_sizes(conninfo: str) -> dict[str, int]:
    try:
        return {str(name): int(size or 0) for name, size in ask(conninfo, _SIZES, limit_s=_ESTIMATE_LIMIT_S)}
    except PostgresError:  # the source of a standby cluster may not grant pg_monitor
        return {}
