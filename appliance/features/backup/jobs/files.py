"""Restore the files of a backup as a new copy of a data directory, with this host's layout (R12)."""

import itertools
import shutil
from collections.abc import Mapping
from pathlib import Path

from appliance.cluster.backup.values import RestorePlan
from appliance.features.backup.jobs import targets
from appliance.features.backup.jobs.archived_wal import ArchivedWal
from appliance.features.backup.jobs.replay import Replay
from appliance.features.backup.jobs.space import check_space
from appliance.features.backup.jobs.specs import Site
from appliance.features.backup.repository import Repository
from appliance.frozen import replace
from appliance.postgres.datadir import host_files
from appliance.postgres.datadir.layout import is_tablespace_data
from appliance.postgres.datadir.swap import begin_copy, discard_attempt, discarded, remove_discarded
from appliance.postgres.jobs import placement
from appliance.postgres.jobs.progress import Progress
from appliance.postgres.jobs.source import Source, log_patterns
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.files import sync_directory


def located(site: Site, binaries: Binaries, plan: RestorePlan, progress: Progress) -> RestorePlan:
    """Complete a search for the target that took too long for the checks."""
    if targets.is_located(plan.target):
        return plan
    progress.phase("searching the WAL for the target")
    read = itertools.count(0, plan.segment_bytes)
    wal = ArchivedWal(Repository(site, plan.stanza), binaries, on_read=lambda: progress.bytes(next(read), 0))
    return replace(plan, target=targets.locate(wal, plan))


def restore_files(
    site: Site,
    binaries: Binaries,
    plan: RestorePlan,
    destination: Path,
    progress: Progress,
    *,
    delta: bool = False,
    database: str = "",
) -> Replay:
    """Create the unfinished copy for `destination`, ready for its replay. `delta` consumes the data directory."""
    repository, data_dir = Repository(site, plan.stanza), Path(site.data_dir).resolve()
    progress.phase("reading the manifest")
    contents = repository.contents(plan.backup.label, database)
    discard_attempt(destination)
    kept = destination == site.restored_dir and destination.exists()
    check_space(site, plan, contents, delta=delta, reuses_copy=kept)
    source = Source(data_dir, contents.tablespaces, False, ())
    where = placement.plan(
        data_dir, host_files.predecessor(data_dir), source, Path(site.wal_dir) if site.wal_dir else None
    )
    copy = begin_copy(destination, where.written.values())
    spaces = {oid: where.written[placement.tablespace_link(oid)] for oid in contents.tablespaces}
    copy.mkdir(mode=0o700)
    if delta := delta and (data_dir / "PG_VERSION").exists():
        host_files.save(data_dir, binaries.major)
    if delta := delta or kept:
        _reuse(destination if kept else data_dir, copy, spaces, binaries.major)
    progress.phase("restoring files")
    repository.restore(plan.backup.label, copy, spaces, progress.bytes, delta=delta, excluded=contents.excluded)
    if (wal_dir := where.written.get("pg_wal")) is not None:
        shutil.move(copy / "pg_wal", wal_dir)
        (copy / "pg_wal").symlink_to(wal_dir)
    host_files.drop_source_files(copy, log_patterns(data_dir, "log", "*"), binaries.major)
    if (old := host_files.predecessor(data_dir)) is not None:
        host_files.keep_access(old, copy)
        host_files.carry(old, copy, binaries.major)
    placement.move_in(copy, where)
    return Replay(site, binaries, plan, copy, contents, progress)


def _reuse(data_dir: Path, copy: Path, spaces: Mapping[str, Path], major: int) -> None:
    """Move the relation files of a directory that was given up into the copy, and remove the rest.

    The directory is renamed first, so that nothing can start what is left of it.
    """
    old = discarded(data_dir)
    remove_discarded(data_dir)
    data_dir.rename(old)
    sync_directory(old.parent)
    shutil.copy(old / "PG_VERSION", copy)
    if (old / "base").is_dir():
        (old / "base").rename(copy / "base")
    for oid, space in spaces.items():
        for entry in (old / placement.tablespace_link(oid)).glob("*"):
            if is_tablespace_data(entry.name, major):
                space.mkdir(mode=0o700, parents=True, exist_ok=True)
                shutil.move(entry.resolve(), space / entry.name)
    remove_discarded(data_dir)
