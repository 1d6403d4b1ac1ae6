"""Give the processes of each host a share of one core, with a cgroup. Needs root."""

from contextlib import suppress
from pathlib import Path

CORES = 0.25
_PERIOD_US = 100_000
_ROOT = Path("/sys/fs/cgroup")
_VERSION_1 = (_ROOT / "cpu").exists()


def starve_hosts(system):
    """Limit each host's processes, also those that start later. The system's sweeper removes the cgroups."""
    root, quota_us = _ROOT / "cpu" if _VERSION_1 else _ROOT, int(CORES * _PERIOD_US)
    limits = {"cpu.cfs_period_us": _PERIOD_US, "cpu.cfs_quota_us": quota_us}
    if not _VERSION_1:
        limits = {"cpu.max": f"{quota_us} {_PERIOD_US}"}
    for node in system:
        system.cgroups[node] = group = root / f"{system.directory.name}-{node.name}"
        group.mkdir()
        for file, value in limits.items():
            assert (group / file).exists(), f"enable the controller cpu in {root}/cgroup.subtree_control"
            (group / file).write_text(str(value))
        for pid in node.everything():
            with suppress(ProcessLookupError):
                enter(system, node, pid)


def enter(system, node, pid):
    """Put a process and its future children under their host's limit."""
    if node in system.cgroups:
        (system.cgroups[node] / "cgroup.procs").write_text(str(pid))
