"""A recovery window has only this cluster's WAL, and only moments that a restore can reach."""

import shutil
import signal
import subprocess

import pytest

from tests.harness import backups
from tests.harness.backups import pgbackrest, run, settled, stored, switch_wal
from tests.harness.cluster import Cluster
from tests.harness.findings import await_finding, findings
from tests.harness.outsider import Outsider
from tests.harness.places import give

pytestmark = pytest.mark.timeout(400)


@pytest.fixture
def cluster():
    with Cluster(1) as cluster:
        cluster.repository = backups.with_backups(cluster)
        backups.up(cluster).order("CREATE TABLE kept AS SELECT 'own' AS origin")
        yield cluster


def clock(node):
    return node.order("SELECT clock_timestamp()::text")[0][0]


def archive_from_a_clone(cluster, node, count):
    """Push the next segments from a copy of the primary, as its archive_command would. Return them and a moment."""
    with Outsider(cluster.directory) as clone:
        node.order("CHECKPOINT")
        subprocess.run(["cp", "-aT", node.data_dir, clone.data_dir], check=True)
        (clone.data_dir / "postmaster.pid").unlink()
        (clone.data_dir / "postgresql.conf").write_text("wal_keep_size = 1GB\n")
        clone.start()
        names = []
        for _ in range(count):
            ((moment,), *_) = clone.sql("UPDATE kept SET origin = 'clone' RETURNING clock_timestamp()::text")
            clone.sql("INSERT INTO kept VALUES ('clone') RETURNING 1")
            names += clone.sql("SELECT pg_walfile_name(pg_switch_wal())")[0]
        for name in names:
            stanza = f"--stanza={backups.backups(node)['stanza']}"
            pgbackrest(node, "archive-push", stanza, str(clone.data_dir / "pg_wal" / name))
    return names, moment


@pytest.mark.parametrize("count", [1, 3])
def test_the_window_ends_before_the_wal_of_a_clone(cluster, count):
    node = cluster["n1"]
    names, moment = archive_from_a_clone(cluster, node, count)
    node.order("INSERT INTO kept VALUES ('later')")
    refused = run(node, "backup", "extract", "--to", moment, "--database", "postgres", "--into", "found", code=4)
    assert "recovery window" in refused
    cluster.wait_until(lambda: len(backups.backups(node)["windows"]) == 2, 90, "a new backup starts a new window")
    assert [len(stored(cluster.repository, name)) for name in names] == [2] * count, "nothing is deleted"
    settled(cluster)
    assert "such as a clone" in run(node, "backup", "verify", code=1)
    run(node, "backup", "extract", "--latest", "--database", "postgres", "--into", "found")
    assert sorted(node.order("TABLE kept", "found")) == [("later",), ("own",)]
    assert not findings(node, "archive.failing")
    stanza, place = f"--stanza={backups.backups(node)['stanza']}", f"--pg1-path={node.data_dir}"
    with pytest.raises(AssertionError, match="duplicates found"):
        pgbackrest(node, "archive-get", stanza, place, names[0], str(node.directory / "fetched"))


def test_the_window_ends_before_a_new_tablespace(cluster):
    node = cluster["n1"]
    before = clock(node)
    node.order("INSERT INTO kept VALUES ('before')")
    switch_wal(node)
    (node.directory / "space").mkdir()
    give(node.directory / "space")
    node.order(f"CREATE TABLESPACE other LOCATION '{node.directory}/space'")
    node.order("CREATE TABLE moved TABLESPACE other AS SELECT 1 AS n")
    after = clock(node)
    node.order("INSERT INTO moved VALUES (2)")
    assert "creates a tablespace" in await_finding(cluster, node, "backup.new_tablespace")["message"]
    cluster.wait_until(lambda: len(backups.backups(node)["windows"]) == 2, 90, "a new backup starts a new window")
    settled(cluster)
    assert "outside the recovery windows" in run(node, "restore", "--to", after, "--dry-run", code=4)
    run(node, "backup", "extract", "--to", before, "--database", "postgres", "--into", "found")
    assert node.order("TABLE kept", "found") == [("own",)]
    run(node, "restore", "--latest", "--yes")
    assert sorted(cluster.wait_whole().order("TABLE moved")) == [(1,), (2,)]


def test_a_duplicate_that_is_no_mark_fails_a_verification(cluster):
    node = cluster["n1"]
    name = switch_wal(node)
    cluster.wait_until(lambda: stored(cluster.repository, name), 30, "it is archived")
    (file,) = stored(cluster.repository, name)
    subprocess.run(["cp", "-p", file, file.with_name(f"{name}-{'1' * 40}{file.suffix}")], check=True)
    assert f"two files for WAL segment {name}" in run(settled(cluster), "backup", "verify", code=1)


def test_a_tablespace_that_is_gone_again_ends_the_window_too(cluster):
    node = cluster["n1"]
    (node.directory / "space").mkdir()
    give(node.directory / "space")
    node.order(f"CREATE TABLESPACE other LOCATION '{node.directory}/space'")
    node.order("DROP TABLESPACE other")
    (node.directory / "space").rmdir()
    cluster.wait_until(lambda: len(backups.backups(node)["windows"]) == 2, 90, "a new backup starts a new window")
    run(settled(cluster), "backup", "drill")


def test_a_reverted_host_leaves_the_wal_that_it_has_lost_restorable(cluster):
    node, snapshot = cluster["n1"], cluster.directory / "snapshot"
    node.end(signal.SIGINT)
    subprocess.run(["cp", "-a", node.directory, snapshot], check=True)
    node.start()
    cluster.wait_until(node.writable, 60, "it runs")
    for _ in range(3):
        node.order("INSERT INTO kept VALUES ('lost')")
        moment = clock(node)
        node.order("SELECT pg_current_xact_id()")
        name = switch_wal(node)
    cluster.wait_until(lambda: stored(cluster.repository, name), 30, "it is archived")
    node.lose_host()
    shutil.rmtree(node.directory)
    subprocess.run(["cp", "-a", snapshot, node.directory], check=True)
    node.start()
    cluster.wait_until(node.writable, 60, "it runs")
    assert "was reverted" in await_finding(cluster, node, "backup.repository")["message"]
    run(node, "backup", "extract", "--to", moment, "--database", "postgres", "--into", "found")
    assert node.order("SELECT count(*) FROM kept", "found") == [(4,)]
