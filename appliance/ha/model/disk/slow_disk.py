"""What a member can still do while one of its disks keeps writes waiting, whether that disk is busy or hung.

A vote and a change of replication write only to the state directory. A promotion writes to every disk of PostgreSQL.
"""

from appliance.ha.model.observation import PlaceSeen, StorageSeen

SLOW_WRITE_S = 2.0
"""A vote or a promotion needs several synced writes, so a disk that is slower would dominate the failover."""
SLOW_JOURNAL_S = 0.5
"""The shortest default Raft election timeout. A quorum that needs a slower journal keeps losing its Raft leader."""
RECENT_S = 10.0
"""For this long after a slow write, the next one is expected to be slow too."""


def state_wait_s(storage: StorageSeen | None) -> float:
    """Return for how long a write to the disk of the state directory has been waiting."""
    return (storage.state or storage.data).waited_s if storage is not None else 0.0


def wal_wait_s(storage: StorageSeen | None) -> float:
    """Return for how long a write to the disk of pg_wal has been waiting."""
    return (storage.wal or storage.data).waited_s if storage is not None else 0.0


def wal_stalled_s(storage: StorageSeen | None) -> float:
    """Return for how long the disk of pg_wal has completed nothing, so that no commit could finish."""
    return (storage.wal or storage.data).stalled_s if storage is not None else 0.0


def longest_wait_s(storage: StorageSeen | None) -> float:
    return max((place.waited_s for place in _directories(storage).values()), default=0.0)


def can_pledge(storage: StorageSeen | None) -> bool:
    """Return whether the member could make the writes of a vote now (R6)."""
    return state_wait_s(storage) <= SLOW_WRITE_S


def has_slow_journal(storage: StorageSeen | None) -> bool:
    """Return whether a write to the Raft journal's disk is slow, or has been recently."""
    if storage is None:
        return False
    place = _journal(storage)
    return place.waited_s > SLOW_WRITE_S or place.recent_s >= SLOW_JOURNAL_S


def _journal(storage: StorageSeen) -> PlaceSeen:
    return storage.journal or storage.state or storage.data


def why_slow(storage: StorageSeen | None) -> str:
    """Name the disk that would delay this member's vote or promotion; empty if there is none."""
    for name, place in _directories(storage).items():
        if (seconds := max(place.waited_s, place.recent_s)) > SLOW_WRITE_S:
            last_error = f" (last error: {place.error})" if place.error else ""
            return f"a write to {name} has waited for {seconds:.1f} s{last_error}"
    if storage is not None and has_slow_journal(storage):
        return f"a write to the Raft journal's disk takes {_journal(storage).recent_s:.1f} s"
    return ""


def _directories(storage: StorageSeen | None) -> dict[str, PlaceSeen]:
    if storage is None:
        return {}
    found = {
        "the data directory": storage.data,
        "pg_wal": storage.wal,
        "the state directory": storage.state,
        "raft.dir": storage.journal,
    }
    if storage.other is not None:
        found[storage.other.path] = storage.other
    return {name: place for name, place in found.items() if place is not None}
