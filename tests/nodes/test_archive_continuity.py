"""The operator's own WAL archive stays complete across role changes, and `status` reports when it does not."""

import shutil

import pytest

from tests.harness.cluster import Cluster
from tests.harness.findings import await_finding
from tests.harness.operating import do
from tests.harness.outsider import Outsider, as_postgres
from tests.harness.places import give


@pytest.fixture(scope="module")
def archiving():
    with Cluster() as cluster:
        (archive := cluster.directory / "archive").mkdir()
        give(archive)
        # As in PostgreSQL's manual, it refuses a file that it has already.
        file = archive / "%f"
        command = f"test ! -e {archive}/away && test ! -e {file} && cp %p {file}.part && mv {file}.part {file}"
        for node in cluster:
            node.config["bootstrap"]["config"]["postgresql"] = {
                "parameters": {"archive_mode": "on", "archive_command": command}
            }
            node.config["postgresql"]["pre_promote"] = f"/bin/sh -c '! rm {archive}/refuse-once'"
        primary = cluster.up().primary()
        primary.order("CREATE TABLE kept (n int)")
        source = f"host=127.0.0.1 port={primary.place.postgres_port} user=appliance_replication"
        source += f" passfile={primary.directory}/pgpass"
        as_postgres("pg_basebackup", "-D", cluster.directory / "backup", "-N", "-c", "fast", "-d", source)
        yield cluster, archive


def write_segment(primary):
    primary.order("INSERT INTO kept VALUES (1)")
    return primary.order("SELECT pg_walfile_name(pg_switch_wal())")[0][0]


def expect_complete_restore(cluster, archive):
    primary = cluster.wait_whole()
    last = write_segment(primary)
    histories = [f"{number:08X}.history" for number in range(2, primary.view()["timeline"] + 1)]
    cluster.wait_until(lambda: all((archive / name).exists() for name in (*histories, last)), 60, "all is archived")
    cluster.wait_whole()
    with Outsider(cluster.directory) as restored:
        as_postgres("cp", "-a", cluster.directory / "backup", restored.data_dir)
        (restored.data_dir / "recovery.signal").touch()
        give(restored.data_dir / "recovery.signal")
        restored.configure(restore_command=f"cp {archive}/%f %p", archive_mode="off")
        restored.start()
        cluster.wait_until(lambda: restored.sql("SELECT NOT pg_is_in_recovery()")[0][0], 60, "the restore has ended")
        assert restored.sql("SELECT count(*) FROM kept") == primary.order("SELECT count(*) FROM kept")
    shutil.rmtree(restored.directory)


@pytest.mark.gate("R18")
def test_r18_wal_that_a_lost_primary_could_not_archive_is_archived_by_the_next_one(archiving):
    cluster, archive = archiving
    old = cluster.wait_whole()
    (archive / "away").touch()
    unarchived = [write_segment(old) for _ in range(2)]
    await_finding(cluster, cluster.standbys()[0], "archive.failing")
    refused = old.command("switchover", "--yes")
    assert (refused.returncode, "fix archiving first" in refused.stderr) == (4, True), refused

    (archive / "refuse-once").touch()  # the first elected standby is not promoted, so a timeline number is skipped
    timeline = old.view()["timeline"]
    old.lose_host()
    new = cluster.primary()
    assert new.view()["timeline"] == timeline + 2
    (archive / "away").unlink()
    write_segment(new)
    cluster.wait_until(lambda: all((archive / name).exists() for name in unarchived), 60, "the gap is filled")
    old.start()
    expect_complete_restore(cluster, archive)


def test_r18_a_switchover_archives_no_file_twice(archiving):
    cluster, archive = archiving
    for _ in range(2):
        old = cluster.wait_whole()
        write_segment(old)
        do(old, "switchover")
    expect_complete_restore(cluster, archive)


def test_r18_a_new_primary_does_not_archive_an_old_segment_that_has_no_marker(archiving):
    """A base backup or a rewind can leave such a segment. A checkpoint queues it before it is recycled."""
    cluster, archive = archiving
    old = cluster.wait_whole()
    segment = write_segment(old)
    write_segment(old)
    markers = [node.data_dir / f"pg_wal/archive_status/{segment}.done" for node in cluster.standbys()]
    cluster.wait_until(lambda: all(path.exists() for path in (*markers, archive / segment)), 60, "it is archived")
    for marker in markers:
        marker.unlink()
    do(old, "switchover")
    new = cluster.wait_whole()

    def recycled():
        write_segment(new)
        new.order("CHECKPOINT")
        return not (new.data_dir / "pg_wal" / segment).exists()

    cluster.wait_until(recycled, 60, "the segment is recycled")
    assert new.order(f"SELECT last_failed_wal = '{segment}' FROM pg_stat_archiver") != [(True,)]
    expect_complete_restore(cluster, archive)


def test_r18_an_inherited_file_that_the_archive_refuses_does_not_block_newer_ones(archiving):
    cluster, archive = archiving
    old = cluster.wait_whole()
    (archive / "away").touch()
    refused, newer = write_segment(old), write_segment(old)
    old.order("INSERT INTO kept VALUES (1)")
    (archive / f"{refused}.part").mkdir(mode=0)
    old.lose_host()
    cluster.primary()
    (archive / "away").unlink()
    cluster.wait_until((archive / newer).exists, 50, "the newer segment is archived, although nothing is written")
    assert not (archive / refused).exists()
    (archive / f"{refused}.part").rmdir()
    old.start()
    expect_complete_restore(cluster, archive)


def test_r18_a_partial_segment_that_another_promotion_archived_does_not_block_the_archiver(archiving):
    cluster, archive = archiving
    old = cluster.wait_whole()
    old.order("INSERT INTO kept VALUES (1)")
    partial = old.order("SELECT pg_walfile_name(pg_current_wal_lsn())")[0][0] + ".partial"
    (archive / partial).write_text("from a primary whose timeline was abandoned")
    old.lose_host()
    new = cluster.primary()
    cluster.wait_until((archive / write_segment(new)).exists, 50, "a newer segment is archived")
    assert new.order("SELECT last_failed_wal FROM pg_stat_archiver") == [(partial,)]
    old.start()
    expect_complete_restore(cluster, archive)


def test_r18_a_refused_backup_history_file_of_an_earlier_timeline_does_not_block_the_archiver(archiving):
    cluster, archive = archiving
    old = cluster.wait_whole()
    old.order("INSERT INTO kept VALUES (1)")
    name = old.order("SELECT pg_walfile_name(pg_current_wal_lsn())")[0][0] + ".00000028.backup"
    (archive / name).write_text("from an earlier primary")
    old.lose_host()
    new = cluster.primary()
    (new.data_dir / "pg_wal" / name).write_text("with other content")
    (new.data_dir / "pg_wal" / "archive_status" / f"{name}.ready").touch()
    cluster.wait_until((archive / write_segment(new)).exists, 50, "a newer segment is archived")
    assert new.order("SELECT last_failed_wal FROM pg_stat_archiver") == [(name,)]
    assert (archive / name).read_text() == "from an earlier primary"
    old.start()
    expect_complete_restore(cluster, archive)
