"""Install or remove a restored copy. Writes are stopped during an installation, so this imports little."""

from pathlib import Path

from appliance.features.backup.jobs.specs import (
    Install,
    Result,
    Site,
)
from appliance.postgres.datadir import host_files
from appliance.postgres.datadir.directory import beside
from appliance.postgres.datadir.incarnation import stored_incarnation
from appliance.postgres.datadir.layout import make_links_relative
from appliance.postgres.datadir.parking import unpark
from appliance.postgres.datadir.swap import discard, discard_attempt, keep_once, settle
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.files import sync_directory

STAGED_FILE = "pgsql_tmp.appliance.staged"


def install(site: Site, spec: Install) -> Result:
    """Replace the data directory with the restored one. The old one is kept like one that a clone replaced (R12)."""
    data_dir, place = Path(site.data_dir), site.restored_dir
    settle(data_dir)
    if stored_incarnation(data_dir).id != spec.incarnation:
        if stored_incarnation(place).id != spec.incarnation:
            raise PostgresError(f"the restored data are missing from {place}; restore again with another --member")
        unpark(data_dir.resolve())
        discard_attempt(data_dir)
        make_links_relative(place, place)
        keep_once(data_dir, keep_present=True)
        place.rename(beside(data_dir, "complete"))
        sync_directory(place.parent)
        settle(data_dir)
    (data_dir / STAGED_FILE).unlink(missing_ok=True)
    host_files.forget(data_dir)
    return Result()


def clean_up(site: Site) -> Result:
    for place in (site.restored_dir, site.drill_dir):
        remove_copy(place)
    return Result()


def remove_copy(place: Path) -> None:
    if place.exists():
        discard(place, place)
    discard_attempt(place)
    beside(place, "outside").unlink(missing_ok=True)
