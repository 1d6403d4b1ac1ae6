"""Check that the disks have space for a restore."""

import os
import stat
from collections import Counter
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from appliance.cluster.backup.values import RestorePlan
from appliance.cluster.config_parsers import ConfigError, size_bytes
from appliance.cluster.pg_syntax import conf_settings
from appliance.features.backup.jobs.specs import Site
from appliance.features.backup.repository import Contents
from appliance.ha.model.disk.free_space import kept_for_server
from appliance.postgres.config.include import INCLUDE_FILE
from appliance.postgres.datadir.swap import discarded, is_offered, location_of, new_copy
from appliance.postgres.util import disk_space
from appliance.postgres.util.disk_space import nearest
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.files import read_text
from appliance.words import size

_REPLAY_BYTES = 1 << 30
"""Replay keeps about max_wal_size of WAL, of which this is the default."""


class NoSpaceError(PostgresError):
    """A disk has too little space for a restore."""


def check_space(
    site: Site,
    plan: RestorePlan,
    contents: Contents,
    *,
    delta: bool,
    reuses_copy: bool = False,
    freed: Mapping[str, int] | None = None,
    uncompressed: bool = False,
) -> str:
    """Describe the space that a restore needs. Raise NoSpaceError if a disk has too little.

    `freed` has further bytes that become available, by pool. Unless `uncompressed`, a pool that compresses passes if
    the restore may fit. The node ends a restore that fills the disk of a running server.
    """
    data_dir = Path(site.data_dir).resolve()
    places = {oid: nearest(location_of(path)) for oid, path in contents.tablespaces.items()}
    places[""] = nearest(data_dir.parent)
    needs = [(places[oid], count) for oid, count in contents.sizes.items()]
    wal_bytes = min(
        (plan.target.lsn or plan.end_lsn) - plan.backup.start_lsn + 2 * plan.segment_bytes, replay_bytes(data_dir)
    )
    needs.append((nearest(Path(site.wal_dir)) if site.wal_dir else places[""], wal_bytes))
    reused_bytes = Counter[str]()
    # A restore reuses or removes these. The node's own copy may be a running clone, unless a restore has offered it.
    copies = [site.restored_dir, new_copy(site.restored_dir), discarded(site.restored_dir), new_copy(site.drill_dir)]
    copies += [new_copy(data_dir)] * (is_offered(data_dir) or not (data_dir / "PG_VERSION").exists())
    for reused in filter(Path.is_dir, [data_dir, discarded(data_dir)] * delta + copies * reuses_copy):
        # Other entries of a data directory, such as logs, stay.
        tops = [reused / "base", *reused.glob("pg_tblspc/*/PG_*")]
        tops += [reused / name for name in ("global", "pg_xact", "pg_multixact", "pg_commit_ts", "pg_wal")]
        for top in filter(Path.is_dir, tops):
            reused_bytes[disk_space.pool(top)] += _size_bytes(top)
    shown = []
    for place, count in disk_space.by_pool(needs).items():
        pool = disk_space.pool(place)
        needed_bytes = max(0, count - reused_bytes[pool] - (freed or {}).get(pool, 0))
        space = disk_space.measure(place)
        needed = size(needed_bytes) + " before compression" * space.compresses
        shown.append(f"{needed} in {place}, where {size(space.spare_bytes)} are available")
        fits = space.fits if uncompressed else space.may_fit
        if not fits(needed_bytes, keep_bytes=kept_for_server(space.total_bytes)):
            raise NoSpaceError(f"the restore needs {shown[-1]}; free some space")
    return f"the restore needs {'; '.join(shown)}"


def replay_bytes(data_dir: Path) -> int:
    """Return the member's configured max_wal_size, which the copy has too unless it was changed since the backup."""
    with suppress(OSError, ConfigError):
        if value := dict(conf_settings(read_text(data_dir / INCLUDE_FILE) or "")).get("max_wal_size"):
            return size_bytes("", f"{value}MB" if value.isdecimal() else value)
    return _REPLAY_BYTES


def available_bytes(place: Path) -> int:
    return disk_space.measure(nearest(place)).spare_bytes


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
