"""Find the processes of PostgreSQL that use up the last free disk space."""

from collections.abc import Collection

from appliance.ha.model.observation import Fillers, StorageSeen
from appliance.ha.model.reports import FRESH_S, ReportSeen
from appliance.ha.model.storage import MIB, is_filling, places, runs_out
from appliance.postgres.util.process_io import children, written_bytes

_WATCH_AHEAD = 8
_LEAST_SHARE = 50
_LEAST_BYTES = 256 << 10
_STANDBY_MARGIN = 2
"""A standby's report arrives late, and it still has to replay what it has received."""
_MAIN_SHARE = 8


def _standbys_run_out(reports: Collection[ReportSeen], margin: float) -> bool:
    disks = [places(seen.report.storage) for seen in reports if seen.report.streaming and seen.age_s <= 2 * FRESH_S]
    return bool(disks) and all(any(runs_out(place, margin) for _, place in each) for each in disks)


class FillerWatch:
    """Offers processes only after a further loss of space, so a remedy that has helped does not run again."""

    def __init__(self) -> None:
        self._free_bytes: dict[str, int] = {}
        self._written_bytes: dict[int, int] = {}
        self._lsn = self._attempts = 0

    def observe(
        self, storage: StorageSeen | None, postmaster: int, lsn: int, reports: Collection[ReportSeen] = ()
    ) -> Fillers | None:
        """`lsn` is the end of a primary's WAL, or 0."""
        all_short = bool(lsn) and _standbys_run_out(reports, _WATCH_AHEAD)
        near = {n: p for n, p in places(storage) if runs_out(p, _WATCH_AHEAD) or (all_short and is_filling(p))}
        if not near or not postmaster:
            self._free_bytes, self._attempts = {}, 0
            return None
        free = {name: place.free_bytes or 0 for name, place in near.items()}
        lost = {name: before - free[name] for name, before in self._free_bytes.items() if name in free}
        if lost.keys() == free.keys() and all(abs(count) < MIB for count in lost.values()):
            return None
        before, wal_bytes = self._written_bytes, lsn - self._lsn if self._lsn else 0
        written = {pid: written_bytes(pid) for pid in children(postmaster)}
        self._free_bytes, self._written_bytes, self._lsn = free, written, lsn
        lost_bytes = max((count for name, count in lost.items() if runs_out(near[name])), default=0)
        self._attempts = self._attempts + 1 if lost_bytes >= MIB else 0
        if self._attempts:
            least_bytes = max(_LEAST_BYTES, lost_bytes // _LEAST_SHARE)
        elif MIB <= max(lost.values(), default=0) <= 4 * wal_bytes and _standbys_run_out(reports, _STANDBY_MARGIN):
            least_bytes = max(MIB, wal_bytes // _MAIN_SHARE)  # a full standby could never replay the cleanup
        else:
            return None
        pids = tuple(pid for pid, count in written.items() if count - before.get(pid, 0) >= least_bytes)
        # The WAL writer may write for the transaction, or there are too many for one to stand out.
        all_writers = self._attempts > 1 and 4 * wal_bytes >= lost_bytes
        return Fillers(pids, all_writers) if pids or all_writers else None
