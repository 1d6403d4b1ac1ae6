"""Decide whether a program that prints nothing still makes progress."""

import os
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

STALL_LIMIT_S = 3600.0
POLL_S = 10.0
_STEP_BYTES = 16 << 20
"""Keep-alive messages do not add up to this within the limit."""


def children_read() -> int:
    """Return a number that changes while the descendants of this process read data."""
    total, pids = 0, [str(os.getpid())]
    for at, pid in enumerate(pids):
        with suppress(OSError):
            for task in Path("/proc", pid, "task").iterdir():
                pids.extend((task / "children").read_text().split())
            total += int(Path("/proc", pid, "io").read_text().split()[1]) if at else 0
    return total // _STEP_BYTES


class Stall:
    def __init__(self, measure: Callable[[], object] = children_read, limit_s: float = STALL_LIMIT_S) -> None:
        self._measure, self._limit_s = measure, limit_s
        self._last: object = None
        self._changed_s = time.monotonic()

    def progresses(self) -> bool:
        """Return whether the measure has changed within the limit."""
        if (value := self._measure()) != self._last:
            self._last, self._changed_s = value, time.monotonic()
        return time.monotonic() - self._changed_s < self._limit_s
