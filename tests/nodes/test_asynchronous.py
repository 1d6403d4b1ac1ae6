"""Where no commit waits for a standby (R10, R11): the lease has to run out first, and what can be lost is bounded."""

import signal
import time

import pytest

from tests.harness.cluster import ASYNCHRONOUS, LEASE_LIMIT_S, TTL_S
from tests.harness.ledger import Ledger, expect_same_everywhere
from tests.harness.processes import send

pytestmark = pytest.mark.cluster(settings=ASYNCHRONOUS)


@pytest.mark.gate("R11")
def test_a_killed_postmaster_restarts_in_place_and_loses_nothing(cluster, speed):
    primary = cluster.primary()
    before, old = primary.view(), primary.postmaster
    with Ledger(cluster) as ledger:
        send(old, signal.SIGKILL)
        ledger.wait_for_writes(10)
        assert cluster.wait_whole() is primary
        audit = ledger.audit(primary)
    after = primary.view()
    assert (after["epoch"], after["timeline"]) == (before["epoch"], before["timeline"])
    assert primary.postmaster != old
    audit.expect_no_loss()
    speed("longest gap", audit.longest_gap_s(), 5)
    expect_same_everywhere(cluster)


def test_a_lost_primary_is_replaced_within_ttl_and_comes_back(cluster, speed):
    old = cluster.primary()
    with Ledger(cluster) as ledger:
        old.lose_host()
        lost_s = time.monotonic()
        back = ledger.wait_for_writes(2 * TTL_S)
        speed("failover", back.acked_s - lost_s, LEASE_LIMIT_S)
        old.start()
        new = cluster.wait_whole()
        audit = ledger.audit(new)
    assert new is not old
    audit.expect_loss_only_after(lost_s - 0.5, 0.5)
    expect_same_everywhere(cluster)


def test_a_node_process_killed_for_good_takes_its_postgresql_along(cluster, speed):
    _lose_node_process(cluster, speed, signal.SIGKILL)


def test_a_stopped_node_process_takes_its_postgresql_along(cluster, speed):
    _lose_node_process(cluster, speed, signal.SIGSTOP)


@pytest.mark.gate("R10")
def test_a_primary_that_went_on_alone_is_rewound(cluster):
    """Its last commits reached nobody: they are lost, as asynchronous mode allows, and no longer on its disk."""
    old = cluster.primary()
    with Ledger(cluster) as ledger:
        alone_s = go_on_alone(old, ledger)
        lived_s = time.monotonic() - alone_s
        ledger.wait_for_writes(2 * TTL_S)
        old.start()
        new = cluster.wait_whole()
        audit = ledger.audit(new)
    audit.expect_loss_only_after(alone_s - 0.5, lived_s + 1)
    assert audit.lost
    assert old.jobs() == [("rewind", "done")]
    expect_same_everywhere(cluster)


def test_r15_a_diverged_member_that_was_killed_as_a_standby_is_rewound(cluster):
    old = cluster.primary()
    others = [node for node in cluster if node is not old]
    with Ledger(cluster) as ledger:
        for (walsender,) in old.order("SELECT pid FROM pg_stat_replication"):
            send(walsender, signal.SIGSTOP)
        ledger.wait_for_writes(5, more=50)
    for node in others:
        node.end(signal.SIGKILL)
    cluster.wait_until(lambda: old.writable() is False, 6 * TTL_S, "it runs as a standby, for lack of a quorum")
    old.lose_host()
    for node in others:
        node.start()
    cluster.wait_until(lambda: another_primary(cluster, old), 6 * TTL_S, "another primary is open")
    old.start()
    cluster.wait_whole()
    assert old.jobs() == [("rewind", "done")]
    expect_same_everywhere(cluster)


@pytest.mark.gate("R12")
def test_r12_where_a_rewind_is_impossible_the_node_clones_and_keeps_the_old_directory(cluster):
    old = cluster.primary()
    with Ledger(cluster) as ledger:
        go_on_alone(old, ledger)
        ledger.wait_for_writes(2 * TTL_S)
        lose_wal(old)
        (old.data_dir / "note.txt").write_text("kept once")
        old.start()
        new = cluster.wait_whole()
        ledger.audit(new).expect_one_at_a_time()
    assert (old.directory / "data.replaced" / "note.txt").read_text() == "kept once"
    assert old.jobs()[0] == ("rewind", "failed")
    assert old.jobs()[-1] == ("clone", "done")
    expect_same_everywhere(cluster)


def _lose_node_process(cluster, speed, number):
    """The guard alone ends the old primary, before the new one opens (R4)."""
    old = cluster.primary()
    with Ledger(cluster) as ledger:
        old.tell(number)
        lost_s = time.monotonic()
        new = cluster.wait_until(lambda: another_primary(cluster, old), 2 * TTL_S, "another primary is open")
        assert not old.postgres_processes()
        ledger.wait_for_writes(5)
        old.lose_host()
        old.start()
        assert cluster.wait_whole() is new
        audit = ledger.audit(new)
    audit.expect_loss_only_after(lost_s, TTL_S)
    assert [node for node, _ in audit.epochs()] == [old.name, new.name]
    speed("longest gap", audit.longest_gap_s(), LEASE_LIMIT_S)
    expect_same_everywhere(cluster)


def go_on_alone(primary, ledger):
    """It acknowledges commits that no standby gets, then everything of it dies; the moment replication ended."""
    for pid, line in primary.postgres_processes().items():
        if "walsender" in line:
            send(pid, signal.SIGSTOP)
    alone_s = time.monotonic()
    ledger.wait_for_writes(5, more=50)
    primary.lose_host()
    return alone_s


def lose_wal(node):
    for segment in (node.data_dir / "pg_wal").glob("0000*"):
        segment.unlink()


def another_primary(cluster, old):
    return next((node for node in cluster if node is not old and node.writable()), None)
