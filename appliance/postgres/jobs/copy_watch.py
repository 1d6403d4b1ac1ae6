"""Watch a base backup that fits only if the file system compresses it, and stop it before the disk is full."""

import json
import time
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from appliance.cluster.causes import Failure
from appliance.ha.model.disk.damage import NEEDS_SPACE
from appliance.ha.model.disk.free_space import floor_bytes, spare_after_copy
from appliance.postgres.datadir.directory import beside
from appliance.postgres.util import disk_space
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.files import read_text, write_atomically

_LEAST_PAUSE_S = 600.0
_PAUSE_FACTOR = 10
"""Attempts that fail keep the source busy for at most a tenth of the time."""
_CHANGE = 0.05
_SETTLE_S = 1.0
"""Btrfs counts a write only when it commits it."""


class DiskFillingError(PostgresError):
    """The copy has reached the free space that must remain in `place`."""

    def __init__(self, place: Path, free_bytes: int) -> None:
        super().__init__(f"even with compression, it has left only {free_bytes >> 20} MiB free in {place}")
        self.place = place


class CopyWatch:
    """It does nothing for a copy that fits uncompressed."""

    def __init__(self, data_dir: Path, needed: Mapping[Path, int]) -> None:
        self._record = beside(data_dir, "no-space")
        self._began_s = time.monotonic()
        self._settled_s = self._began_s
        self._kept_bytes = dict[Path, int]()
        self._size_bytes = sum(needed.values())
        self._free_bytes = 0
        for place, size_bytes in needed.items():
            space = disk_space.measure(place)
            is_second = (data_dir / "PG_VERSION").exists()
            keep_bytes = spare_after_copy(space.total_bytes) if is_second else floor_bytes(space.total_bytes)
            if space.compresses and not space.fits(size_bytes, keep_bytes=keep_bytes):
                self._kept_bytes[place] = keep_bytes
                self._free_bytes += max(0, space.free_bytes - keep_bytes)

    def begin(self, *, is_urgent: bool) -> None:
        """Raise PostgresError if the last attempt has run out of space recently, and little has changed since.

        A copy that `is_urgent` always starts.
        """
        with suppress(ValueError, KeyError, TypeError):
            last = json.loads(read_text(self._record) or "{}")
            has_more_space = self._free_bytes > last["free_bytes"] * (1 + _CHANGE)
            has_less_data = self._size_bytes < last["size_bytes"] * (1 - _CHANGE)
            left_s = last["until_unix_s"] - time.time()
            is_hopeless = bool(self._kept_bytes) and not has_more_space and not has_less_data
            if is_hopeless and left_s > 0 and not is_urgent:
                raise PostgresError(
                    f"{NEEDS_SPACE} more than the {self._free_bytes >> 20} MiB that it may use, even with compression; "
                    f"add disk space, or remove {self._record} to try again now",
                    cause=Failure.NO_SPACE,
                )
        self._record.unlink(missing_ok=True)

    def check(self) -> None:
        """Raises DiskFillingError."""
        is_stale = time.monotonic() - self._settled_s > _SETTLE_S
        for place, keep_bytes in self._kept_bytes.items():
            if is_stale or disk_space.measure(place).free_bytes < keep_bytes:
                self._settled_s = time.monotonic()
                disk_space.settle(place)
                if (free_bytes := disk_space.measure(place).free_bytes) < keep_bytes:
                    raise DiskFillingError(place, free_bytes)

    def record_failure(self) -> None:
        """Call this once the attempt's files are removed."""
        if self._kept_bytes:
            pause_s = max(_LEAST_PAUSE_S, _PAUSE_FACTOR * (time.monotonic() - self._began_s))
            record = {
                "free_bytes": self._free_bytes,
                "size_bytes": self._size_bytes,
                "until_unix_s": time.time() + pause_s,
            }
            with suppress(OSError):
                write_atomically(self._record, json.dumps(record))
