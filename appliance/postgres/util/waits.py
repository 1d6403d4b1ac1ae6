"""Let a thread keep up a duty, such as renewing the lease, while it waits for a busy disk or for PostgreSQL."""

import math
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import wait
from contextlib import contextmanager

from appliance.background import in_background

_EVERY_S = 0.1
_local = threading.local()


@contextmanager
def while_waiting(duty: Callable[[], None] | None) -> Iterator[None]:
    """Call `duty` in this thread during its waits for SQL and for synced files."""
    _local.duty = duty
    try:
        yield
    finally:
        _local.duty = None


def wait_until(ready: Callable[[float], object], until_s: float) -> bool:
    """`ready` waits for at most the given seconds. Return False at the deadline."""
    duty = getattr(_local, "duty", None)
    while (left_s := until_s - time.monotonic()) > 0:
        if ready(min(left_s, _EVERY_S if duty else 3600.0)):
            return True
        if duty:
            duty()
    return False


def run_blocking(work: Callable[[], None]) -> None:
    """Complete `work`, in another thread if this one has a duty."""
    if getattr(_local, "duty", None) is None:
        return work()
    try:
        done = in_background(work, "disk")
    except RuntimeError:  # out of threads
        return work()
    wait_until(lambda seconds: wait([done], seconds).done, math.inf)
    return done.result()
