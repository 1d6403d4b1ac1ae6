"""After a failure, slow work is completed, and hung work delays no failover."""

import os
import signal
import time
from contextlib import ExitStack

import psycopg
import pytest

from tests.chaos.field import go_on, stop
from tests.harness import backups
from tests.harness.cluster import Cluster
from tests.harness.disk import Disk
from tests.harness.slow_postgres import HANG, Delay
from tests.nodes.test_storage import TAKE_OVER_S, another_primary, on_disks
from tests.size.large import LIMIT_S, SLOW_S, TIMEOUT

pytestmark = TIMEOUT
needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="mounts file systems: needs root")
WAL_PAGES = 1000
WRITE_WAL = f"SELECT count(pg_logical_emit_message(true, '', repeat('x', 8192))) FROM generate_series(1, {WAL_PAGES})"
PROTECTED_WITHIN_S = 5.0


def failover(large):
    return large.cluster[large.ledger.wait_for_writes(LIMIT_S, large.standbys).node]


def expect_rewound(large):
    large.finish(crashed=[large.primary])
    assert large.primary.order("SELECT to_regclass('diverged')") == [(None,)]


def test_the_rewind_waits_for_the_first_checkpoint_of_the_new_primary(start):
    large = start()
    for node in large.standbys:
        large.slow[node].set(Delay.BACKLOG, SLOW_S * 1.2)
    large.primary.lose_host_diverged()
    new = failover(large)
    large.primary.start()
    expect_rewound(large)
    large.expect_slow_checkpoint(new)


@pytest.mark.parametrize("crashes", [False, True], ids=["running", "crashed meanwhile"])
def test_a_large_first_checkpoint_is_hurried_for_the_rewind(start, crashes):
    large = start()
    for _ in range(20):
        large.primary.order(WRITE_WAL)
    large.primary.sql("INSERT INTO ballast SELECT generate_series(1, 300000)")
    large.primary.lose_host_diverged()
    new = failover(large)
    time.sleep(PROTECTED_WITHIN_S)
    assert new.order("SELECT timeline_id FROM pg_control_checkpoint()") == [(1,)]
    if crashes:
        new.lose_host_diverged()
        new.start()
    large.primary.start()
    large.finish(crashed=[large.primary, *[new] * crashes])


@needs_root
def test_a_disk_that_hangs_under_a_write_of_the_node_leads_to_a_failover(start):
    cluster, disk = on_disks()
    large = start(cluster)
    old, other = large.primary, large.standbys[0]
    receivers = [node.walreceiver() for node in large.standbys]
    for pid in receivers:  # the primary's last report shows WAL in flight, as it always does under load
        os.kill(pid, signal.SIGSTOP)
    time.sleep(0.8)
    with disk.frozen():
        other.configure({"postgresql": {"parameters": {"work_mem": "5MB"}}})
        time.sleep(0.2)
        for pid in receivers:
            os.kill(pid, signal.SIGCONT)
        cluster.wait_until(lambda: another_primary(cluster, old), TAKE_OVER_S, "another member is primary", 0.5)
    large.finish(crashed=[old])


def test_the_rewind_completes_a_slow_crash_recovery(start):
    large = start()
    old = large.primary
    old.order(WRITE_WAL)
    old.lose_host_diverged()
    failover(large)
    large.slow[old].set(Delay.PAGE_READ, SLOW_S / WAL_PAGES)
    began_s = time.monotonic()
    old.start()
    large.wait(lambda: "starting PostgreSQL" in large.log(old), "the old primary starts as a standby")
    assert time.monotonic() - began_s > SLOW_S, "the recovery was not slow"
    expect_rewound(large)
    assert [job for job in old.jobs() if job[0] == "rewind"] == [("rewind", "done")]


def test_the_rewind_succeeds_while_a_pool_takes_every_connection(start):
    large = start()
    large.primary.lose_host_diverged()
    new = failover(large)
    dsn = large.cluster.dsn([new])
    with ExitStack() as pool, new.superuser() as session:

        def fill():
            with pytest.raises(psycopg.OperationalError, match=r"slots are reserved|too many clients"):  # noqa: PT012
                while True:
                    pool.callback(psycopg.connect(dsn, connect_timeout=30).close)

        fill()
        large.primary.start()
        streaming = "SELECT count(*) = 2 FROM pg_stat_replication WHERE state = 'streaming'"
        large.wait(lambda: fill() or session.execute(streaming).fetchone()[0], "the old primary streams")
    expect_rewound(large)


def test_a_diverged_standby_with_a_slow_stop_is_rewound(start):
    large = start(Cluster(5, roles={"n4": "witness", "n5": "witness"}, settings={"synchronous_mode": "off"}))
    old, (new, ahead) = large.primary, large.standbys
    large.run("members", "tag", ahead.name, "nofailover=true")
    large.ledger.stop()
    large.checkpoint()
    large.slow_down(Delay.BACKLOG, ahead)
    stop([old.order(f"SELECT pid FROM pg_stat_replication WHERE application_name LIKE '{new.name}%'")[0][0]])
    old.order("CREATE TABLE diverged ()")
    large.wait(lambda: ahead.order("SELECT 'diverged'::regclass"), "one standby is ahead")
    ahead.tell(signal.SIGSTOP)
    old.lose_host()
    large.wait(new.writable, "the standby that is behind is promoted")
    ahead.tell(signal.SIGCONT)
    old.start()
    large.wait(lambda: ahead.order("SELECT to_regclass('diverged')") == [(None,)], "the standby has followed")
    large.ledger.audit(large.expect_intact(crashed=[old])).expect_no_loss()
    large.expect_slow_checkpoint(ahead)


