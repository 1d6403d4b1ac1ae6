"""Decide when to give up work that grows with the database: a program, a temporary server or a statement."""

import os
import time
from collections.abc import Callable, Iterable

from appliance.postgres.util.process_io import ProcessIo, children, descendants, process_io, title

LIMIT_S = 600.0
_POLL_S = 10.0
_COMPUTE_FACTOR = 6
"""CPU time is no progress, but a sort in memory shows nothing else. A process that computes gets this many limits."""

Processes = Callable[[], Iterable[int]]


class Stall:
    """Work progresses while one of its processes moves data, its measure changes, or it `waits` for other work."""

    def __init__(
        self,
        processes: Processes = tuple,
        *,
        measure: Callable[[], object] = lambda: None,
        waits: Callable[[], bool] = lambda: False,
        limit_s: float | None = None,
    ) -> None:
        self._processes, self._measure, self._waits = processes, measure, waits
        self.limit_s = limit_s or LIMIT_S
        self.poll_s = min(_POLL_S, self.limit_s / 4)
        self._value: object = None
        self._counters: dict[int, ProcessIo] = {}
        self.reset()

    @property
    def problem(self) -> str:
        return f"no progress for {self.limit_s:g} s"

    def reset(self) -> None:
        """Record progress that the caller has seen."""
        self._polled_s, self._stalled_s = time.monotonic(), 0.0

    def progresses(self, pid: int | None = None) -> bool:
        """Return whether the work has advanced within the limit. `pid` and its descendants belong to the work.

        This reads the evidence only once in `poll_s`, so short work costs nothing.
        """
        if (elapsed_s := time.monotonic() - self._polled_s) >= self.poll_s:
            self._polled_s += elapsed_s
            pids = {*self._processes(), *((pid, *descendants(pid)) if pid else ())}
            pids = {each for each in pids if not title(each).partition(" ")[0].endswith("pg_ctl")}  # it polls a file
            before, self._counters = self._counters, {each: io for each in pids if (io := process_io(each))}
            last, self._value = self._value, self._measure()
            moved = any(io.advanced_since(before[each]) for each, io in self._counters.items() if each in before)
            computes = any(io.state == "R" for io in self._counters.values())
            self._stalled_s += elapsed_s / (_COMPUTE_FACTOR if computes else 1)
            if self._waits() or moved or self._value != last:
                self.reset()
        return self._stalled_s < self.limit_s


def job_processes() -> list[int]:
    """List the programs and temporary servers that this job's process has started."""
    return descendants(os.getpid())


def server_processes(postmaster: int | None, *names: str) -> list[int]:
    """List a server's processes by a word of their titles, such as "checkpointer"."""
    return [pid for pid in children(postmaster or 0) if any(f": {name} " in title(pid) for name in names)]
