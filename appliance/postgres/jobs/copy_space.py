"""Estimate the disk space that a base backup needs, with the WAL that its source writes meanwhile."""

import time
from collections.abc import Mapping
from contextlib import closing
from pathlib import Path

from appliance.cluster.lsn import parse_lsn
from appliance.ha.model.disk.damage import NEEDS_SPACE
from appliance.ha.model.disk.free_space import spare_after_copy
from appliance.postgres.client.connection import SqlConnection
from appliance.postgres.client.status_query import COPY_NAME
from appliance.postgres.jobs.placement import Placement, tablespace_link
from appliance.postgres.jobs.source import Source, accepts_replication
from appliance.postgres.jobs.specs import Clone
from appliance.postgres.util import disk_space
from appliance.postgres.util.stall import Stall

_SIZES = "SELECT oid, pg_tablespace_size(oid) FROM pg_tablespace"
_ASK_LIMIT_S = 60.0
_COPY_BYTES_PER_S = 400e6
"""That of a fast disk, so that the estimate rarely refuses a copy that would fit."""
_SAMPLE_S = (0.2, 10.0)
"""The rate of WAL is measured for a twentieth of the copy's duration. A shorter sample than the first says nothing."""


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
