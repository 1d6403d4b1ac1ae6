"""Predicates for disks that hang or fill up, and for a postmaster that accepts no more connections.

A hung disk stops no process: PostgreSQL waits in the kernel, the node keeps renewing its lease, and no client can
write. So a separate process probes the disk and hangs in the node's place (node/probe.py).

A "floor" is the minimum free space (`floor_bytes`). The other thresholds are multiples of it.
"""

import math
from collections.abc import Mapping

from appliance.cluster import elections, synchronous
from appliance.cluster.config import Policy
from appliance.cluster.state import ClusterState
from appliance.cluster.values import Member
from appliance.frozen import frozen, replace
from appliance.ha.model.disk.free_space import floor_bytes
from appliance.ha.model.observation import InstanceSeen, Observation, PlaceSeen, StorageSeen
from appliance.ha.model.reports import ReportSeen, flushed_lsn
from appliance.ha.model.voters import can_vote

MIB = 1 << 20
_FLOOR_INODES = 200
_WARN_FLOORS = 5
YIELD_FLOORS = 3
"""Below this, WAL retained for offline members is released, so that a checkpoint can finish before writes are
refused."""
_WARN_SHARE = 0.05
_WARN_S = 900.0
_YIELD_S = 300.0
"""WAL is also released this long before the disk is full, because the checkpoint that removes it may take minutes."""
_USEFUL_S = 60.0
_LIFT_FLOORS = 1.5
_STEPS = 4
_SLOT_WAL_SHARE = 4
_MOST_SLOT_WAL_MB = 10 * 1024
"""The limit for any slot while space is low. A slot that retains more is what fills the disk."""
_SEGMENT_BYTES = 16 * MIB
AWAY_S = 60.0
"""A rebooted host is usually back by then."""

WRITE_PATIENCE_S = 1.0
"""When the probe has waited this long, the node stops writing to that disk. A loaded disk sometimes takes that long,
but postponing a write costs nothing, because the write would have waited too."""

NO_ROOM, LITTLE_ROOM, ROOM = range(3)


@frozen
class Room:
    """The PostgreSQL settings that follow from the free disk space."""

    refuses_writes: bool = False
    slot_wal_mb: int | None = None
    """the most WAL that any slot may retain, even an active one, unless configured otherwise; None: no limit"""


def hung_after_s(policy: Policy) -> float:
    """Return how long a primary may wait for its disk before it lets another member take over.

    Loaded disks stall for seconds and recover. A failover takes as long, and moves the same load to the next disk. Two
    ttl is longer than any outage that a lost host would cause, so by then a failover is certainly the shorter outage.
    """
    return 2 * policy.ttl_s


def stalled_s(storage: StorageSeen | None) -> float:
    """Return the longest stall among the directories and the postmaster."""
    if storage is None:
        return 0.0
    return max(disk_stalled_s(storage), storage.door_stalled_s, storage.logins.seconds if storage.logins else 0.0)


def disk_stalled_s(storage: StorageSeen | None) -> float:
    if storage is None:
        return 0.0
    wal, other = storage.wal, storage.other
    return max(storage.data.stalled_s, wal.stalled_s if wal else 0.0, other.stalled_s if other else 0.0)


def places(storage: StorageSeen | None) -> tuple[tuple[str, PlaceSeen], ...]:
    """Return the probed directories with their display names."""
    if storage is None:
        return ()
    wal = (("pg_wal", storage.wal),) if storage.wal is not None else ()
    return (("the data directory", storage.data), *wal)


def hangs(observation: Observation, policy: Policy) -> bool:
    """Return whether the disk has been unresponsive for as long as it takes a member to count as failed."""
    return disk_stalled_s(observation.storage) > policy.failure_timeout_s


def may_hang(storage: StorageSeen | None) -> bool:
    """Return whether an access to the disk might block for a long time now."""
    return disk_stalled_s(with_queueing(storage)) > WRITE_PATIENCE_S


def with_queueing(storage: StorageSeen | None) -> StorageSeen | None:
    """Count the wait for a disk that is only busy as a stall too."""
    for name in ("data", "wal", "other"):
        if storage is not None and (place := getattr(storage, name)) is not None and place.queued_s:
            storage = replace(storage, **{name: replace(place, stalled_s=place.stalled_s + place.queued_s, queued_s=0)})
    return storage


