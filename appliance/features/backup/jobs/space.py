"""Check that the disks have space for a restore."""

import os
import re
import shutil
import stat
from collections import Counter
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from appliance.cluster.backup.values import RestorePlan
from appliance.cluster.config_parsers import ConfigError, size_bytes
from appliance.features.backup.jobs.specs import Site
from appliance.features.backup.repository import Contents
from appliance.ha.model.free_space import floor_bytes
from appliance.postgres.config.include import INCLUDE_FILE
from appliance.postgres.datadir.swap import discarded, is_offered, location_of, new_copy
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.files import read_text
from appliance.words import size

_REPLAY_BYTES = 1 << 30
"""Replay keeps about max_wal_size of WAL, of which this is the default."""
_SPARE_FLOORS = 1.5
"""A restore leaves the running server enough space to accept writes."""


class NoSpaceError(PostgresError):
    """A disk has too little space for a restore."""


def check_space(
    site: Site,
    plan: RestorePlan,
    contents: Contents,
    *,
    delta: bool,
    reuses_copy: bool = False,
    freed: Mapping[int, int] | None = None,
) -> str:
    """Describe the space that a restore needs. Raise NoSpaceError if a disk has too little.

    `freed` has further bytes that become available, by device.
    """
    data_dir = Path(site.data_dir).resolve()
    places = {oid: _existing(location_of(path)) for oid, path in contents.tablespaces.items()}
    places[""] = _existing(data_dir.parent)
    needs = [(places[oid], count) for oid, count in contents.sizes.items()]
    wal_bytes = min(
        (plan.target.lsn or plan.end_lsn) - plan.backup.start_lsn + 2 * plan.segment_bytes, replay_bytes(data_dir)
    )
    needs.append((_existing(Path(site.wal_dir)) if site.wal_dir else places[""], wal_bytes))
    needed, disks = Counter[int](), dict[int, Path]()
    for place, count in needs:
        device = place.stat().st_dev
        needed[device] += count
        disks.setdefault(device, place)
    # A restore reuses or removes these. The node's own copy may be a running clone, unless a restore has offered it.
    copies = [site.restored_dir, new_copy(site.restored_dir), discarded(site.restored_dir), new_copy(site.drill_dir)]
    copies += [new_copy(data_dir)] * (is_offered(data_dir) or not (data_dir / "PG_VERSION").exists())
    for reused in filter(Path.is_dir, [data_dir, discarded(data_dir)] * delta + copies * reuses_copy):
        # Other entries of a data directory, such as logs, stay.
        tops = [reused / "base", *reused.glob("pg_tblspc/*/PG_*")]
        tops += [reused / name for name in ("global", "pg_xact", "pg_multixact", "pg_commit_ts", "pg_wal")]
        for top in filter(Path.is_dir, tops):
            needed[top.stat().st_dev] -= _size_bytes(top)
    needed.subtract(freed or {})
    shown = []
    for device, place in disks.items():
        free_bytes = available_bytes(place)
        shown.append(f"{size(max(0, needed[device]))} in {place}, where {size(free_bytes)} are available")
        if needed[device] > free_bytes:
            raise NoSpaceError(f"the restore needs {shown[-1]}; free some space")
    return f"the restore needs {'; '.join(shown)}"


def replay_bytes(data_dir: Path) -> int:
    """Return the member's configured max_wal_size, which the copy has too unless it was changed since the backup."""
    with suppress(OSError, ConfigError):
        if found := re.search(r"^max_wal_size = '(.*)'$", read_text(data_dir / INCLUDE_FILE) or "", re.MULTILINE):
            return size_bytes("", f"{found[1]}MB" if found[1].isdecimal() else found[1])
    return _REPLAY_BYTES


def available_bytes(place: Path) -> int:
    usage = shutil.disk_usage(_existing(place))
    return spare_bytes(usage.free, usage.total)


def spare_bytes(free_bytes: int, total_bytes: int) -> int:
    return max(0, free_bytes - int(_SPARE_FLOORS * floor_bytes(total_bytes)))


def _existing(path: Path) -> Path:
    return next(place for place in (path, *path.parents) if place.exists())


def _size_bytes(directory: Path) -> int:
    """Add up the files in one pass. A running server may remove some meanwhile."""
    total = 0
    with suppress(FileNotFoundError, PermissionError), os.scandir(directory) as entries:
        for entry in entries:
            with suppress(FileNotFoundError):
                found = entry.stat(follow_symlinks=False)
                # A database that a copy leaves out has files without blocks.
                total += (
                    _size_bytes(Path(entry)) if stat.S_ISDIR(found.st_mode) else found.st_size * bool(found.st_blocks)
                )
    return total
