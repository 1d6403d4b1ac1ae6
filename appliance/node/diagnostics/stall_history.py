"""Keep the longest silences and fsync stalls of the last days. A thread of its own reads and writes the file."""

import json
import math
import threading
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from appliance.cluster.json_values import from_json, to_json
from appliance.frozen import frozen
from appliance.ha.model.disk.stalls import KEPT_DAYS, Stalls
from appliance.node.runtime.clock import wall_s
from appliance.postgres.util.files import write_atomically

FILE_NAME = "stalls.json"
KEPT_PER_DAY = 3
"""More than one, so that a real outage does not hide the stalls that longer timeouts would survive."""
_DAY_S = 86400
_LIMIT_BYTES = 64 << 10
_NONE = Stalls()


@frozen
class _Day:
    number: int
    """since 1970, in UTC"""
    stalls: Stalls


class StallHistory:
    """No method waits for the disk. A file that cannot be read counts as empty, and is replaced by the next record."""

    def __init__(self, directory: Path, clock: Callable[[], float] = wall_s) -> None:
        self._path = directory / FILE_NAME
        self._clock = clock
        self._lock = threading.Lock()
        """never held during I/O"""
        self._days: dict[int, Stalls] = {}
        self._longest: tuple[int, Stalls] | None = None
        """the result of `longest`, and the day for which it holds"""
        self._is_loaded = False
        self._is_unsaved = False
        self._is_busy = False
        with self._lock:
            self._start()

    def add(self, stalls: Stalls) -> None:
        today = self._today()
        with self._lock:
            before = self._days.get(today, _NONE)
            merged = _merged([before, stalls])
            if merged != before:
                self._store({**self._days, today: merged})
                self._is_unsaved = True
                self._start()

    def longest(self) -> Stalls:
        today = self._today()
        with self._lock:
            if self._longest is None or self._longest[0] != today:
                self._longest = (today, _merged(list(_recent(self._days, today).values())))
            return self._longest[1]

    def _today(self) -> int:
        return int(self._clock() // _DAY_S)

    def _store(self, days: dict[int, Stalls]) -> None:
        self._days = _recent(days, self._today())
        self._longest = None

    def _start(self) -> None:
        if not self._is_busy:
            with suppress(RuntimeError):  # out of threads: the next record tries again
                threading.Thread(target=self._work, name="stall history", daemon=True).start()
                self._is_busy = True

    def _work(self) -> None:
        if not self._is_loaded:
            stored = _read(self._path)
            with self._lock:
                numbers = stored.keys() | self._days.keys()
                self._store({n: _merged([stored.get(n, _NONE), self._days.get(n, _NONE)]) for n in numbers})
                self._is_loaded = True
        while True:
            with self._lock:
                if not self._is_unsaved:
                    self._is_busy = False
                    return
                self._is_unsaved = False
                days = [to_json(_Day(number, stalls)) for number, stalls in sorted(self._days.items())]
            with suppress(OSError):  # the metrics stay right until a restart, and the probe reports the disk
                write_atomically(self._path, json.dumps(days))


def _read(path: Path) -> dict[int, Stalls]:
    try:
        with path.open("rb") as file:
            days = from_json(tuple[_Day, ...], json.loads(file.read(_LIMIT_BYTES)))
    except (OSError, ValueError, RecursionError, OverflowError):
        return {}
    return {day.number: day.stalls for day in days}


def _recent(days: dict[int, Stalls], today: int) -> dict[int, Stalls]:
    """Tomorrow is kept too, because the clock may have been set back across midnight."""
    return {number: stalls for number, stalls in days.items() if today - KEPT_DAYS <= number <= today + 1}


def _merged(parts: list[Stalls]) -> Stalls:
    silences_s = [seconds for part in parts for seconds in part.silences_s]
    fsyncs_s = [seconds for part in parts for seconds in part.fsyncs_s]
    return Stalls(_longest(silences_s), _longest(fsyncs_s))


def _longest(durations_s: list[float]) -> tuple[float, ...]:
    rounded_s = {round(seconds, 1) for seconds in durations_s if 0 < seconds < math.inf}
    return tuple(sorted(rounded_s, reverse=True)[:KEPT_PER_DAY])
