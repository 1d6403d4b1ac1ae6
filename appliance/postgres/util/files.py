"""Write files that survive a power failure: write a temporary file, sync it, rename it, and sync the directory."""

import errno
import os
import stat
from contextlib import suppress
from pathlib import Path

from appliance.postgres.util.waits import run_blocking

_PRIVATE = 0o600
_GROUP_READS = 0o640
RESERVE_NAME = "pgsql_tmp.appliance.reserve"
"""Backup tools skip this prefix; see `INCARNATION_FILE` in datadir/incarnation.py."""
_RESERVE_BYTES = 256 * 1024


def keep_reserve(directory: Path) -> None:
    """Reserve space for writes that must succeed on a full disk, such as a pledge or a new upstream.

    Errors are ignored, because the disk may already be full.
    """
    path = directory / RESERVE_NAME
    with suppress(OSError):
        if path.stat().st_size >= _RESERVE_BYTES:  # a power failure can leave it shorter
            return
    try:
        path.write_bytes(os.urandom(_RESERVE_BYTES))  # random, so that the file system cannot compress it
        path.chmod(_mode(path))
    except OSError:
        _give_reserve_up(directory)


def _give_reserve_up(directory: Path) -> bool:
    try:
        (directory / RESERVE_NAME).unlink()
    except OSError:
        return False
    return True


def _mode(path: Path) -> int:
    """Return 0640 in a data directory with group access, as PostgreSQL does, so that a backup user can read it all.

    Passwords and tokens are stored elsewhere, and a private key stays private wherever it is.
    """
    for directory in () if ".key" in path.suffixes else path.parents[:3]:  # as deep as pg_wal/archive_status
        if os.path.exists(directory / "PG_VERSION"):
            return _GROUP_READS if directory.stat().st_mode & stat.S_IRGRP else _PRIVATE
    return _PRIVATE


def write_atomically(path: Path, content: str) -> None:
    """Write a file with mode 0600 (see `_mode`). After a crash it has the old or the new content, never a part.

    Here and in `read_text`, bytes that are not UTF-8 are represented as surrogates, so other encodings are preserved.
    """
    run_blocking(lambda: _write_atomically(path, content))


def _write_atomically(path: Path, content: str) -> None:
    beside = path.with_name(f"{path.name}.tmp")
    try:
        _write(beside, content)
    except OSError as error:
        if error.errno not in {errno.ENOSPC, errno.EDQUOT} or not _give_reserve_up(path.parent):
            raise
        _write(beside, content)
    _install(beside, path)


def replace_content(path: Path, present: str, content: str) -> bool:
    """Atomically replace a file that PostgreSQL also writes. Return False if it no longer contains `present`.

    In that case the file is left unchanged. A write by PostgreSQL in the microseconds between the check and the rename
    is lost.
    """
    beside = path.with_name(f"{path.name}.appliance")  # PostgreSQL's own temporary file ends in .tmp
    _write(beside, content)
    if read_text(path) != present:
        beside.unlink()
        return False
    _install(beside, path)
    return True


def write_unsynced(path: Path, content: str) -> None:
    """Write a new file in place. Once its directory is synced, a power failure leaves it complete or empty."""
    _write(path, content, sync=False)


def _write(path: Path, content: str, *, sync: bool = True) -> None:
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, _PRIVATE)
    with os.fdopen(descriptor, "w", encoding="utf-8", errors="surrogateescape", newline="") as file:
        os.fchmod(descriptor, _mode(path))  # the file may be a leftover with another mode
        file.write(content)
        file.flush()
        if sync:
            run_blocking(lambda: os.fsync(descriptor))


def _install(beside: Path, path: Path) -> None:
    beside.rename(path)
    sync_directory(path.parent)


def write_if_changed(path: Path, content: str) -> bool:
    """Write the file only if its content differs, to avoid a disk write and a reload. Return whether it did."""
    if not differs(path, content):
        with suppress(OSError):  # group access may have been enabled since the file was written
            if _mode(path) == _GROUP_READS and stat.S_IMODE(path.stat().st_mode) == _PRIVATE:
                path.chmod(_GROUP_READS)
        return False
    write_atomically(path, content)
    return True


def differs(path: Path, content: str) -> bool:
    return read_text(path) != content


def read_text(path: Path) -> str | None:
    """Return the file's content, or None if it does not exist."""
    try:
        return path.read_bytes().decode(errors="surrogateescape")
    except FileNotFoundError:
        return None


def remove_durably(path: Path) -> bool:
    """Remove the file and sync its directory. Return whether the file existed."""
    try:
        path.unlink()
    except FileNotFoundError:
        return False
    sync_directory(path.parent)
    return True


def sync_file(path: Path) -> None:
    """Sync a file that another program or an earlier step has written."""
    with path.open("rb") as file:
        os.fsync(file.fileno())


def sync_directory(path: Path) -> None:
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        run_blocking(lambda: os.fsync(descriptor))
    finally:
        os.close(descriptor)
