"""Estimate the disk space for a rewind before it changes the directory. Only a clone repairs half a rewind."""

import shutil
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path

from appliance.postgres.client.connection import ask
from appliance.postgres.datadir.layout import size_below
from appliance.postgres.util.errors import PostgresError, RewindError

_ESTIMATE_LIMIT_S = 120.0
"""After this, the rewind goes on without an estimate."""
_SIZES = """
SELECT CASE oid WHEN 1663 THEN 'base' WHEN 1664 THEN 'global' ELSE 'pg_tblspc/' || oid END, pg_tablespace_size(oid)
FROM pg_tablespace UNION ALL SELECT 'pg_wal/' || name, size FROM pg_ls_waldir()
"""


def check_space(conninfo: str, data_dir: Path, spare_bytes: int, is_recycled: Callable[[str], bool]) -> None:
    """Count the WAL files that only the source has, and the growth of each tablespace. pg_rewind removes files last."""
    for place in (data_dir, data_dir / "pg_wal"):
        if shutil.disk_usage(place).free < spare_bytes:
            raise RewindError(PostgresError(f"the disk of {place} is full; free some space"), needs_clone=False)
    began_s, growth, copy, disks = time.monotonic(), Counter[int](), Counter[int](), dict[int, Path]()
    for name, size_bytes in _source_sizes(conninfo).items():
        path, is_wal = data_dir / name, name.startswith("pg_wal/")
        if is_wal and is_recycled(path.name):
            continue
        if is_wal != path.exists():  # the disk of a new tablespace is not known here
            place = path.parent if is_wal else path
            disks.setdefault(device := place.stat().st_dev, place)
            own_bytes = 0 if is_wal else size_below(path)
            growth[device] += max(0, size_bytes - own_bytes)
            copy[device] += 0 if is_wal else size_bytes
    free = {device: shutil.disk_usage(place).free - spare_bytes for device, place in disks.items()}
    for device, place in disks.items():
        if (lacking_bytes := growth[device] - free[device]) > 0:
            time.sleep(min(60.0, 10 * (time.monotonic() - began_s)))  # retries must not keep the source busy
            problem = f"the rewind needs {(lacking_bytes >> 20) + 1} MiB more on the disk of {place}; free some space"
            raise RewindError(PostgresError(problem), needs_clone=all(copy[each] < free[each] for each in disks))


def _source_sizes(conninfo: str) -> dict[str, int]:
    try:
        return {str(name): int(size or 0) for name, size in ask(conninfo, _SIZES, limit_s=_ESTIMATE_LIMIT_S)}
    except PostgresError:  # the source of a standby cluster may not grant pg_monitor
        return {}