def why_stalled(storage: StorageSeen | None, longer_than_s: float) -> str | None:
    """Describe what has been unresponsive for longer than `longer_than_s`, or return None."""
    other = [(storage.other.path, storage.other)] if storage is not None and storage.other is not None else []
    for name, place in (*places(storage), *other):
        if place.stalled_s > longer_than_s:
            last_error = f" (last error: {place.error})" if place.error else ""
            return f"no write to {name} has succeeded for {place.stalled_s:.1f} s{last_error}"
    if storage is not None and storage.door_stalled_s > longer_than_s:
        return f"the postmaster has not accepted a connection for {storage.door_stalled_s:.1f} s"
    if storage is not None and storage.logins is not None and storage.logins.seconds > longer_than_s:
        return f"every login has failed for {storage.logins.seconds:.0f} s ({storage.logins.error})"
    return None


def is_full(storage: StorageSeen | None) -> bool:
    """Return whether there is no space for another WAL segment. Unknown values do not count against a node."""
    return any(place.free_bytes is not None and place.free_bytes < _SEGMENT_BYTES for _, place in places(storage))


def lacks_room(storage: StorageSeen | None, *, before: bool) -> bool:
    """Return whether writes must be refused, or would be on a primary. `before` is the previous result.

    The condition clears only at 1.5 times the minimum, so that a file that grows and shrinks cannot toggle it. Unknown
    values do not count against a node.
    """
    return _least_floors(storage) < (_LIFT_FLOORS if before else 1)


def _floors(place: PlaceSeen) -> float | None:
    """Return the free space as a multiple of the minimum; None if unknown."""
    if place.free_bytes is None or not place.total_bytes:
        return None
    floors = place.free_bytes / max(1, floor_bytes(place.total_bytes))
    return floors if place.free_inodes is None else min(floors, place.free_inodes / _FLOOR_INODES)


def is_filling(place: PlaceSeen) -> bool:
    """Return whether the free space deserves a warning, by its amount, its share or the time that it will last."""
    if (floors := _floors(place)) is None:
        return False
    small = (place.free_bytes or 0) < _WARN_SHARE * (place.total_bytes or 0)
    return floors < _WARN_FLOORS or small or full_in_s(place) < _WARN_S


def full_in_s(place: PlaceSeen) -> float:
    return (
        place.free_bytes / place.fill_bytes_per_s
        if place.fill_bytes_per_s and place.free_bytes is not None
        else math.inf
    )


def level(storage: StorageSeen | None, policy: Policy) -> int:
    """Rate the storage's fitness for a primary. Unknown values do not count against a node."""
    if stalled_s(storage) > hung_after_s(policy):
        return NO_ROOM
    least = _least_floors(storage)
    return ROOM if least >= _WARN_FLOORS else LITTLE_ROOM if least >= 1 else NO_ROOM


def steps(storage: StorageSeen | None, policy: Policy) -> int:
    """Rate the storage more finely, to compare nodes: free quarters of a floor, up to the warning threshold.

    The steps are coarse enough that momentary differences between two similar disks decide nothing.
    """
    if stalled_s(storage) > hung_after_s(policy):
        return -1
    return int(min(_least_floors(storage), _WARN_FLOORS) * _STEPS)


def _least_floors(storage: StorageSeen | None) -> float:
    return min(_known_floors(storage), default=float(_WARN_FLOORS))


def _known_floors(storage: StorageSeen | None) -> tuple[float, ...]:
    return tuple(floors for _, place in places(storage) if (floors := _floors(place)) is not None)


