"""Estimate the disk space that a base backup needs, with the WAL that its source writes meanwhile, and watch it."""

import json
import time
from collections.abc import Mapping
from contextlib import closing, suppress
from pathlib import Path

from appliance.cluster.causes import Failure
from appliance.cluster.lsn import parse_lsn
from appliance.ha.model.disk.damage import NEEDS_SPACE
from appliance.ha.model.disk.free_space import floor_bytes, spare_after_copy
from appliance.postgres.client.connection import SqlConnection
from appliance.postgres.client.status_query import COPY_NAME
from appliance.postgres.datadir.directory import beside
from appliance.postgres.jobs.placement import Placement, tablespace_link
from appliance.postgres.jobs.source import Source, accepts_replication
from appliance.postgres.jobs.specs import Clone
from appliance.postgres.util import disk_space
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.files import read_text, write_atomically
from appliance.postgres.util.stall import Stall

_SIZES = "SELECT oid, pg_tablespace_size(oid) FROM pg_tablespace"
_ASK_LIMIT_S = 60.0
_COPY_BYTES_PER_S = 400e6
"""That of a fast disk, so that the estimate rarely refuses a copy that would fit."""
_SAMPLE_S = (0.2, 10.0)
"""The rate of WAL is measured for a twentieth of the copy's duration. A shorter sample than the first says nothing."""

_LEAST_PAUSE_S = 600.0
_PAUSE_FACTOR = 10
"""Attempts that fail keep the source busy for at most a tenth of the time."""
_CHANGE = 0.05
_SETTLE_S = 1.0
"""Btrfs counts a write only when it commits it."""


def identify(spec: Clone) -> tuple[str | None, ...]:
    """Return the source's system identifier, timeline and WAL position."""
    until_s, conninfo = time.monotonic() + _ASK_LIMIT_S, f"{spec.source} replication=true application_name={COPY_NAME}"
    with closing(SqlConnection.connect(conninfo, until_s, plain=True)) as wire:
        return tuple(wire.ask("IDENTIFY_SYSTEM", (), until_s)[0][:3])


def wal_position(spec: Clone) -> int:
    return parse_lsn(str(identify(spec)[2]))


def estimated_sizes(spec: Clone, source: Source) -> dict[str, int]:
    """Return the bytes by the name of their link. Those of any other name are stored in the data directory."""
    sizes = {"": source.size_bytes} if source.size_bytes is not None else _sizes(spec)
    sizes["pg_wal"] = _wal_bytes(spec, sum(sizes.values()))
    return sizes


def with_measured(sizes: Mapping[str, int], data_bytes: int, wal_bytes: int) -> dict[str, int]:
    """Raise an estimate to what a trial has measured. A base backup also has files outside tablespaces, like logs."""
    other_bytes = max(0, data_bytes - (sum(sizes.values()) - sizes["pg_wal"]))
    return {**sizes, "": sizes.get("", 0) + other_bytes, "pg_wal": max(sizes["pg_wal"], wal_bytes)}


def needed_space(spec: Clone, sizes: Mapping[str, int], placement: Placement) -> Mapping[Path, int]:
    """Return the bytes for each pool, by one of its directories."""
    targets = ((placement.written.get(name, spec.data_dir.resolve()), count) for name, count in sizes.items())
    return disk_space.by_pool((disk_space.nearest(target.parent), count) for target, count in targets)


def _sizes(spec: Clone) -> dict[str, int]:
    stall = Stall(waits=lambda: accepts_replication(spec.source))  # the source reads the size of every file
    with closing(SqlConnection.connect_with_reserve(spec.source_database, time.monotonic() + _ASK_LIMIT_S)) as wire:
        return {tablespace_link(str(oid)): int(count or 0) for oid, count in wire.ask(_SIZES, (), stall)}


def _wal_bytes(spec: Clone, data_bytes: int) -> int:
    copy_s = data_bytes / min(max_rate(spec.arguments) or _COPY_BYTES_PER_S, _COPY_BYTES_PER_S)
    if (sample_s := min(copy_s / 20, _SAMPLE_S[1])) < _SAMPLE_S[0]:
        return 0
    began_s, first_lsn = time.monotonic(), wal_position(spec)
    time.sleep(sample_s)
    written_bytes = max(0, wal_position(spec) - first_lsn)
    return int(written_bytes * copy_s / (time.monotonic() - began_s))


def max_rate(arguments: tuple[str, ...]) -> float | None:
    """Return the operator's limit in bytes per second."""
    limit = next((each.partition("=")[2].strip() for each in reversed(arguments) if each.startswith("--max-rate=")), "")
    try:
        rate = float(limit.rstrip("kM")) * (1 << 20 if limit.endswith("M") else 1 << 10)
    except ValueError:  # none, or one that pg_basebackup will refuse
        return None
    return rate if rate > 0 else None


def shortage(
    needed: Mapping[Path, int], wal_bytes: int, freed: Mapping[str, int], *, beside: bool, uncompressed: bool = False
) -> str:
    """Describe a pool that is too small even with the bytes `freed` in it; empty if none is.

    Unless `uncompressed`, a pool that compresses passes if the copy may fit.
    """
    for place, copy_bytes in needed.items():
        space = disk_space.measure(place)
        keep_bytes = spare_after_copy(space.total_bytes) * beside
        old_bytes = freed.get(disk_space.pool(place), 0)
        fits = space.fits if uncompressed else space.may_fit
        if not fits(copy_bytes, keep_bytes=keep_bytes, freed_bytes=old_bytes):
            size = f"{copy_bytes + keep_bytes >> 20} MiB{' before compression' * space.compresses}"
            old = f", and {old_bytes >> 20} MiB in an old directory" if old_bytes else ""
            wal = f" (the source writes about {wal_bytes >> 20} MiB of WAL meanwhile)" if wal_bytes >> 20 else ""
            return f"{NEEDS_SPACE} {size} and {place} has {space.free_bytes >> 20} MiB free{old}{wal}"
    return ""


class DiskFillingError(PostgresError):
    """The copy has reached the free space that must remain in `place`."""

    def __init__(self, place: Path, free_bytes: int) -> None:
        super().__init__(f"even with compression, it has left only {free_bytes >> 20} MiB free in {place}")
        self.place = place


class CopyWatch:
    """Watches a base backup that fits only if the file system compresses it, and stops it before the disk is full.

    It does nothing for a copy that fits uncompressed.
    """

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
