"""The CPU time and memory that the processes of a host have used."""

import time
from pathlib import Path

import psutil

from tests.harness.node import Node

_CPUCLOCK_SCHED = 2


def processes(node: Node) -> list[int]:
    """Node process and guard, without PostgreSQL."""
    return [
        pid for pid, line in node.everything().items() if "postgres" not in line.split(" ", 1)[0].rsplit("/", 1)[-1]
    ]


def cpu_s(node: Node) -> float:
    """Return the CPU time of the host's processes other than PostgreSQL's, with their children that have ended."""
    return sum(map(_process_cpu_s, processes(node)))


def postgres_cpu_s(node: Node) -> float:
    """Return the CPU time of the host's PostgreSQL, with the sessions that have ended."""
    return sum(map(_process_cpu_s, node.postgres_processes()))


def _process_cpu_s(pid: int) -> float:
    # This is clock_getcpuclockid(3), which Python lacks. /proc counts in 10 ms, too coarse for a quiet process.
    clock = ~pid << 3 | _CPUCLOCK_SCHED
    try:
        used = psutil.Process(pid).cpu_times()
        return time.clock_gettime(clock) + used.children_user + used.children_system
    except (psutil.NoSuchProcess, OSError):
        return 0.0  # it has just ended, and counts as its parent's child from now on


def pss_mib(node: Node) -> float:
    rollups = (Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines() for pid in processes(node))
    return sum(int(line.split()[1]) for lines in rollups for line in lines if line.startswith("Pss:")) / 1024
