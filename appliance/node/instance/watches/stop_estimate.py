"""Estimate how long a planned stop would take, from the WAL since the last checkpoint and the disk's measured rate."""

import os
from contextlib import suppress
from pathlib import Path

from appliance.frozen import replace
from appliance.ha.model.activity import SHORT_CHECKPOINT_S, SHRINKS_BELOW, Activity, StopEstimate, Work
from appliance.ha.model.observation import InstanceSeen, Observation

_WINDOW_S = 10.0
_SECTOR_BYTES = 512
_UNMEASURED_BYTES_PER_S = 100e6


class StopEstimator:
    """Used by the control loop only."""

    def __init__(self, data_dir: Path) -> None:
        self._data_dir = data_dir
        self._checkpoint_rate = self._disk_rate = self._wal_rate = 0.0
        """in bytes per second; 0: unknown"""
        self._window, self._buffer_bytes = (0.0, 0), 0
        self.dirty_bytes: int | None = None
        """A page's first change after a checkpoint is logged in full, so that WAL approximates the dirty buffers."""

    def observe(
        self, instance: InstanceSeen | None, buffer_bytes: int, activity: Activity | None, now_s: float
    ) -> StopEstimate | None:
        if activity is not None and activity.work is Work.CHECKPOINT and activity.seconds > 2 * SHORT_CHECKPOINT_S:
            self._checkpoint_rate = activity.done_bytes / activity.seconds
        if instance is None:
            return None
        self._buffer_bytes = buffer_bytes
        self.dirty_bytes = max(0, min(buffer_bytes, instance.lsn - instance.redo_lsn))
        began_s, lsn = self._window
        if now_s - began_s > _WINDOW_S:
            self._wal_rate = max(0, instance.lsn - lsn) / (now_s - began_s) if lsn else 0.0
            self._window, self._disk_rate = (now_s, instance.lsn), _disk_rate(self._data_dir)
        if not (rate := self._checkpoint_rate or self._disk_rate):
            return None
        first_s, shrinks = self.dirty_bytes / rate, self._wal_rate / rate
        if shrinks >= SHRINKS_BELOW:
            next_s = min(buffer_bytes / rate, first_s * shrinks)
            return StopEstimate(round(first_s + next_s, 1), round(next_s, 1))
        return StopEstimate(round(first_s / (1 - shrinks), 1), round(min(first_s, SHORT_CHECKPOINT_S) * shrinks, 1))

    def with_unlogged(self, observation: Observation, size_bytes: int) -> Observation:
        """Add unlogged relations, which CHECKPOINT skips. Only an extension could tell how much of them is dirty."""
        if not size_bytes or (known := observation.stop_estimate) is None:
            return observation
        rate = self._checkpoint_rate or self._disk_rate or _UNMEASURED_BYTES_PER_S
        more_s = round(min(size_bytes, self._buffer_bytes) / rate, 1)
        return replace(observation, stop_estimate=StopEstimate(known.checkpoints_s, known.shutdown_s + more_s, more_s))


def _disk_rate(path: Path) -> float:
    """Return what the disk has written per busy second since boot: https://docs.kernel.org/block/stat.html"""
    with suppress(OSError, ZeroDivisionError):
        device = path.stat().st_dev
        counters = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").read_text().split()
        return int(counters[6]) * _SECTOR_BYTES / (int(counters[9]) / 1000)
    return 0.0
