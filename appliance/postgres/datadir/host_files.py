"""Carry the host-local files and the access mode of a data directory over to the copy that will replace it.

The old directory is only read, so a kill at any point loses nothing.
"""

import os
import shutil
import stat
from collections.abc import Iterable
from contextlib import suppress
from itertools import chain
from pathlib import Path

from appliance.postgres.datadir.directory import beside
from appliance.postgres.datadir.layout import (
    CONFIGURATION,
    entries_below,
    host_entries,
    inaccessible,
    inside,
    is_cluster_name,
    is_tablespace_data,
    storage_links,
)
from appliance.postgres.util.files import sync_directory

_GROUP_ACCESS = 0o750


def saved(data_dir: Path) -> Path:
    """Return where the host-local files wait if the data directory was removed to free disk space."""
    return beside(data_dir, "local")


def predecessor(data_dir: Path) -> Path | None:
    """Return the directory that shows this host's layout, if there is one."""
    return next((path for path in (data_dir, saved(data_dir)) if (path / "PG_VERSION").exists()), None)


def check_readable(old: Path) -> None:
    """Raise PostgresError for a host-local file that cannot be carried over."""
    for name in host_entries(old):
        top = old / name
        for path in chain([top], map(Path, entries_below(top) if _is_directory(top) else ())):
            with suppress(FileNotFoundError):  # a rotated log
                found = path.lstat()
                if stat.S_ISREG(found.st_mode) and found.st_uid != os.geteuid() and not os.access(path, os.R_OK):
                    raise inaccessible(path)


def save(data_dir: Path, major: int) -> None:
    """Save the host-local files, the links and the mode of a data directory that is about to be removed."""
    place = saved(data_dir)
    forget(data_dir)
    (place / "pg_tblspc").mkdir(parents=True)
    shutil.copymode(data_dir, place)
    carry(data_dir, place, major)
    for link in storage_links(data_dir):
        (place / link.relative_to(data_dir)).symlink_to(link.resolve())
    (place / "PG_VERSION").touch()  # Last: it marks the saved files as complete.
    for directory in (place / "pg_tblspc", place, place.parent):
        sync_directory(directory)


def forget(data_dir: Path) -> None:
    (saved(data_dir) / "PG_VERSION").unlink(missing_ok=True)
    shutil.rmtree(saved(data_dir), ignore_errors=True)


def drop_source_files(copy: Path, logs: Iterable[str], major: int) -> None:
    """Remove the source's logs, and the duplicates of its inner tablespaces, from a copy without host-local files."""
    for path in [path for pattern in logs for path in copy.glob(pattern)]:
        remove(path)
    tops = [path for path in copy.iterdir() if not is_cluster_name(path.name)]
    below = [Path(entry.path) for top in tops if _is_directory(top) for entry in entries_below(top)]
    for path in (*tops, *below):
        if is_tablespace_data(path.name, major):
            remove(path)


def carry(old: Path, copy: Path, major: int) -> None:
    """Put the host-local entries of `old` into `copy`, in place of the source's entries of the same name."""
    wal = inside(old / "pg_wal", old)
    # pg_basebackup skips a configuration file that is a link on the source.
    missing = [Path(name) for name in CONFIGURATION if (old / name).exists() and not (copy / name).exists()]
    for name in {*host_entries(old), *missing}:
        (copy / name).parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        _carry(old / name, copy / name, major, old / wal if wal else None)
        sync_directory((copy / name).parent)


def _carry(old: Path, new: Path, major: int, wal: Path | None) -> None:
    if old == wal or is_tablespace_data(old.name, major):
        return
    if _is_directory(old):
        if not _is_directory(new):
            remove(new)
            new.mkdir(mode=0o700)
        for child in old.iterdir():
            _carry(child, new / child.name, major, wal)
        new.chmod(stat.S_IMODE(old.stat().st_mode) | stat.S_IRWXU)
        sync_directory(new)
    elif old.is_symlink():
        remove(new)
        new.symlink_to(old.readlink())
    elif old.is_file():
        remove(new)
        _link_or_copy(old, new)


def _link_or_copy(old: Path, new: Path) -> None:
    """Prefer a hard link: it keeps the owner and needs no disk space, however large the logs are."""
    try:
        os.link(old, new)
    except OSError:
        found = old.stat()
        # PostgreSQL accepts a group-readable key only if root owns it, and the copy belongs to this user.
        private = found.st_uid != os.geteuid() and not found.st_mode & stat.S_IROTH
        with old.open("rb") as reading, new.open("xb") as writing:
            os.fchmod(writing.fileno(), stat.S_IMODE(found.st_mode) & (0o700 if private else 0o777))
            shutil.copyfileobj(reading, writing)
            writing.flush()
            os.fsync(writing.fileno())


def keep_access(old: Path, copy: Path) -> None:
    """Give the copy the group and the group access of `old`; pg_basebackup applies the source's mode."""
    wanted, present = old.stat(), copy.stat()
    shared = wanted.st_mode & 0o777 == _GROUP_ACCESS
    if not shared and not (old / "PG_VERSION").exists():
        return  # The mode of an empty directory is usually just the umask.
    group = wanted.st_gid if shared and wanted.st_gid in {os.getegid(), *os.getgroups()} else present.st_gid
    mode = (_GROUP_ACCESS if shared else 0o700) | wanted.st_mode & stat.S_ISGID
    if (mode, group) == (stat.S_IMODE(present.st_mode), present.st_gid):
        return
    # Other entries keep their mode: PostgreSQL refuses a TLS key that its group can read.
    tops = [path for path in copy.iterdir() if is_cluster_name(path.name)]
    tops += [link.resolve() for link in storage_links(copy)]
    below = (Path(entry.path) for top in tops if _is_directory(top) for entry in entries_below(top))
    for path in chain(tops, below, [copy]):  # the copy's own mode shows that this is done
        if not path.is_symlink():
            os.chown(path, -1, group)
            path.chmod(mode if path.is_dir() else mode & 0o660)


def remove(path: Path) -> None:
    if _is_directory(path):
        shutil.rmtree(path)
    else:
        path.unlink(missing_ok=True)


def _is_directory(path: Path) -> bool:
    return path.is_dir() and not path.is_symlink()
