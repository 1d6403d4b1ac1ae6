"""Measure how much memory a call allocates."""

import re
import subprocess
import tracemalloc
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path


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


def command_peak_mib(node, process, job_directory):
    """Wait for a command. Return the highest sum of its resident memory and that of the node's job."""
    peak_kib = 0
    while process.poll() is None:
        with suppress(OSError, TypeError):
            children = " ".join(file.read_text() for file in Path(f"/proc/{node.pid}/task").glob("*/children")).split()
            jobs = [pid for pid in children if Path(f"/proc/{pid}/cmdline").read_text().endswith(f"{job_directory}\0")]
            texts = (Path(f"/proc/{pid}/status").read_text() for pid in (process.pid, *jobs))
            peak_kib = max(peak_kib, sum(int(re.search(r"VmHWM:\s+(\d+)", text)[1]) for text in texts))
        with suppress(subprocess.TimeoutExpired):
            process.wait(0.5)
    return peak_kib / 1024
