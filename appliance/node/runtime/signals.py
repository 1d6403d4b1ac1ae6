"""Record the signals that the node process receives. The main thread acts on them between two iterations."""

import signal
from collections.abc import Callable


class Signals:
    def __init__(self, wake: Callable[[], None]) -> None:
        self._wake = wake
        self._has_hangup = False
        self._interrupts = 0
        self.stop: signal.Signals | None = None
        """SIGTERM or SIGINT. After a SIGINT, a later SIGTERM does not cancel the full shutdown."""

    def install(self) -> None:
        for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
            signal.signal(number, self._record)

    def is_hurried(self) -> bool:
        """Return whether a second SIGINT has asked the shutdown to skip its waits."""
        return self._interrupts > 1

    def take_hangup(self) -> bool:
        """Return whether a SIGHUP has arrived since the last call."""
        if not self._has_hangup:
            return False
        self._has_hangup = False
        return True

    def _record(self, number: int, _frame: object) -> None:
        if number == signal.SIGINT:
            self._interrupts += 1
        if number == signal.SIGHUP:
            self._has_hangup = True
        elif self.stop != signal.SIGINT:
            self.stop = signal.Signals(number)
        self._wake()
