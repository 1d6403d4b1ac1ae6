"""One process of the primary's node dies or hangs; the others decide what that means."""

import signal
import time

import pytest

from tests.harness.cluster import FAILOVER_LIMIT_S, LEASE_LIMIT_S, TTL_S, Cluster
from tests.harness.ledger import Ledger, expect_early_election, expect_same_everywhere
from tests.harness.processes import send


def test_a_killed_node_process_of_a_standby_is_not_noticed(cluster, speed):
    primary, standby = cluster.primary(), cluster.standbys()[0]
    postmaster = standby.postmaster
    with Ledger(cluster) as ledger:
        standby.end(signal.SIGKILL)
        ledger.wait_for_writes(5)
        standby.start()
        assert cluster.wait_whole() is primary
        audit = ledger.audit(primary)
    assert standby.postmaster == postmaster
    audit.expect_uninterrupted()
    speed("longest gap", audit.longest_gap_s(), 1)


@pytest.mark.gate("shutdown")
def test_sigint_stops_everything_of_the_node_and_hands_the_role_over(cluster):
    primary = cluster.primary()
    with Ledger(cluster) as ledger:
        assert primary.end(signal.SIGINT) == 0
        cluster.wait_until(lambda: not primary.everything(), 5, "nothing of the node is left")
        new = cluster[ledger.wait_for_writes(2 * TTL_S).node]
        reason = new.get("history")["history"][-1]["reason"]
        # The short form of a switchover is used only after a clean shutdown, which releases the lease.
        clean = f"Planned switchover from {primary.name} to {new.name} ({primary.name} is shutting down); "
        assert reason.startswith(clean) or "released" in reason, "the lease was released, it did not expire"
        primary.start()
        audit = ledger.audit(cluster.wait_whole())
    audit.expect_no_loss()
    expect_same_everywhere(cluster)


def test_a_node_process_killed_for_good_takes_its_postgresql_along(cluster, speed):
    _lose_node_process(cluster, speed, signal.SIGKILL)


@pytest.mark.gate("R4", "R9")
def test_a_stopped_node_process_takes_its_postgresql_along(cluster, speed):
    _lose_node_process(cluster, speed, signal.SIGSTOP)


def test_a_killed_guard_takes_postgresql_along_and_both_come_back(cluster):
    primary = cluster.primary()
    epoch = primary.view()["epoch"]
    with Ledger(cluster) as ledger:
        send(primary.guard(), signal.SIGKILL)
        ledger.wait_for_writes(2 * TTL_S, more=200)
        new = cluster.wait_whole()
        audit = ledger.audit(new)
    audit.expect_no_loss()
    assert (new is primary) is (new.view()["epoch"] == epoch)
    expect_same_everywhere(cluster)


def test_r4_a_stopped_guard_is_replaced_and_takes_postgresql_along(cluster):
    """It would keep no deadline, should the node process stop too."""
    primary = cluster.primary()
    guard = primary.guard()
    with Ledger(cluster) as ledger:
        send(guard, signal.SIGSTOP)
        cluster.wait_until(lambda: primary.logged("guard.killed", pid=guard), 15, "the stopped guard is killed")
        new = cluster.wait_whole()
        ledger.wait_for_writes(2 * TTL_S)
        ledger.audit(new).expect_no_loss()
    assert primary.guard() != guard
    expect_same_everywhere(cluster)


def test_a_node_all_of_which_is_stopped_is_there_again_when_its_process_is_started(cluster):
    """As after `systemctl kill -s STOP`: the service manager replaces the node process alone, in time."""
    old = cluster.primary()
    with Ledger(cluster) as ledger:
        for pid in old.everything():
            send(pid, signal.SIGSTOP)
        new = cluster.wait_until(lambda: another_primary(cluster, old), 2 * TTL_S, "another primary is open")
        old.end(signal.SIGKILL)
        old.start()
        assert cluster.wait_whole() is new
        ledger.wait_for_writes(5)
        ledger.audit(new).expect_no_loss()
    expect_same_everywhere(cluster)


def test_postgresql_without_node_and_guard_does_not_outlive_its_lease(cluster):
    """Both are killed at once: only the kernel is left to end it."""
    old = cluster.primary()
    with Ledger(cluster) as ledger:
        guard = old.guard()
        old.tell(signal.SIGSTOP)
        send(guard, signal.SIGKILL)
        old.tell(signal.SIGKILL)
        new = cluster.wait_until(lambda: another_primary(cluster, old), 2 * TTL_S, "another primary is open")
        assert not old.postgres_processes()
        old.lose_host()
        old.start()
        assert cluster.wait_whole() is new
        audit = ledger.audit(new)
    audit.expect_no_loss()
    expect_same_everywhere(cluster)


def _lose_node_process(cluster, speed, number):
    """Another opens while PostgreSQL runs on here, and can acknowledge nothing (R9); the guard ends it (R4)."""
    old = cluster.primary()
    with Ledger(cluster) as ledger:
        old.tell(number)
        lost_s = time.monotonic()
        new = cluster.wait_until(lambda: another_primary(cluster, old), 2 * TTL_S, "another primary is open")
        speed("failover", time.monotonic() - lost_s, FAILOVER_LIMIT_S)
        old.wait_postgres_gone(TTL_S)
        expect_early_election(new, old)
        ledger.wait_for_writes(5)
        old.lose_host()
        old.start()
        assert cluster.wait_whole() is new
        audit = ledger.audit(new)
    audit.expect_no_loss()
    assert [node for node, _ in audit.epochs()] == [old.name, new.name]
    speed("longest gap", audit.longest_gap_s(), LEASE_LIMIT_S)
    expect_same_everywhere(cluster)


def another_primary(cluster, old):
    return next((node for node in cluster if node is not old and node.writable()), None)


def test_r4_a_node_process_that_restarts_late_in_its_lease_keeps_its_primary():
    """It returns after 60 % of ttl, when a process that had failed to renew would stop PostgreSQL."""
    with Cluster(settings={"ttl": "20s"}) as cluster:
        primary = cluster.up().primary()
        cluster.lead(cluster.standbys()[0])
        postmaster = primary.postmaster
        with Ledger(cluster) as ledger:
            primary.end(signal.SIGTERM)
            time.sleep(12)
            primary.start()
            assert (cluster.wait_whole(), primary.postmaster) == (primary, postmaster)
            ledger.audit(primary).expect_uninterrupted()
