"""Replace a data directory with a new copy, without losing the old one before that is done (safety R12).

Siblings of the data directory: `.new` is being written, `.complete` waits to be installed, `.replaced` is the one old
directory that is kept, `.lost` is described in lost.py, and `.discarded` is being removed.
`.outside` lists the WAL and tablespace directories of the
copy in progress, and `.finished` says that another attempt may reuse it. The process may be killed after any step.
"""

import json
import os
import re
import shutil
import time
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from secrets import token_hex
from typing import Any

from appliance.postgres.datadir.directory import beside, rewind_mark
from appliance.postgres.datadir.layout import boundary, inside, make_links_absolute, make_links_relative, storage_links
from appliance.postgres.datadir.lost import is_claimed, lost, record_file
from appliance.postgres.util import disk_space
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.files import read_text, remove_durably, sync_directory, write_atomically

_SPACE = "appliance"
_REUSED_S = 86400.0
_OWN_NAME = re.compile(r".+-[0-9a-f]{8}")
_WAL = re.compile(
    r"[0-9A-F]{24}(\..+)?|[0-9A-F]{8}\.history(\..+)?|xlogtemp\.\d+|RECOVERY(XLOG|HISTORY)|archive_status|summaries"
    r"|appliance_probe|pgsql_tmp\.appliance\.reserve"
)
"""The entries of a WAL directory, including those that a crash may leave."""


def new_copy(data_dir: Path) -> Path:
    return beside(data_dir, "new")


def replaced(data_dir: Path) -> Path:
    return beside(data_dir, "replaced")


def discarded(data_dir: Path) -> Path:
    return beside(data_dir, "discarded")


def check_place(data_dir: Path) -> None:
    """Raise PostgresError if a copy cannot be created next to the data directory and renamed."""
    real = data_dir.resolve()
    if os.path.ismount(real):
        raise PostgresError(
            f"{real} is {boundary(real)} and cannot be replaced by renaming; set data_dir to a subdirectory of it"
        )
    if not os.access(real.parent, os.W_OK | os.X_OK):
        raise PostgresError(
            f"{real.parent} is not writable, and a new copy of the data directory is created there; "
            "make it writable for PostgreSQL's user"
        )


def begin_copy(data_dir: Path, outside: Iterable[Path] = ()) -> Path:
    """Clean up an earlier attempt, record this copy's `outside` directories, and return the path for the copy."""
    check_place(data_dir)
    discard_attempt(data_dir)
    write_atomically(_outside(data_dir), json.dumps([str(path) for path in outside]))
    return new_copy(data_dir)


def has_attempt(data_dir: Path) -> bool:
    """Return whether `new_copy` exists and is ours. An operator may have used that name too."""
    return os.path.exists(new_copy(data_dir)) and os.path.exists(_outside(data_dir))


def mark_finished(data_dir: Path, origin: str, details: object) -> None:
    """Offer the copy to later attempts with the same `origin`. What the details claim must be on disk."""
    write_atomically(beside(data_dir, "finished"), json.dumps({origin: details}))


def is_offered(data_dir: Path) -> bool:
    return beside(data_dir, "finished").exists()


def unmark_finished(data_dir: Path) -> None:
    """Call this before a step that cannot be repeated."""
    remove_durably(beside(data_dir, "finished"))


def resume_copy(data_dir: Path, origin: str) -> Any:
    """Return the details of a recent finished copy from this origin, which is then at `new_copy`; or None."""
    mark, complete = beside(data_dir, "finished"), beside(data_dir, "complete")
    try:
        details = json.loads(read_text(mark) or "{}").get(origin)
    except (ValueError, AttributeError):  # a damaged mark must not keep a new copy from being made
        return None
    if details is None or time.time() - mark.stat().st_mtime > _REUSED_S:
        return None
    if complete.exists():
        complete.rename(new_copy(data_dir))
    return details if (new_copy(data_dir) / "PG_VERSION").exists() else None


def own_name(path: Path) -> Path:
    """Return `path` with a random suffix, because two copies exist at the same time."""
    return path.with_name(f"{path.name}-{token_hex(4)}")


def own_space(location: Path) -> Path:
    """Return a new copy's directory for the source's tablespace at `location`, which may itself be such a directory.

    It is inside the location, because the location may be a mount point and its parent may belong to root.
    """
    return own_name(location_of(location) / _SPACE)


def location_of(space: Path) -> Path:
    """Return the location that the operator chose for a tablespace that is stored at `space`."""
    return space.parent if _is_own_space(space) else space


