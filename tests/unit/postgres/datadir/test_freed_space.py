"""Removing a directory frees only the blocks that nothing else holds (R12a)."""

import os
import shutil
import subprocess
import tempfile
from pathlib import Path

import pytest

from appliance.postgres.datadir.freed_space import freed_by_removal


@pytest.fixture
def disk():
    with tempfile.TemporaryDirectory(dir="/dev/shm") as place:  # tmp_path may be on a file system that proves nothing
        yield Path(place)


def write(path, mib):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(b"x" * (mib << 20))
    return path


def freed_mib(data_dir, *, proven=True):
    return sum(freed_by_removal(data_dir, data_dir, 15, proven=proven).values()) >> 20


def test_files_that_stay_free_nothing(disk):
    data_dir = disk / "data"
    table = write(data_dir / "base/1/2", 1)
    write(disk / "wal" / ("0" * 24), 2)
    write(disk / "wal/archive/old", 4)
    write(data_dir / "log/postgres.log", 4)
    (data_dir / "pg_wal").symlink_to(disk / "wal")
    assert freed_mib(data_dir) == 3
    with table.open():
        assert (freed_mib(data_dir), freed_mib(data_dir, proven=False)) == (2, 3)
    os.link(table, disk / "link")
    assert freed_mib(data_dir, proven=False) == 2


@pytest.mark.slow
@pytest.mark.skipif(os.geteuid() != 0 or not shutil.which("mkfs.xfs"), reason="needs root and mkfs.xfs")
def test_blocks_that_a_snapshot_shares_free_nothing(tmp_path, disk):
    image = tmp_path / "image"
    subprocess.run(["mkfs.xfs", "-q", "-d", f"file,name={image},size=320m"], check=True)
    subprocess.run(["mount", "-o", "loop", image, disk], check=True)
    try:
        write(disk / "data/base/1/2", 2)
        assert freed_mib(disk / "data") == 2
        subprocess.run(["cp", "-a", "--reflink=always", disk / "data", disk / "snapshot"], check=True)
        assert (freed_mib(disk / "data"), freed_mib(disk / "data", proven=False)) == (0, 2)
    finally:
        subprocess.run(["umount", disk], check=True)