def room(storage: StorageSeen | None, before: Room) -> Room:
    """Return the settings for the remaining free space.

    Slots are unlimited while there is enough space, because PostgreSQL disconnects a standby whose slot exceeds the
    limit. Every standby slower than a bulk load would be reinitialized, and again when its new copy has as much to
    replay.
    """
    refuses = before.refuses_writes
    if _known_floors(storage):
        refuses = lacks_room(storage, before=refuses)
    wal = wal_floors(storage)
    limited = before.slot_wal_mb is not None
    if wal is None:
        return Room(refuses, before.slot_wal_mb)
    short = wal < YIELD_FLOORS * (_LIFT_FLOORS if limited else 1)
    limit_mb, place = min(_MOST_SLOT_WAL_MB, slot_share_bytes(storage) // MIB), places(storage)[-1][1]
    if (_floors(place) or 0) >= _WARN_FLOORS:  # only a forecast, and a logical slot cannot be rebuilt
        limit_mb = max(limit_mb, 1 << ((place.free_bytes or 0) // MIB).bit_length())
    return Room(refuses, limit_mb if short else None)


def wal_floors(storage: StorageSeen | None) -> float | None:
    """Return the free space of the WAL disk, in floors. It counts for less if it will be used up soon."""
    for _, place in places(storage)[-1:]:
        if (floors := _floors(place)) is not None:
            return min(floors, YIELD_FLOORS * full_in_s(place) / _YIELD_S)
    return None


def slot_share_bytes(storage: StorageSeen | None) -> int:
    """Return how much WAL a slot may retain when space is low or its member is offline; 0 if unknown."""
    return next((place.total_bytes or 0 for _, place in places(storage)[-1:]), 0) // _SLOT_WAL_SHARE


def successors(state: ClusterState, reports: Mapping[str, ReportSeen], policy: Policy, me: str) -> frozenset[str]:
    """Return the members that could take over from this primary, by their last reports; empty in doubt (R7, R10)."""
    others = {m.name: m for m in state.members.values() if m.name != me and is_able(m, reports.get(m.name), policy)}
    operation = state.running_operation()
    if state.pause is not None and operation is None:
        return frozenset()  # R17: no election would open
    target = operation.target if operation is not None else ""
    fit = {name for name in others if name == target or elections.excluded(state, name) is None}
    # A member with a stalled data disk may still vote, but could not be promoted. On shared storage its stall is the
    # primary's own, only measured from a later probe.
    fit = {name for name in fit if disk_stalled_s(reports[name].report.storage) <= policy.failure_timeout_s}
    if state.synchronous:
        enough = synchronous.suffice(state.grounds, {name: member.incarnation for name, member in others.items()})
        return frozenset(fit) if enough else frozenset()
    mine = reports[me].report if me in reports else None
    ahead = max(state.last_known.lsn if state.last_known else 0, mine.lsn if mine else 0)
    near = {n for n in fit if ahead - flushed_lsn(reports[n].report, mine) <= policy.maximum_lag_on_failover_bytes}
    return frozenset(near)


def has_lossless_successor(state: ClusterState, reports: Mapping[str, ReportSeen], policy: Policy) -> bool:
    """Return whether a standby could take over with every synchronous commit, without the primary's help (R7)."""
    return state.synchronous and bool(successors(state, reports, policy, state.primary or ""))


def is_able(member: Member, seen: ReportSeen | None, policy: Policy) -> bool:
    """Whether the member is a running standby that could vote and take writes."""
    if seen is None or not can_vote(member, seen, policy.failure_timeout_s):
        return False
    report = seen.report
    whole = not (report.ending or report.unfit or report.reverted)
    return whole and report.running and report.in_recovery is True and level(report.storage, policy) > NO_ROOM


def hoards(storage: StorageSeen | None, slot_wal: Mapping[str, int]) -> Mapping[str, int]:
    """Return the slots that retain a significant part of the WAL disk: at least one floor.

    Until space is short, that must also be a minute of the disk's growth. Giving up less would not help.
    """
    place = (storage.wal or storage.data) if storage is not None else None
    if place is None or not place.total_bytes:
        return {}
    useful_bytes = _USEFUL_S * place.fill_bytes_per_s if (_floors(place) or 0) >= YIELD_FLOORS else 0
    return {name: kept for name, kept in slot_wal.items() if kept >= max(floor_bytes(place.total_bytes), useful_bytes)}


def least_room(storage: StorageSeen | None) -> str:
    """Describe the free space of the fullest directory."""
    known = [(floors, name, place) for name, place in places(storage) if (floors := _floors(place)) is not None]
    if not known:
        return "free disk space is unknown"
    _, name, place = min(known, key=lambda found: (not is_filling(found[2]), found[0]))
    minimum = f"{_FLOOR_INODES} inodes" if _lacks_inodes(place) else f"{floor_bytes(place.total_bytes or 0) // MIB} MiB"
    return f"{free_room(name, place)} (writes are refused below {minimum})"


def free_room(name: str, place: PlaceSeen) -> str:
    if _lacks_inodes(place):
        return f"{name} has {place.free_inodes} free inodes"
    soon = (
        f", enough for {math.ceil(full_in_s(place) / 60)} min at the current rate" if full_in_s(place) < _WARN_S else ""
    )
    return f"{name} has {(place.free_bytes or 0) // MIB} of {(place.total_bytes or 0) // MIB} MiB free{soon}"


def _lacks_inodes(place: PlaceSeen) -> bool:
    return place.free_inodes is not None and _floors(place) == place.free_inodes / _FLOOR_INODES


def lack(storage: StorageSeen | None, policy: Policy) -> str:
    """Describe why this storage is less fit than that of other nodes."""
    return why_stalled(storage, hung_after_s(policy)) or least_room(storage)


def refusing(instance: InstanceSeen | None, before: Room, storage: StorageSeen | None) -> Room:
    """Return the settings to give PostgreSQL now. Start from what it has loaded, which outlives this process."""
    return room(storage, before if instance is None else replace(before, refuses_writes=instance.refuses_writes))
