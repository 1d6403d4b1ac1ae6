"""Backups and disks: an unreachable repository that fills the primary's disk, too little space, and tablespaces."""

import os
import time

import psycopg
import pytest

from tests.harness import backups
from tests.harness.backups import run, settled, switch_wal
from tests.harness.cluster import Cluster
from tests.harness.disk import Disk
from tests.harness.findings import await_finding, findings
from tests.harness.places import give

pytestmark = [pytest.mark.timeout(400), pytest.mark.skipif(os.geteuid() != 0, reason="mounts file systems: needs root")]
LITTLE_WAL = {"max_wal_size": "64MB", "min_wal_size": "32MB", "wal_keep_size": "16MB"}


@pytest.fixture
def small(request):
    """One node whose data directory is on a small disk; the cluster, the disk and the repository."""
    with Cluster(1, settings={"postgresql": {"parameters": LITTLE_WAL}}, on_disk=True) as cluster:
        node = cluster["n1"]
        disk = Disk(node.directory / "disk", 600)
        node.data_dir = disk.place / "data"
        node.config["postgresql"]["data_dir"] = str(node.data_dir)
        repository = backups.with_backups(cluster, when_full=request.param)
        backups.up(cluster).order("CREATE TABLE kept (n serial)")
        yield cluster, disk, repository


def write_segment(node):
    """Return whether the write was accepted."""
    try:
        node.order("INSERT INTO kept DEFAULT VALUES")
    except psycopg.errors.ReadOnlySqlTransaction:
        return False
    switch_wal(node)
    return True


@pytest.mark.parametrize("small", ["drop_wal"], indirect=True)
def test_drop_wal_keeps_the_primary_writable_and_shows_the_gap(small):
    cluster, disk, repository = small
    node = cluster["n1"]
    repository.chmod(0)
    for _ in range(45):  # more than the disk holds
        assert write_segment(node)
        time.sleep(0.8)  # dropping WAL needs a checkpoint
        cluster.wait_until(lambda: disk.free_mib > 120, 60, "WAL was dropped in time")
    dropped = node.logged("archive.dropped")
    assert dropped
    assert dropped[0]["start"] in await_finding(cluster, node, "backup.gap")["message"]
    repository.chmod(0o750)
    settled(cluster)
    view = backups.backups(node)
    assert (len(view["gaps"]), len(view["windows"])) == (1, 2)


@pytest.mark.parametrize("small", ["refuse_writes"], indirect=True)
def test_refuse_writes_keeps_all_wal_and_accepts_writes_again_by_itself(small):
    cluster, disk, repository = small
    node = cluster["n1"]
    repository.chmod(0)
    while disk.free_mib >= 60:
        cluster.wait_until(lambda: disk.free_mib < 60 or write_segment(node), 30, "a segment is written")
    read_only = "SELECT current_setting('default_transaction_read_only')::bool"
    cluster.wait_until(lambda: node.order(read_only) == [(True,)], 30, "writes are refused")
    assert not write_segment(node)
    repository.chmod(0o750)
    cluster.wait_until(lambda: write_segment(node), 150, "writes are accepted")
    run(settled(cluster), "backup", "check")
    assert (backups.backups(node)["gaps"], node.logged("archive.dropped")) == ([], [])


@pytest.mark.parametrize("small", ["drop_wal"], indirect=True)
def test_too_little_space_refuses_a_restore_and_fails_the_drill(small):
    cluster, disk, _ = small
    node = cluster["n1"]
    disk.fill(leave_mib=110)
    assert "the restore needs" in run(node, "restore", "--latest", "--yes", code=4)
    assert "the restore needs" in run(node, "backup", "drill", code=1)
    assert node.writable()
    disk.empty()
    await_finding(cluster, node, "backup.drill_failed")
    run(node, "backup", "drill")
    assert not findings(node, "backup.drill_failed")


def test_tablespaces_and_a_wal_directory_are_restored_beside_the_running_server():
    with Cluster(1) as cluster:
        node = cluster["n1"]
        for name in ("space", "wal"):
            (node.directory / name).mkdir()
            give(node.directory / name)
        node.config["postgresql"]["wal_dir"] = str(node.directory / "wal")
        backups.with_backups(cluster)
        backups.up(cluster).order(f"CREATE TABLESPACE other LOCATION '{node.directory}/space'")
        node.order("CREATE TABLE kept TABLESPACE other AS SELECT 1 AS n")
        node.order("CHECKPOINT")
        files = {path: path.stat().st_ino for path in (node.directory / "space").rglob("*")}
        tried = node.command("restore", "--latest", "--dry-run")
        has_backup = len(backups.backups(node)["backups"]) > 1
        assert has_backup or "creates a tablespace" in tried.stdout + tried.stderr, tried
        assert {path: path.stat().st_ino for path in (node.directory / "space").rglob("*")} == files

        cluster.wait_until(lambda: len(backups.backups(node)["windows"]) == 2, 60, "a new backup starts a new window")
        assert not backups.backups(node)["gaps"]
        run(settled(cluster), "backup", "verify")
        run(settled(cluster), "backup", "drill")
        assert set((node.directory / "space").rglob("*")) == set(files)
        expect_wal_only_of(node, "")
        ((moment,),) = node.order("SELECT clock_timestamp()::text")
        node.order("INSERT INTO kept VALUES (2)")
        run(node, "restore", "--to", moment, "--yes")
        assert cluster.wait_whole().order("SELECT n FROM kept") == [(1,)]
        assert (node.data_dir / "pg_wal").resolve().parent == node.directory / "wal"
        expect_wal_only_of(node, "", ".replaced")


def expect_wal_only_of(node, *suffixes):
    linked = {os.path.realpath(f"{node.data_dir}{suffix}/pg_wal") for suffix in suffixes}
    assert set(map(str, (node.directory / "wal").iterdir())) == linked
