"""Every member comes back on disks that are 70% full, where no second copy fits (R12a, R15)."""

import os
import re
import shutil
import signal
import subprocess
import time

import pytest

from appliance.postgres.datadir.swap import replaced
from appliance.postgres.jobs.progress import read_told
from appliance.postgres.jobs.runner import TOLD_FILE
from appliance.postgres.wal.timeline_history import read_history
from tests.harness import backups
from tests.harness.backups import LIMIT_S, run
from tests.harness.cluster import Cluster
from tests.harness.disk import Disk
from tests.harness.findings import await_finding, frozen
from tests.nodes.backup.rows import expect_everywhere, insert, now, rows
from tests.nodes.test_missing_wal import write_and_remove_wal

pytestmark = pytest.mark.timeout(400)
DISK_MIB, FREE_MIB, BALLAST_ROWS = 440, 122, 15000
LITTLE_WAL = {"max_wal_size": "8MB", "min_wal_size": "2MB", "wal_keep_size": "4MB", "wal_compression": "on"}


def add_ballast(primary, count=BALLAST_ROWS, database="postgres"):
    """Write one row for each page, which takes little WAL. At full speed the node would end it, to save the disk."""
    primary.order("CREATE TABLE ballast (n int, body text) WITH (fillfactor = 10)", database)
    for _ in range(count // 1000):
        primary.order("INSERT INTO ballast SELECT n, repeat('x', 500) FROM generate_series(1, 1000) n", database)
        time.sleep(0.3)


class SmallDisks(Cluster):
    expected_problems = frozenset({"storage.filling"})
    """A disk of this size gets its warning when it is half full."""


@pytest.fixture(scope="module")
def on_disks():
    with SmallDisks(settings={"postgresql": {"parameters": LITTLE_WAL}}, on_disk=True) as cluster:
        disks = {node.name: Disk(node.directory / "disk", DISK_MIB) for node in cluster}
        for node in cluster:
            node.data_dir = disks[node.name].place / "data"
            node.config["postgresql"]["data_dir"] = str(node.data_dir)
            node.config["initdb"] = {"wal-segsize": "1MB"}
        backups.with_backups(cluster)
        primary = backups.up(cluster)
        primary.order("CREATE TABLE kept (n int PRIMARY KEY)")
        add_ballast(primary)
        run(primary, "backup", "now")
        yield cluster, disks


@pytest.fixture
def tight(on_disks):
    cluster, disks = on_disks
    insert(backups.settled(cluster))
    for disk in disks.values():
        disk.empty()
        disk.fill(FREE_MIB)
    cluster.mark_logs()
    return cluster


def expect_sound(cluster, expected):
    primary = cluster.wait_whole(LIMIT_S)
    expect_everywhere(cluster, expected)
    for node in cluster:
        assert node.order("SELECT count(*) FROM ballast") == [(BALLAST_ROWS,)]
        assert not replaced(node.data_dir).exists()
    return primary


def reasons(node, action):
    return " | ".join(line["because"] for line in node.logged("action.done", action=action))


def lose_slot(primary, away):
    for slot in primary.order("SELECT slot_name FROM pg_replication_slots WHERE NOT active AND slot_name !~ 'archive'"):
        primary.order(f"SELECT pg_drop_replication_slot('{slot[0]}')")
    write_and_remove_wal(primary, 6)
    oldest = min(path.name[8:] for path in (primary.data_dir / "pg_wal").glob("?" * 24))
    return oldest > max(path.name[8:] for path in (away.data_dir / "pg_wal").glob("?" * 24))


def switch_over(cluster, old, new):
    cluster.wait_until(lambda: old.command("switchover", "--to", new.name, "--yes").returncode == 0, 60, "switched")


def expect_real_histories(node, timeline):
    history = read_history(node.data_dir / "pg_wal", timeline)
    assert len(history) > 1
    for count, ancestor in enumerate(history):
        assert read_history(node.data_dir / "pg_wal", ancestor.timeline) == history[:count]


def test_r12a_a_member_without_two_other_copies_waits_for_consent(tight):
    """This comes first: after a restore or a drill, the backup counts as the second copy."""
    primary, (member, other) = tight.primary(), tight.standbys()
    run(primary, "pause", "--yes")
    os.kill(other.postmaster, signal.SIGINT)
    tight.wait_until(lambda: "--in-place" in _dry_reinit(primary, member), LIMIT_S, "a reinit is refused", 1.0)
    assert member.jobs() == []
    run(primary, "resume", "--yes")
    tight.wait_whole(LIMIT_S)
    member.order("SELECT pg_promote(false)")
    consent = f"appliance reinit {member.name} --in-place"
    tight.wait_until(lambda: consent in str(primary.view()), LIMIT_S, "the finding names the command")
    assert (member.data_dir / "global" / "pg_control").exists()
    run(primary, *consent.split()[1:], "--yes")
    expect_sound(tight, rows(primary))


def test_r12a_a_reinit_keeps_the_directory_if_its_source_cannot_be_copied(tight):
    primary, member = tight.primary(), tight.standbys()[0]
    before = identity(member.data_dir)
    (unreadable := primary.data_dir / "base/1/note").touch(0)
    try:
        said = " ".join(run(primary, "reinit", member.name, "--from", primary.name, "--yes", code=1).split())
    finally:
        unreadable.unlink()
    assert "Permission denied" in said
    assert "continues with its existing data" in said
    expect_sound(tight, rows(primary))
    assert identity(member.data_dir) == before


@pytest.mark.parametrize("from_member", [False, True], ids=["delta", "copy"])
def test_r12a_a_reinit_keeps_the_directory_if_a_copy_is_lost_during_its_trial(tight, from_member):
    primary, (member, other) = tight.primary(), tight.standbys()
    before = identity(member.data_dir)
    answer = primary.post("reinits", {"member": member.name, "from": primary.name * from_member})
    assert answer.status == 202, answer.body
    tight.wait_until(lambda: "two other sound copies" in str(member.logged("action.done")), LIMIT_S, "it starts", 0.01)
    with frozen(*(pid for pid, line in member.everything().items() if line.endswith("/job"))):
        other.end(signal.SIGINT)
        await_finding(tight, member, "member.silent")
    tight.wait_until(lambda: "keeping the old directory" in reasons(member, "AnswerJob"), LIMIT_S, "it is refused")
    tight.wait_until(lambda: primary.get(f"operations/{answer.body['id']}")["phase"] == "failed", LIMIT_S, "it fails")
    other.start()
    expect_sound(tight, rows(primary))
    assert identity(member.data_dir) == before


def _dry_reinit(primary, member):
    return str(primary.post("reinits", {"member": member.name}, dry_run="true").body)


def test_r19_after_a_restore_the_other_members_are_restored_by_delta(tight):
    primary, (member, other) = tight.primary(), tight.standbys()
    expected, moment = rows(primary), now(primary)
    insert(primary)
    run(primary, "restore", "--to", moment, "--delta", "--member", member.name, "--yes")
    assert expect_sound(tight, expected) is member
    for node in (primary, other):
        assert "by delta" in node.logged("job.ended")[-1]["note"]
    backups.settled(tight)
    switch_over(tight, member, other)
    assert expect_sound(tight, expected) is other
    expect_real_histories(other, int(backups.switch_wal(other)[:8], 16))


def test_r15_a_member_whose_slot_was_lost_fetches_the_wal_of_two_timelines_from_the_archive(tight):
    primary, (away, other) = tight.primary(), tight.standbys()
    away.lose_host()
    switch_over(tight, primary, other)
    switch_over(tight, other, primary)
    insert(primary)
    tight.wait_until(lambda: lose_slot(primary, away), LIMIT_S, "its WAL is removed", 1.0)
    away.start()
    tight.wait_until(lambda: "from the archive" in reasons(away, "NoteFetching"), LIMIT_S, "it fetches")
    away.lose_host()
    away.start()
    expect_sound(tight, rows(primary))
    assert away.jobs() == []
    tight.wait_until(lambda: away.order("SHOW restore_command") == [("",)], 20, "it only streams")


@pytest.mark.parametrize(
    ("from_member", "phases"),
    [(False, ("restoring files", "replaying WAL", "syncing")), (True, ("copying", "verifying"))],
    ids=["delta", "copy"],
)
def test_r12a_a_reinit_overwrites_the_directory_and_survives_a_kill_in_each_phase(tight, from_member, phases):
    primary, member = tight.primary(), tight.standbys()[0]
    (member.data_dir / "server.key").write_text("local")
    shutil.chown(member.data_dir / "server.key", "postgres")
    table = member.data_dir / primary.order("SELECT pg_relation_filepath('ballast')")[0][0]
    told, inode = member.directory / "job" / TOLD_FILE, identity(table)
    told.unlink(missing_ok=True)
    answer = primary.post("reinits", {"member": member.name, "from": primary.name * from_member})
    assert answer.status == 202, answer.body
    for phase in phases:
        tight.wait_until(lambda phase=phase: read_told(told).phase == phase, LIMIT_S, phase, 0.005)
        member.lose_host()
        insert(primary)
        member.start()
    expect_sound(tight, rows(primary))
    tight.wait_until(lambda: primary.get(f"operations/{answer.body['id']}")["phase"] == "done", 20, "it has ended")
    assert (member.data_dir / "server.key").read_text() == "local"
    assert "a second copy does not fit" in reasons(member, "Clone" if from_member else "RestoreStandby")
    assert (identity(table) == inode) != from_member


def identity(file):
    """A new file may get the same inode, but not the same birth time."""
    return subprocess.check_output(["stat", "--format=%i %w", file])


def test_a_restore_is_refused_if_a_member_could_not_come_back(tight, on_disks):
    primary, (member, full) = tight.primary(), tight.standbys()
    disk = on_disks[1][full.name]
    moment = now(primary)
    primary.order("DROP TABLE ballast; CHECKPOINT")
    tight.wait_until(lambda: disk.free_mib > 2 * FREE_MIB - 20, 20, "the table is gone")
    disk.empty()
    disk.fill(FREE_MIB)
    words = ("restore", "--to", moment, "--delta", "--member", member.name, "--yes")
    tight.wait_until(lambda: primary.command(*words, "--dry-run").returncode, 30, "the free space is reported")
    assert f"appliance maintenance on {full.name}" in run(primary, *words, code=4)
    assert not any(node.logged("action.done", action="StopPostgres") for node in tight)
    disk.empty()
    add_ballast(primary)
    run(primary, "backup", "now")


def test_a_drill_needs_space_for_only_one_database(tight, on_disks):
    """This comes last, because it replaces the ballast."""
    primary = tight.primary()
    assert "no drill fits on the disk" in run(primary, "backup", "drill", code=1)
    primary.order("DROP TABLE ballast")
    for name in ("d1", "d2", "d3", "d4"):
        primary.order(f"CREATE DATABASE {name}")
        add_ballast(primary, 1000, name)
    run(primary, "backup", "now")
    for disk in on_disks[1].values():
        disk.empty()
        disk.fill(FREE_MIB)
    assert re.search(r"no corruption.* in \d parts", " ".join(run(primary, "backup", "drill").split()))
    expect_everywhere(tight, rows(tight.wait_whole(LIMIT_S)))
