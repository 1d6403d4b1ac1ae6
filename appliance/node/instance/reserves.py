"""Keep the files that reserve disk space for a start on a full disk."""

import os
from contextlib import suppress
from pathlib import Path

from appliance.config.model import NodeConfig
from appliance.ha.model.disk.free_space import floor_bytes
from appliance.ha.model.disk.storage import MIB, is_full, may_hang, places
from appliance.ha.model.observation import FailedStart, StorageSeen
from appliance.node.runtime.clock import boottime_s
from appliance.postgres.util import disk_space
from appliance.postgres.util.files import RESERVE_NAME, keep_reserve

_MOST_BYTES = 256 * MIB
_NEAR_FLOORS = 16
_O_TMPFILE = getattr(os, "O_TMPFILE", 0o20000000 | os.O_DIRECTORY)
"""Linux has it, but a Python that was built for an old C library lacks the name."""
_ALLOCATES = frozenset({"ext4", "xfs", "tmpfs"})
"""Elsewhere, fallocate may reserve nothing, as on ZFS, or be emulated with zeros, which compress."""
_STEP_BYTES = 4 * MIB
"""The most that one iteration of the control loop writes."""

_RESERVE_AGAIN_S = 60.0


class WalReserve:
    """Holds back space on the WAL disk, with which a server that has filled it can recover and drop a table.

    On Btrfs it is an open file without a name, whose blocks no snapshot keeps. That one ends with this process.
    """

    def __init__(self, data_dir: Path) -> None:
        self._data_dir = data_dir
        self._path = data_dir / "pg_wal" / RESERVE_NAME
        self._unnamed: int | None = None

    def keep(self, storage: StorageSeen | None) -> None:
        """Create the reserve once space is getting short, while the running server can still spare it."""
        for _, place in places(storage)[-1:]:
            floor = floor_bytes(place.total_bytes or 0)
            if not 4 * floor < (place.free_bytes or 0) < _NEAR_FLOORS * floor or may_hang(storage):
                return
            with suppress(OSError):
                if (self._data_dir / "postmaster.pid").exists():
                    self._grow(min(floor * 3 // 4, _MOST_BYTES))

    def release(self) -> None:
        """Give the reserve to a start or a promotion that lacks space. A running transaction would only use it up."""
        with suppress(OSError):
            if self._unnamed is not None and self._lacks(os.fstat(self._unnamed).st_size):
                descriptor, self._unnamed = self._unnamed, None
                os.close(descriptor)
            if self._lacks(self._path.stat().st_size):
                self._path.unlink()

    def _lacks(self, size_bytes: int) -> bool:
        return not disk_space.measure(self._path.parent).fits(size_bytes)

    def _grow(self, size_bytes: int) -> None:
        kind = disk_space.file_system(self._path.parent).kind
        if kind == "btrfs":
            if self._unnamed is None:
                self._unnamed = os.open(self._path.parent, _O_TMPFILE | os.O_RDWR, 0o600)
                self._path.unlink(missing_ok=True)  # that of an earlier release
            if os.fstat(self._unnamed).st_size < size_bytes:
                os.posix_fallocate(self._unnamed, 0, size_bytes)
            return
        with suppress(FileNotFoundError):  # opening it for writing would wait for a frozen disk
            found = self._path.stat()
            if found.st_size >= size_bytes and found.st_blocks * 512 >= size_bytes // 2:
                return
        descriptor = os.open(self._path, os.O_CREAT | os.O_RDWR, self._data_dir.stat().st_mode & 0o640)
        try:
            if kind in _ALLOCATES:
                os.posix_fallocate(descriptor, 0, size_bytes)
            else:
                append_random(descriptor, size_bytes)
        finally:
            os.close(descriptor)


def append_random(descriptor: int, size_bytes: int) -> None:
    """Grow a file by one step towards its size, with bytes that neither compress nor repeat."""
    if os.pread(descriptor, 16, 0) == bytes(16):  # an earlier release has only allocated it
        os.ftruncate(descriptor, 0)
    end = os.fstat(descriptor).st_size
    if end < size_bytes:
        os.pwrite(descriptor, os.urandom(min(_STEP_BYTES, size_bytes - end)), end)


class Reserves:
    """Used by the control loop only."""

    def __init__(self, config: NodeConfig) -> None:
        self._config = config
        self._data_dir = config.postgresql.data_dir
        self._reserved_s = 0.0
        self.wal = WalReserve(self._data_dir)

    def renew(self, storage: StorageSeen | None, failed_start: FailedStart | None) -> None:
        """Re-create the disk space reserves once a minute, unless the disk is full or hung.

        An empty data directory gets none, because a cluster has yet to be created there.
        """
        self.wal.keep(storage)
        if failed_start is not None and is_full(storage) and not may_hang(storage):
            self.wal.release()  # a standby waits for free space
        now_s = boottime_s()
        if now_s - self._reserved_s < _RESERVE_AGAIN_S or is_full(storage) or may_hang(storage):
            return
        self._reserved_s = now_s
        keep_reserve(self._config.state_dir)
        if os.path.exists(self._data_dir / "PG_VERSION"):  # unlike Path.exists, it raises nothing
            keep_reserve(self._data_dir)