def wal_location(link: Path, data_dir: Path) -> Path:
    """Return the directory that an operator chose for the WAL. It may be a mount point, so copies go inside it."""
    target = link.resolve()
    location = target.parent if re.fullmatch(rf"{re.escape(data_dir.name)}-[0-9a-f]{{8}}", target.name) else target
    if not location.is_dir():
        raise PostgresError(
            f"{link} points into {location}, which does not exist; mount or create it, or set postgresql.wal_dir"
        )
    return location


def _is_own_space(location: Path) -> bool:
    return re.fullmatch(rf"{_SPACE}-[0-9a-f]{{8}}", location.name) is not None


def install_copy(data_dir: Path, *, keep_present: bool = False) -> None:
    """Install the finished copy. Keep the old directory as `.replaced`; if one exists, `keep_present` decides."""
    complete = beside(data_dir, "complete")
    new_copy(data_dir).rename(complete)
    sync_directory(complete.parent)
    keep_once(data_dir, keep_present=keep_present)
    settle(data_dir)


def settle(data_dir: Path, *, removes: bool = True) -> bool:
    """Finish an installation that was interrupted between its renames. Return whether there was one."""
    complete = beside(data_dir, "complete")
    if not complete.exists() or _filled(data_dir):
        with suppress(OSError):  # An operator may have moved `.replaced` back.
            make_links_absolute(data_dir, data_dir)
        return False
    unmark_finished(data_dir)
    for old in _kept(data_dir):
        make_links_relative(old, data_dir)
    make_links_absolute(complete, data_dir)
    remove_durably(rewind_mark(data_dir))  # the marked directory has been moved away
    remove_durably(_outside(data_dir))  # before its entries are in use; the complete copy links to them
    complete.rename(data_dir.resolve())  # also over an empty directory
    sync_directory(complete.parent)
    if removes:  # the node process leaves that to a job
        _remove_copy(discarded(data_dir), data_dir)
    return True


def keep_once(data_dir: Path, *, keep_present: bool = False) -> None:
    """Move aside a data directory that is to be replaced. Keep one old directory: this one or an earlier one."""
    _remove_copy(discarded(data_dir), data_dir)
    if (surplus := surplus_copy(data_dir, keep_present=keep_present)) is not None:
        surplus.rename(discarded(data_dir))
    if _filled(data_dir):
        data_dir.resolve().rename(lost(data_dir) if is_claimed(data_dir) else replaced(data_dir))
    sync_directory(replaced(data_dir).parent)


def surplus_copy(data_dir: Path, *, keep_present: bool) -> Path | None:
    """Return which of two old directories is removed when a new copy is installed; None if there are not two."""
    if not _filled(data_dir) or not replaced(data_dir).exists() or is_claimed(data_dir):
        return None
    # An operator who needs space may have emptied it. What is left must not displace a complete directory.
    is_remnant = not (replaced(data_dir) / "PG_VERSION").exists()
    return replaced(data_dir) if keep_present or is_remnant else data_dir.resolve()


def discard(copy: Path, data_dir: Path) -> Path | None:
    """Remove `.replaced` or the data directory. Return the path of anything that could not be removed.

    It is renamed first, so that a partly removed directory cannot be kept as if it were intact.
    """
    _remove_copy(discarded(data_dir), data_dir)
    copy.rename(discarded(data_dir))
    sync_directory(discarded(data_dir).parent)
    return _remove_copy(discarded(data_dir), data_dir)


def remove_discarded(data_dir: Path) -> None:
    _remove_copy(discarded(data_dir), data_dir)


def discard_replaced(data_dir: Path) -> bool:
    """Remove the replaced directory once the new copy streams, and return whether there was one.

    This can take long, so it runs as a job. Raise PostgresError if files cannot be removed; they are then left under
    another name for an operator to remove.
    """
    found = replaced(data_dir).exists()
    left = discard(replaced(data_dir), data_dir) if found else _remove_copy(discarded(data_dir), data_dir)
    if left is not None:
        raise PostgresError(f"{left} contains files that this user cannot remove; remove it manually")
    return found


def discard_lost(data_dir: Path) -> None:
    """Remove the directory that was kept for an operator, and then its record."""
    if lost(data_dir).exists():
        discard(lost(data_dir), data_dir)
    remove_durably(record_file(data_dir))


def _kept(data_dir: Path) -> tuple[Path, Path]:
    return replaced(data_dir), lost(data_dir)


