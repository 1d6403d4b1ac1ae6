"""Find the processes of PostgreSQL that use up the last free space of a disk.

A rate does not say when a query will finish. So nothing is ended on a forecast, only when the space is all but gone.
"""

import math
from collections import deque
from collections.abc import Collection, Mapping

from appliance.frozen import frozen
from appliance.ha.model.disk.free_space import floor_bytes
from appliance.ha.model.disk.storage import MIB, places
from appliance.ha.model.reports import Report

_WINDOW_S = 0.5
_REACTION_S = 0.15
"""From a write to the end of its session."""
_MOST_REACTION_FLOORS = 4
_SPILL_FLOORS = 1.125
"""Temporary files go before writes are refused, which would stop everything except the query that writes them."""
_WRITE_FLOORS = 0.5
"""Down to here, running transactions may finish, and an operator may clean up."""
_IN_FLIGHT_S = 5.0
_LEAST_SHARE = 50
_LEAST_BYTES = 256 << 10
_MAIN_SHARE = 8


@frozen
class Sample:
    at_s: float
    free_bytes: int
    written_bytes: Mapping[int, int]
    """by process, since its start"""
    lsn: int = 0
    """the end of a primary's WAL; 0 if unknown"""


@frozen
class Suspects:
    written_bytes: Mapping[int, int]
    """by process, while the space was lost"""
    least_temporary_bytes: int = 0
    """spare the processes whose temporary files are smaller"""
    all_writers: bool = False
    """ending single processes has not helped, and WAL still grows"""


def spare_bytes(standby: Report) -> float:
    """Return a standby's free space above its minimum; infinite if unknown."""
    spare = math.inf
    for _, place in places(standby.storage):
        if place.free_bytes is not None and place.total_bytes:
            spare = min(spare, place.free_bytes - floor_bytes(place.total_bytes))
    return spare


class FillerWatch:
    """Offers processes only after a further loss of space, so a remedy that has helped does not run again."""

    def __init__(self) -> None:
        self._samples = deque[Sample]()
        self._free = deque[tuple[float, int]]()
        self._attempts = 0

    def has_changed(self, free_bytes: int) -> bool:
        """Return whether another sample is worth its cost."""
        return not self._samples or abs(self._samples[-1].free_bytes - free_bytes) >= MIB

    def forget_writes(self) -> None:
        """Start again after a session was ended, so that the next largest writer is not blamed for the same loss."""
        self._samples.clear()

    def observe(self, now: Sample, floor: int, standbys: Collection[Report] = ()) -> Suspects | None:
        before = self._add(now)
        lost_bytes = before.free_bytes - now.free_bytes
        written = {pid: count - before.written_bytes.get(pid, 0) for pid, count in now.written_bytes.items()}
        by_another_program = 4 * sum(written.values()) < lost_bytes
        if lost_bytes < MIB or by_another_program:
            return None
        wal_bytes = now.lsn - before.lsn if before.lsn else 0
        is_logged = 4 * wal_bytes >= lost_bytes
        reaction_bytes = min(lost_bytes * _REACTION_S / _WINDOW_S, _MOST_REACTION_FLOORS * floor)
        left_bytes = now.free_bytes - reaction_bytes
        writers = _at_least(written, max(_LEAST_BYTES, lost_bytes // _LEAST_SHARE))
        if left_bytes < _WRITE_FLOORS * floor:
            self._attempts += 1
            # The WAL writer may write for the transaction, or there are too many for one to stand out.
            return Suspects(writers, all_writers=is_logged and self._attempts > 2)
        self._attempts = 0
        if is_logged and standbys and all(self._spare_after_replay(each, now) < reaction_bytes for each in standbys):
            # A full standby could never replay the cleanup.
            return Suspects(_at_least(written, max(MIB, wal_bytes // _MAIN_SHARE)))
        if left_bytes < _SPILL_FLOORS * floor:
            return Suspects(writers, least_temporary_bytes=floor // _MAIN_SHARE)
        return None

    def _add(self, now: Sample) -> Sample:
        """Remember a sample, and return the one to compare it with."""
        if self._samples and now.free_bytes > self._samples[-1].free_bytes:
            self.forget_writes()
        self._samples.append(now)
        while len(self._samples) > 1 and now.at_s - self._samples[1].at_s >= _WINDOW_S:
            self._samples.popleft()
        self._free.append((now.at_s, now.free_bytes))
        while now.at_s - self._free[0][0] > _IN_FLIGHT_S:
            self._free.popleft()
        return self._samples[0]

    def _spare_after_replay(self, standby: Report, now: Sample) -> float:
        """Count WAL that is on its way twice, as WAL and as data, but for no more space than it has taken here."""
        taken_bytes = max(free for _, free in self._free) - now.free_bytes
        return spare_bytes(standby) - min(2 * max(0, now.lsn - standby.replayed_lsn), taken_bytes)


def _at_least(written: Mapping[int, int], least_bytes: int) -> dict[int, int]:
    return {pid: count for pid, count in written.items() if count >= least_bytes}
