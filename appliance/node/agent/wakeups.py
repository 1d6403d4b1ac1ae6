"""Let the control loop sleep until another thread, a signal or a file descriptor has an event for it."""

import os
import select
from collections.abc import Iterable
from contextlib import suppress


class Wakeups:
    """A wake-up that arrives during an iteration is kept, and ends the next wait at once."""

    def __init__(self) -> None:
        self._events = os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC)
        self._responses = os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC)

    def wake(self) -> None:
        """Request an iteration. Callable from any thread."""
        os.eventfd_write(self._events, 1)

    def note_response(self) -> None:
        """Signal that the Raft leader has responded to a report. Callable from any thread."""
        os.eventfd_write(self._responses, 1)

    def wait_for_response(self, limit_s: float, descriptors: Iterable[int | None]) -> bool:
        """Sleep until anything happens. Return True only if it was a response and nothing else."""
        poll = select.poll()
        for descriptor in (self._responses, self._events, *descriptors):
            if descriptor is not None:
                poll.register(descriptor, select.POLLIN)
        ready = [descriptor for descriptor, _ in poll.poll(1000 * max(0.0, limit_s))]
        _drain(self._responses)
        return ready == [self._responses]

    def clear(self) -> None:
        """Forget the requests so far. Call this before the iteration that serves them."""
        _drain(self._events)


def _drain(descriptor: int) -> None:
    with suppress(BlockingIOError):
        os.eventfd_read(descriptor)
