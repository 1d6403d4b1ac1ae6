"""A loop disk for each member, with a write rate that a cgroup limits. Needs root."""

import os
import subprocess
from contextlib import contextmanager, suppress
from pathlib import Path

from tests.harness.disk import Disk

_ROOT = Path("/sys/fs/cgroup")
_VERSION_1 = (_ROOT / "blkio").exists()


def add_disks(system, size_mib):
    """Put each data directory on a disk of its own. Call this before the members start."""
    for node in system:
        disk = Disk(node.directory / "disk", size_mib)
        device = subprocess.check_output(["findmnt", "-no", "SOURCE", disk.place], text=True).strip()
        subprocess.run(["losetup", "--direct-io=on", device], check=True)  # otherwise every page is cached twice
        node.data_dir = disk.place / "data"
        node.config["postgresql"]["data_dir"] = str(node.data_dir)


@contextmanager
def throttled(system, mib_per_s, nodes=()):
    """Limit the members' processes. Version 1 of cgroups limits what they flush, but not the kernel's own writeback."""
    root = _ROOT / "blkio" if _VERSION_1 else _ROOT
    groups = dict(line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines())
    home, group = root / groups["blkio" if _VERSION_1 else ""].lstrip("/"), root / system.directory.name
    file, key = ("blkio.throttle.write_bps_device", "") if _VERSION_1 else ("io.max", "wbps=")
    group.mkdir()
    try:
        assert (group / file).exists(), f"enable the controller io in {root}/cgroup.subtree_control"
        for node in nodes or system:
            device = node.data_dir.stat().st_dev
            (group / file).write_text(f"{os.major(device)}:{os.minor(device)} {key}{mib_per_s << 20}")
            _move(node.everything(), group)
        yield
    finally:
        while pids := (group / "cgroup.procs").read_text().split():
            _move(pids, home)
        group.rmdir()


def _move(pids, group):
    for pid in pids:
        with suppress(ProcessLookupError):
            (group / "cgroup.procs").write_text(str(pid))
