"""Measure free disk space, and judge whether data fit. No other module asks the kernel for it (decision 0080).

The disk probe imports this too, so it stays small and needs no installed library.
"""

import fcntl
import os
import re
import struct
import time
from collections import Counter
from collections.abc import Iterable
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from typing import NamedTuple

from appliance.ha.model.disk.free_space import least_stored_bytes, spare_bytes

_COMPRESSING = frozenset({"zfs", "bcachefs", "nfs", "nfs4"})
"""They do not tell an ordinary user whether they compress. ZFS does by default, and so do many file servers."""
_COPY_ON_WRITE = frozenset({"btrfs", "zfs", "bcachefs"})
_MOUNTS_KEPT_S = 10
# https://man7.org/linux/man-pages/man2/ioctl_iflags.2.html
_GET_FLAGS = 0x80006601 | struct.calcsize("l") << 16
_COMPRESS_FLAG = 0x4
_NEVER_COMPRESS_FLAGS = 0x400 | 0x800000
"""`chattr +m` and `chattr +C`"""


class FileSystem(NamedTuple):
    kind: str
    """The type, as `mount` shows it; empty if unknown."""
    pool: str
    """Equal for all directories that draw on the same free space, such as Btrfs subvolumes or ZFS datasets."""
    compresses: bool


class Space(NamedTuple):
    free_bytes: int
    """Available to this user."""
    total_bytes: int
    compresses: bool = False
    """New files may take less space than their size."""
    free_inodes: int | None = None
    """None: there are plenty, or the file system has no fixed number, like Btrfs."""

    @property
    def spare_bytes(self) -> int:
        """What a job may use, and still leave a running server enough to accept writes."""
        return spare_bytes(self.free_bytes, self.total_bytes)

    def fits(self, size_bytes: int, *, keep_bytes: int = 0, freed_bytes: int = 0) -> bool:
        """Return whether files of this size fit even uncompressed. Only this justifies removing a sound directory."""
        return size_bytes <= max(0, self.free_bytes + freed_bytes - keep_bytes)

    def may_fit(self, size_bytes: int, *, keep_bytes: int = 0, freed_bytes: int = 0) -> bool:
        """Return whether they fit at the best compression. The caller must stop writing when the space runs out."""
        least_bytes = least_stored_bytes(size_bytes, compresses=self.compresses)
        return self.fits(least_bytes, keep_bytes=keep_bytes, freed_bytes=freed_bytes)


def measure(path: Path) -> Space:
    """Raises OSError, also if the path does not exist."""
    found = os.statvfs(path)
    return Space(
        free_bytes=found.f_bavail * found.f_frsize,
        total_bytes=found.f_blocks * found.f_frsize,
        compresses=file_system(path).compresses,
        free_inodes=found.f_favail if found.f_favail < found.f_files // 10 else None,
    )


def usage_counters(path: Path) -> object:
    """Return a value that changes when files are created or removed, even empty ones."""
    return os.statvfs(path)


def nearest(path: Path) -> Path:
    """Return the path if this user can see it, or else the directory in which it would be created."""
    return next(place for place in (path, *path.parents) if os.path.exists(place))


def pool(path: Path) -> str:
    return file_system(path).pool


def by_pool(needs: Iterable[tuple[Path, int]]) -> dict[Path, int]:
    """Add up the bytes that directories draw from each pool, under the directory that needs the most."""
    by_place = Counter[Path]()
    for place, size_bytes in needs:
        by_place[place] += size_bytes
    totals = Counter[str]()
    places = dict[str, list[Path]]()
    for place, size_bytes in by_place.items():
        name = pool(place)
        totals[name] += size_bytes
        places.setdefault(name, []).append(place)

    def favor(place: Path) -> tuple[int, bool, int]:
        space = measure(place)
        return by_place[place], space.compresses, space.total_bytes  # a dataset with a quota is smaller than its pool

    return {max(places[name], key=favor): total for name, total in totals.items()}


def settle(path: Path) -> None:
    """Wait until `measure` is exact. A copy-on-write file system counts writes and removals when it commits them."""
    if file_system(path).kind in _COPY_ON_WRITE:
        import ctypes

        descriptor = os.open(path, os.O_RDONLY)
        try:
            for _ in range(2):  # a commit releases the blocks that the one before it has freed
                ctypes.CDLL(None).syncfs(descriptor)
        finally:
            os.close(descriptor)


def file_system(path: Path) -> FileSystem:
    mount = _mount_of(path, os.stat(path).st_dev, int(time.monotonic()) // _MOUNTS_KEPT_S)
    if mount.kind != "btrfs":
        return mount
    flags = _flags(path)
    compresses = (mount.compresses or flags & _COMPRESS_FLAG) and not flags & _NEVER_COMPRESS_FLAGS
    return mount._replace(compresses=bool(compresses))


def from_mountinfo(line: str, device: int) -> FileSystem:
    """Read a line of https://man7.org/linux/man-pages/man5/proc_pid_mountinfo.5.html."""
    kind, source, options = line.partition(" - ")[2].split(" ")[:3]
    if kind == "btrfs":  # each subvolume has its own st_dev, but every mount shows that of the file system
        return FileSystem(kind, line.split(" ")[2], bool(re.search(r"(^|,)compress(-force)?(=(?!no)|,|$)", options)))
    name = f"zfs:{source.partition('/')[0]}" if kind == "zfs" else str(device)
    return FileSystem(kind, name, kind in _COMPRESSING)


@lru_cache(maxsize=32)
def _mount_of(path: Path, device: int, period: int) -> FileSystem:
    """The probe asks for the same directories several times a second."""
    descriptor = os.open(path, os.O_PATH)
    try:
        return _mount(_mount_id(descriptor), device, period)
    finally:
        os.close(descriptor)


def _mount_id(descriptor: int) -> str:
    with suppress(OSError, ValueError):
        fields = Path(f"/proc/self/fdinfo/{descriptor}").read_text(errors="replace").split()
        return fields[fields.index("mnt_id:") + 1]
    return ""


@lru_cache(maxsize=32)
def _mount(mount_id: str, device: int, _period: int) -> FileSystem:
    """The table can be long, so it is read once in each period."""
    with suppress(OSError, ValueError):
        for line in Path("/proc/self/mountinfo").read_text(errors="replace").split("\n"):
            if line.startswith(f"{mount_id} "):
                return from_mountinfo(line, device)
    return FileSystem("", str(device), compresses=False)


def _flags(path: Path) -> int:
    """Return the attributes that new files inherit from a directory; none if it cannot be read."""
    with suppress(OSError):
        descriptor = os.open(path, os.O_RDONLY)
        try:
            return int(struct.unpack_from("I", fcntl.ioctl(descriptor, _GET_FLAGS, bytes(8)))[0])
        finally:
            os.close(descriptor)
    return 0
