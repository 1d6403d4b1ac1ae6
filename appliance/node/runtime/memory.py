"""Keep the memory of a process with many mostly idle threads small. A C library other than glibc is left alone."""

import ctypes
from contextlib import suppress

_M_ARENA_MAX = -8


def share_heap() -> None:
    """Call this before any thread starts. glibc would give each one a heap of its own."""
    with suppress(AttributeError):
        ctypes.CDLL(None).mallopt(_M_ARENA_MAX, 1)


def release_free_memory() -> None:
    with suppress(AttributeError):
        ctypes.CDLL(None).malloc_trim(0)