def discard_attempt(data_dir: Path) -> None:
    """Remove all that an earlier attempt created, but nothing that the data directory or a kept one uses."""
    unmark_finished(data_dir)
    for link in storage_links(new_copy(data_dir)):  # A restored backup may link to files that are not this copy's.
        link.unlink()
    for suffix in ("new", "complete", "discarded"):
        _remove_copy(beside(data_dir, suffix), data_dir)
    for path in _listed(_outside(data_dir)).difference(*map(_parts, (data_dir, *_kept(data_dir)))):
        shutil.rmtree(path, ignore_errors=True)


def shares_disk(copy: Path, path: Path) -> bool:
    """Return whether removing `copy` frees space for a file at `path`. The file and its parents need not exist."""
    there = next(place for place in path.parents if place.exists())
    return disk_space.pool(there) in {disk_space.pool(place) for place in (copy, *_parts(copy)) if place.exists()}


def _remove_copy(copy: Path, data_dir: Path) -> Path | None:
    """Remove a copy with its WAL directory and tablespaces, except those that the data directory or a kept one uses.

    If another user's files cannot be removed, rename what is left out of the way and return its path.
    """
    if not copy.exists():
        return None
    for part in _own_parts(copy, data_dir):
        remove_part(part, copy)
    shutil.rmtree(copy, ignore_errors=True)
    return copy.rename(own_name(copy)) if copy.exists() else None


def _own_parts(copy: Path, data_dir: Path) -> list[Path]:
    homes = {copy, data_dir, *_kept(data_dir)}
    unshared = _parts(copy).difference(*map(_parts, homes - {copy}))
    # An inner tablespace goes with its directory. An absolute link to it now leads into another copy.
    return [part for part in unshared if all(inside(part, home) is None for home in homes)]


def removed_with(copy: Path, data_dir: Path) -> list[Path]:
    """List the entries of WAL directories and tablespaces outside `copy` that `discard` removes with it."""
    return [path for part in _own_parts(copy, data_dir) for path in _made_in(part, copy)]


def remove_part(part: Path, copy: Path) -> None:
    """Remove the copy's files in `part`, and `part` itself only if it was created for a copy and is now empty."""
    for path in _made_in(part, copy):
        if path.is_dir():
            shutil.rmtree(path, ignore_errors=True)
        else:
            path.unlink(missing_ok=True)
    if _OWN_NAME.fullmatch(part.name):
        with suppress(OSError):
            part.rmdir()


def _made_in(part: Path, copy: Path) -> list[Path]:
    """List the entries that PostgreSQL created in `part` for this copy.

    A tablespace location may also hold data of other major versions. A WAL directory that an operator moved by hand may
    contain the one that is in use.
    """
    found = list(part.glob("*"))
    if _is_own_space(part):
        return found
    if not _is_tablespace(copy, part):
        return [path for path in found if _WAL.fullmatch(path.name)]
    major = read_text(copy / "PG_VERSION")  # None after an interrupted removal, which starts with the tablespaces
    return [path for path in found if major and path.name.startswith(f"PG_{major.strip()}_")]


def _parts(copy: Path) -> set[Path]:
    """Return the targets of the copy's WAL and tablespace links."""
    return {link.resolve() for link in storage_links(copy)}


def _is_tablespace(copy: Path, part: Path) -> bool:
    return any(link.resolve() == part for link in _tablespace_links(copy))


def _tablespace_links(copy: Path) -> list[Path]:
    directory = copy / "pg_tblspc"
    return list(directory.iterdir()) if directory.is_dir() else []


def strangers(data_dir: Path) -> list[Path]:
    """List foreign entries in the tablespace locations, such as another cluster's data or another member's copy."""
    mine = f"PG_{(read_text(data_dir / 'PG_VERSION') or '').strip()}_"
    found = (entry for link in _tablespace_links(data_dir) if link.is_dir() for entry in link.resolve().iterdir())
    return sorted(entry for entry in found if not entry.name.startswith(mine))


def _outside(data_dir: Path) -> Path:
    return beside(data_dir, "outside")


def _listed(path: Path) -> set[Path]:
    """Read the listed paths. They are resolved like `_parts`, because they are compared with the paths in use.

    These paths are removed, so only the names that a copy gives its own directories count.
    """
    try:
        listed = {Path(entry).resolve() for entry in json.loads(path.read_text())}
    except (FileNotFoundError, ValueError, TypeError):
        return set()
    return {place for place in listed if _OWN_NAME.fullmatch(place.name)}


def _filled(path: Path) -> bool:
    return path.is_dir() and any(path.iterdir())
