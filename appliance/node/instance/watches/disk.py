"""Measure how fast a file system fills up, and whether a disk that keeps the probe waiting still writes."""

import os
import re
from collections import deque
from contextlib import suppress
from itertools import pairwise
from pathlib import Path

from appliance.ha.model.activity import STALL_LIMIT_S

_LEAST_BYTES_PER_S = 512 << 10
"""A disk that is slower while a write waits is failing, not busy."""
_QUEUED = re.compile(r"^(?:Dirty|Writeback): +(\d+) kB", re.MULTILINE)
_SECTORS_WRITTEN = 6
"""https://docs.kernel.org/block/stat.html"""


class FillRate:
    """The rate at which free space has fallen in several recent periods. One large new file is no rate."""

    def __init__(self, period_s: float, periods: int, needed: int) -> None:
        self._period_s, self._needed = period_s, needed
        self._samples: deque[tuple[float, int]] = deque(maxlen=periods + 1)
        self.bytes_per_s = 0

    def add(self, free_bytes: int, at_s: float) -> None:
        if not self._samples or at_s - self._samples[-1][0] >= self._period_s:
            self._samples.append((at_s, free_bytes))
            rates = sorted((old[1] - new[1]) / (new[0] - old[0]) for old, new in pairwise(self._samples))
            self.bytes_per_s = max(0, round(rates[-self._needed])) if len(rates) >= self._needed else 0


class QueuedWrite:
    """One write that waits, and the device's progress on the writes before it.

    Bytes that a process writes prove nothing, because the page cache accepts them from a hung disk too.
    """

    def __init__(self, since_s: float) -> None:
        self.since_s = self.progress_s = since_s
        self.committed_s = since_s
        """When PostgreSQL last synced WAL. A disk that lets no commit through for long is failing, at any rate."""
        self._last: tuple[float, int] | None = None
        self._done_bytes = self._queued_bytes = 0

    def observe(self, device: int, now_s: float) -> None:
        """Network file systems, ZFS and Btrfs name no block device, and so show no progress."""
        if self._last is None or now_s - self._last[0] >= 0.4:
            with suppress(OSError, ValueError, IndexError):
                counters = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").read_text().split()
                queued_kb = sum(map(int, _QUEUED.findall(Path("/proc/meminfo").read_text())))
                self.add(512 * int(counters[_SECTORS_WRITTEN]), 1024 * queued_kb, now_s)

    def add(self, written_bytes: int, queued_bytes: int, now_s: float) -> None:
        (then_s, before), self._last = self._last or (now_s, written_bytes), (now_s, written_bytes)
        self._done_bytes += written_bytes - before
        self._queued_bytes = max(self._queued_bytes, queued_bytes)
        # A sync may wait for two journal commits. A device that has written much more is passing this write over.
        in_turn = self._done_bytes <= 3 * self._queued_bytes and now_s - self.committed_s <= STALL_LIMIT_S
        if in_turn and written_bytes - before > _LEAST_BYTES_PER_S * (now_s - then_s):
            self.progress_s = now_s
