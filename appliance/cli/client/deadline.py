"""When a command stops waiting. An explicit --timeout is a deadline; the default counts from the last progress."""

import time
from collections.abc import Mapping
from typing import Any


class StallLimit(float):
    """Seconds without progress."""


class Deadline:
    def __init__(self, timeout_s: float) -> None:
        self._timeout_s, self._began_s = timeout_s, time.monotonic()
        self._position: object = None

    def observe(self, view: Mapping[str, Any], position: object = None) -> None:
        """Take in the cluster's status. A new `position` is progress too; None means that it is unknown."""
        moved = position is not None and position != self._position
        self._position = position if moved else self._position
        if isinstance(self._timeout_s, StallLimit) and (moved or view.get("progressing")):
            self._began_s = time.monotonic()

    @property
    def passed(self) -> bool:
        return time.monotonic() - self._began_s > self._timeout_s
