"""Give the processes of each host a share of one core, with a cgroup. Needs root."""

from contextlib import contextmanager
from pathlib import Path

from tests.harness.processes import kill_all

CORES = 0.25
_PERIOD_US = 100_000
_ROOT = Path("/sys/fs/cgroup")
_VERSION_1 = (_ROOT / "cpu").exists()


@contextmanager
def starved(system):
    """Limit every process that the system starts on a host from now on, its command line included."""
    root, quota_us = _ROOT / "cpu" if _VERSION_1 else _ROOT, int(CORES * _PERIOD_US)
    limits = {"cpu.cfs_period_us": _PERIOD_US, "cpu.cfs_quota_us": quota_us}
    if not _VERSION_1:
        limits = {"cpu.max": f"{quota_us} {_PERIOD_US}"}
    try:
        for node in system:
            group = root / f"{system.directory.name}-{node.name}"
            group.mkdir()
            system.cgroups[node] = group
            for file, value in limits.items():
                assert (group / file).exists(), f"enable the controller cpu in {root}/cgroup.subtree_control"
                (group / file).write_text(str(value))
        yield system
    finally:
        for node, group in system.cgroups.items():
            kill_all(node.directory)
            group.rmdir()


def enter(system, node, pid):
    """Put a process that has just started, and so has no children yet, under its host's limit."""
    if node in system.cgroups:
        (system.cgroups[node] / "cgroup.procs").write_text(str(pid))
