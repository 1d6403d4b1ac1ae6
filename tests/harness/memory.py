"""Measure how much memory a call allocates."""

import tracemalloc
from collections.abc import Callable


def peak_bytes(call: Callable[[], object]) -> int:
    """Return the lower peak of two calls.

    tracemalloc sees the whole process. One call may include another thread's allocation, or the growth of the
    interpreter's table of interned strings, which takes megabytes.
    """
    return min(_peak_bytes(call), _peak_bytes(call))


def _peak_bytes(call: Callable[[], object]) -> int:
    tracemalloc.start()
    try:
        call()
        return tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