@pytest.mark.parametrize("delay", [Delay.FILE_SYNC, Delay.PAGE_READ, Delay.BACKLOG], ids=["sync", "redo", "checkpoint"])
def test_the_crash_recovery_of_the_only_copy_runs_once(start, delay):
    large = start(Cluster(1))
    node = large.primary
    node.order(WRITE_WAL)
    node.lose_host()
    steps = {Delay.FILE_SYNC: len(list(node.data_dir.rglob("*"))), Delay.PAGE_READ: WAL_PAGES, Delay.BACKLOG: 1}
    large.slow[node].set(delay, SLOW_S / steps[delay])
    node.start()
    assert large.finish(crashed=[node]).longest_gap_s() > 0.9 * SLOW_S, "the recovery was not slow"


def test_a_failover_waits_for_slow_replay(start):
    large = start()
    for node in large.standbys:
        large.slow[node].set(Delay.PAGE_READ, SLOW_S / WAL_PAGES)
    large.primary.order(WRITE_WAL)
    large.ledger.wait_for_writes(LIMIT_S, more=4)
    large.primary.lose_host()
    failover(large)
    for node in large.standbys:
        large.slow[node].reset()
    large.primary.start()
    assert large.finish(crashed=[large.primary]).longest_gap_s() > SLOW_S / 2, "the replay was not slow"


def test_a_failover_waits_for_standbys_that_are_in_crash_recovery(start):
    large = start()
    for node in large.cluster:
        stop(list(node.everything()))
    for node in large.cluster:
        node.lose_host()
    for node in large.standbys:
        large.slow[node].set(Delay.FILE_SYNC, SLOW_S / len(list(node.data_dir.rglob("*"))))
        node.start()
    failover(large)
    large.primary.start()
    assert large.finish(crashed=list(large.cluster)).longest_gap_s() > 0.9 * SLOW_S, "the recovery was not slow"


def test_commits_do_not_wait_for_a_checkpoint_after_the_last_standby_has_stalled(start):
    large = start()
    old, receivers = large.primary, [node.walreceiver() for node in large.standbys]
    large.slow_down(Delay.BACKLOG, old)
    with pytest.raises(psycopg.errors.QueryCanceled):
        old.order("SET statement_timeout = 500; CHECKPOINT")
    large.wait(lambda: "checkpoint starting" in large.log(old), "the checkpoint has started")
    stop(receivers)
    large.ledger.wait_for_writes(LIMIT_S)
    assert "checkpoint complete" not in large.log(old)
    assert "commits are synchronous" not in old.view()["summary"]

    go_on(receivers)
    large.cluster.wait_whole(LIMIT_S)
    old.lose_host()
    failover(large)
    old.start()
    large.finish(crashed=[old])


def test_the_primary_can_be_lost_soon_after_a_stall_of_replication(start):
    large = start()
    old, receivers = large.primary, [node.walreceiver() for node in large.standbys]
    large.slow_down(Delay.CHECKPOINT, old)
    stop(receivers)
    large.wait(lambda: old.order("SHOW synchronous_standby_names") == [("",)], "commits wait for no standby")
    large.ledger.wait_for_writes(LIMIT_S)
    go_on(receivers)
    has_row = f"SELECT 1 FROM ledger WHERE id = {large.ledger.last().id}"
    large.cluster.wait_until(lambda: any(node.sql(has_row) for node in large.standbys), LIMIT_S, "a standby caught up")
    time.sleep(PROTECTED_WITHIN_S)
    old.lose_host()
    failover(large)
    old.start()
    large.finish(crashed=[old])


@needs_root
@pytest.mark.parametrize("switching", [False, True], ids=["serving", "in a switchover"])
def test_a_hung_disk_leads_to_a_failover_as_soon_as_with_a_small_database(start, switching):
    cluster, disk = on_disks()
    large = start(cluster)
    old = large.primary
    large.slow_down(Delay.BACKLOG, old)
    if switching:
        assert old.post("switchovers").status == 202
        large.wait(lambda: "checkpoint starting" in large.log(old), "the checkpoint has started")
    with disk.frozen():
        cluster.wait_until(lambda: another_primary(cluster, old), TAKE_OVER_S, "another member is primary", 0.5)
    large.finish(crashed=[old])


def test_a_hung_shutdown_is_ended_and_the_command_reports_the_kill(start):
    large = start()
    old = large.primary
    large.slow[old].limit_to(old.postmaster)
    large.slow[old].set(Delay.SHUTDOWN, HANG)
    done = old.command("switchover", "--yes", limit_s=LIMIT_S)
    failover(large)
    assert "kill" in done.stdout + done.stderr, done
    assert large.finish(crashed=[old]).longest_gap_s() < TAKE_OVER_S


@needs_root
@pytest.mark.parametrize("words", [("restart", "n1"), ("switchover",)], ids=["restart", "switchover"])
def test_a_hung_repository_does_not_hold_up_the_stop_of_the_primary(start, words):
    cluster = Cluster(on_disk=True)
    disk = Disk(cluster.directory / "repository", 1024)
    (disk.place / "lost+found").rmdir()
    backups.with_backups(cluster, disk.place)
    large = start(cluster)
    with disk.frozen():
        backups.switch_wal(large.primary)
        large.primary.command(*words, "--yes", limit_s=LIMIT_S)
        large.ledger.wait_for_writes(LIMIT_S)
    assert "checkpoint complete" in large.log(large.primary).partition("checkpoint starting: shutdown")[2]
    assert large.finish(crashed=[large.primary]).longest_gap_s() < TAKE_OVER_S
