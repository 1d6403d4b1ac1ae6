"""Members on compressed Btrfs with snapshots. Their database is larger than the free space, and takes far less."""

import pytest

from appliance.postgres.datadir.directory import beside
from tests.btrfs.volume import Volume
from tests.harness import backups
from tests.harness.backups import run
from tests.harness.upgrades import UpgradeCluster
from tests.nodes.backup.rows import expect_everywhere, insert, now, rows
from tests.nodes.backup.test_ways_back import LITTLE_WAL, SmallDisks

pytestmark = pytest.mark.timeout(600)
LIMIT_S = 240
FREE_MIB = 300
BALLAST_PAGES = 40000
PATIENT = {"ttl": "30s", "failure_timeout": "10s", "postgresql": {"parameters": LITTLE_WAL}}


class SmallUpgradeCluster(UpgradeCluster, SmallDisks):
    pass


def add_ballast(primary, table):
    """Write one short row for each page, which takes little WAL."""
    primary.order(f"CREATE TABLE {table} (n int, body text) WITH (fillfactor = 10, autovacuum_enabled = off)")
    for _ in range(BALLAST_PAGES // 2000):
        primary.order(f"INSERT INTO {table} SELECT n, repeat('x', 500) FROM generate_series(1, 2000) n")
    assert primary.order(f"SELECT pg_relation_size('{table}')")[0][0] >> 20 > FREE_MIB


def housed(cluster):
    volumes = {node: Volume(node.directory / "disk") for node in cluster}
    for node, volume in volumes.items():
        volume.house(node)
    return volumes


def tighten(volumes):
    for volume in volumes.values():
        volume.snapshot()
        volume.leave(FREE_MIB)


@pytest.fixture(scope="module")
def on_volumes():
    with SmallDisks(settings=PATIENT, on_disk=True) as cluster:
        volumes = housed(cluster)
        backups.with_backups(cluster)
        primary = backups.up(cluster)
        primary.order("CREATE TABLE kept (n int PRIMARY KEY)")
        add_ballast(primary, "ballast")
        run(primary, "backup", "now")
        yield cluster, volumes


@pytest.fixture
def cluster(on_volumes):
    cluster, volumes = on_volumes
    insert(backups.settled(cluster))
    tighten(volumes)
    cluster.mark_logs()
    return cluster


def expect_sound(cluster, expected):
    primary = cluster.wait_whole(LIMIT_S, pause_s=1.0)
    expect_everywhere(cluster, expected)
    for node in cluster:
        assert node.order("SELECT count(*) FROM ballast") == [(BALLAST_PAGES,)]
    return primary


def identity(node):
    return (node.data_dir / "PG_VERSION").stat().st_ino


def test_doctor_sees_that_the_raft_subvolume_shares_the_pool(cluster):
    assert "shares a file system with PostgreSQL" in cluster.primary().command("doctor").stdout


def test_a_standby_is_copied_beside_its_old_directory(cluster):
    primary, member = cluster.primary(), cluster.standbys()[0]
    before = identity(member)
    run(primary, "reinit", member.name, "--yes")
    expect_sound(cluster, rows(primary))
    assert identity(member) != before
    assert ("clone", "failed") not in member.jobs()


def test_a_copy_that_does_not_fit_costs_the_old_directory_only_with_consent(cluster, on_volumes):
    primary, member = cluster.primary(), cluster.standbys()[1]
    primary.order("CREATE TABLE noise (bytes bytea)")
    primary.order("ALTER TABLE noise ALTER bytes SET STORAGE EXTERNAL")
    noise = "SELECT string_agg(sha256(random()::text::bytea), '') FROM generate_series(1, 32768)"
    for _ in range(30):
        primary.order(f"INSERT INTO noise {noise}")
    cluster.wait_until(lambda: member.order("SELECT count(*) FROM noise") == [(30,)], LIMIT_S, "it has the rows")
    member.order("CHECKPOINT")
    volume = on_volumes[1][member]
    volume.snapshot()
    volume.leave(150)
    before = identity(member)
    said = " ".join(run(primary, "reinit", member.name, "--from", primary.name, "--yes", code=1).split())
    assert "--in-place" in said
    assert "even with compression" in str(member.logged("job.ended"))
    expect_sound(cluster, rows(primary))
    assert identity(member) == before

    run(primary, "reinit", member.name, "--from", primary.name, "--in-place", "--yes")
    expect_sound(cluster, rows(primary))
    assert identity(member) != before
    assert not beside(member.data_dir, "no-space").exists()
    primary.order("DROP TABLE noise")


def test_a_former_primary_is_rewound_although_it_grows_by_more_than_its_free_space(cluster):
    old = cluster.primary()
    old.lose_host_diverged()
    new = cluster.primary()
    add_ballast(new, "growth")
    cluster.mark_logs()
    old.start()
    expect_sound(cluster, rows(new))
    assert old.jobs()[-1] == ("rewind", "done")
    assert old.order("SELECT count(*) FROM growth") == [(BALLAST_PAGES,)]
    new.order("DROP TABLE growth")
    run(new, "backup", "now")


def test_every_member_returns_after_a_restore(cluster):
    primary = cluster.primary()
    expected, moment = rows(primary), now(primary)
    insert(primary)
    run(primary, "restore", "--to", moment, "--yes")
    expect_sound(cluster, expected)


def test_a_drill_does_not_rely_on_compression(cluster):
    """It is the last test of the shared cluster, which the failed drill leaves degraded."""
    primary = cluster.primary()
    done = primary.command("backup", "drill", limit_s=LIMIT_S)
    assert (done.returncode, "before compression" in done.stdout + done.stderr) == (1, True)
    insert(primary)


def test_a_major_upgrade_needs_no_space_for_the_data():
    with SmallUpgradeCluster(15, 17, 2, settings=PATIENT, on_disk=True) as cluster:
        volumes = housed(cluster)
        primary = cluster.up().primary()
        primary.order("CREATE TABLE kept AS SELECT 1 AS n")
        add_ballast(primary, "ballast")
        tighten(volumes)
        cluster.upgrade("--keep-back", "none")
        primary = expect_sound(cluster, [1])
        assert primary.order("SHOW server_version")[0][0].startswith("17")
