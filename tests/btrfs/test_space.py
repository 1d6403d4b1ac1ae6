"""The measurements and the WAL reserve on a real Btrfs."""

import os
import subprocess

import pytest

from appliance.ha.model.observation import PlaceSeen, StorageSeen
from appliance.node import probe
from appliance.node.instance.reserves import WalReserve, append_random
from appliance.postgres.datadir.freed_space import freed_by_removal
from appliance.postgres.datadir.swap import check_place, shares_disk
from appliance.postgres.jobs import rewind_space
from appliance.postgres.util import disk_space
from appliance.postgres.util.errors import PostgresError, RewindError
from tests.btrfs.volume import Volume
from tests.harness.places import fresh_directory
from tests.harness.sweeper import Sweeper

MIB = 1 << 20


@pytest.fixture
def directory():
    sweeper = Sweeper(place := fresh_directory(on_disk=True))
    yield place
    sweeper.sweep()


@pytest.fixture
def volume(directory):
    return Volume(directory / "disk")


def test_subvolumes_share_a_pool_that_has_no_inode_limit(volume, directory):
    data, wal = volume.place / "postgres", volume.place / "wal"
    assert data.stat().st_dev != wal.stat().st_dev
    assert list(disk_space.by_pool([(data, 1), (wal, 2)]).values()) == [3]
    assert shares_disk(data, wal / "file")
    assert not shares_disk(data, directory / "file")
    assert probe.room(str(data)).keys() == {"free", "total", "compresses"}
    with pytest.raises(PostgresError, match=r"is a Btrfs subvolume .* set data_dir to a subdirectory"):
        check_place(data)


def test_compression_follows_the_mount_and_the_attributes_of_a_directory(volume, directory):
    plain = Volume(directory / "plain", options="defaults")
    subprocess.run(["chattr", "+C", volume.place / "wal"], check=True)
    subprocess.run(["btrfs", "property", "set", plain.place / "wal", "compression", "zstd"], check=True)
    places = [each.place / name for each in (volume, plain) for name in ("postgres", "wal")]
    assert [disk_space.measure(place).compresses for place in places] == [True, False, False, True]


def test_neither_compressed_nor_snapshotted_files_are_proven_to_free_their_size(volume):
    data_dir = volume.place / "postgres/data"
    (data_dir / "base/1").mkdir(parents=True)
    (data_dir / "base/1/2").write_bytes(os.urandom(2 * MIB))
    (data_dir / "base/1/3").write_bytes(b"x" * 8 * MIB)
    assert freed_by_removal(data_dir, data_dir, 15, proven=True) == {disk_space.pool(volume.place): 2 * MIB}
    volume.snapshot()
    assert not freed_by_removal(data_dir, data_dir, 15, proven=True)


def test_the_wal_reserve_frees_its_space_although_a_snapshot_was_taken(volume):
    data_dir = volume.place / "postgres/data"
    (data_dir / "pg_wal").mkdir(parents=True)
    (data_dir / "postmaster.pid").touch()
    space = disk_space.measure(data_dir)
    reserve = WalReserve(data_dir)
    reserve.keep(StorageSeen(PlaceSeen(free_bytes=space.free_bytes, total_bytes=space.total_bytes)))
    volume.snapshot()
    volume.leave(10)
    reserve.release()
    disk_space.settle(data_dir)
    assert volume.free_mib >= 10 + 45
    (data_dir / "pg_wal/segments").write_bytes(os.urandom(45 * MIB))


def test_a_reserve_without_fallocate_survives_forced_compression(directory):
    """ZFS gets this kind of reserve. That of an earlier release is a hole there."""
    volume = Volume(directory / "disk", options="compress-force=zstd:1")
    volume.sync()
    before_mib = volume.free_mib
    with (volume.place / "reserve").open("w+b") as file:
        file.truncate(20 * MIB)
        for _ in range(10):
            append_random(file.fileno(), 20 * MIB)
    volume.sync()
    assert 20 <= before_mib - volume.free_mib <= 22


def test_a_compressing_neighbor_does_not_speak_for_a_directory_that_never_compresses(volume):
    data, wal = volume.place / "postgres", volume.place / "wal"
    subprocess.run(["chattr", "+C", data], check=True)
    ((place, size_bytes),) = disk_space.by_pool([(data, 5000 * MIB), (wal, 32 * MIB)]).items()
    assert not disk_space.measure(place).may_fit(size_bytes)


def test_a_rewind_that_is_larger_than_a_copy_does_not_rely_on_compression(volume, monkeypatch):
    data = volume.place / "postgres"
    for name in ("base", "pg_wal"):
        (data / name).mkdir()
    volume.leave(220)
    wal = {f"pg_wal/{number:024X}": 16 * MIB for number in range(35)}
    monkeypatch.setattr(rewind_space, "_source_sizes", lambda _: {"base": 30 * MIB, **wal})
    with pytest.raises(RewindError) as refusal:
        rewind_space.check_space("", data, 32 * MIB, lambda _: False)
    assert refusal.value.needs_clone
