"""A node process that is back before its lease is over: clients notice nothing, and PostgreSQL runs on.

The leases are long, as a loaded machine may need seconds to start Python.
"""

import fcntl
import os
import signal
import time
from contextlib import ExitStack

import psycopg
import pytest

from tests.harness.cluster import ASYNCHRONOUS, FAILURE_TIMEOUT_S, Cluster
from tests.harness.ledger import Ledger

LONG_S = 20.0
LONG = {"ttl": f"{LONG_S:g}s"}

pytestmark = pytest.mark.cluster(settings=ASYNCHRONOUS | LONG)
"""In asynchronous mode no election starts before the lease expires."""


def test_a_killed_node_process_of_the_primary_is_not_noticed(cluster, speed):
    primary = cluster.primary()
    before = _lives(primary)
    with Ledger(cluster) as ledger:
        primary.end(signal.SIGKILL)
        time.sleep(1.5)
        primary.start()
        assert cluster.wait_whole() is primary
        time.sleep(1)
        audit = ledger.audit(primary)
    assert _lives(primary) == before
    audit.expect_uninterrupted()
    speed("longest gap", audit.longest_gap_s(), 1)


def test_r9_one_that_says_that_it_is_restarted_has_the_whole_lease_to_come_back(speed):
    """Others wait longer than for one that is silent, though every commit is on a standby. It may lead Raft, too."""
    with Cluster(3, settings=LONG) as cluster:
        primary = cluster.up().primary()
        if primary.view()["raft"]["leader"] != primary.name:
            moved = primary.command("raft", "transfer-leader", "--to", primary.name, "--yes")
            assert moved.returncode == 0, moved.stderr
        before = _lives(primary)
        with Ledger(cluster) as ledger:
            assert primary.end(signal.SIGTERM) == 0
            time.sleep(2 * FAILURE_TIMEOUT_S)
            primary.start()
            assert cluster.wait_whole() is primary
            audit = ledger.audit(primary)
        assert _lives(primary) == before
        audit.expect_uninterrupted()
        speed("longest gap", audit.longest_gap_s(), 1)


def test_a_log_that_nobody_reads_costs_no_lease(cluster):
    """A journal that is stuck: the pipe is full before the first line. To end takes longer with it."""
    primary = cluster.primary()
    before = _lives(primary)
    unread, log = os.pipe()
    os.write(log, b"x" * (fcntl.fcntl(log, fcntl.F_GETPIPE_SZ) - 1) + b"\n")
    assert primary.end(signal.SIGTERM) == 0
    primary.start(stdout=log)
    os.close(log)
    assert cluster.wait_whole() is primary
    time.sleep(3)
    cluster.wait_until(lambda: primary.view()["lease"]["left_s"] > LONG_S - 2, 10, "the lease is renewed")
    # the end waits for it no longer than it must
    assert primary.end(signal.SIGTERM) == 0
    with os.fdopen(unread, "rb") as file:
        assert file.read().count(b"\n") == 1
    primary.start()
    assert cluster.wait_whole() is primary
    assert _lives(primary) == before


def test_a_primary_whose_connections_are_all_taken_is_busy_and_not_dead(cluster):
    """Those for superusers too, and by sessions that stay. A node process that is started meanwhile adopts it."""
    primary = cluster.primary()
    before = _lives(primary)
    with ExitStack() as taken:
        with pytest.raises(psycopg.OperationalError, match="too many clients"):
            _take_all(primary, taken)
        assert primary.end(signal.SIGTERM) == 0
        primary.start()
        cluster.wait_until(lambda: _answers_as_primary(primary), LONG_S, "the new node process is let in")
        until_s = time.monotonic() + 5
        while time.monotonic() < until_s:
            assert primary.health("/primary") == 200
            assert "postmaster.stalled" not in {p["code"] for p in primary.view()["problems"]}
            time.sleep(0.2)
        with pytest.raises(psycopg.OperationalError, match="too many clients"):
            _as_superuser(primary)
    assert cluster.wait_whole() is primary
    assert _lives(primary) == before


def _lives(node):
    """What a restart of PostgreSQL or an election would change."""
    return node.postmaster, node.view()["epoch"]


def _take_all(node, taken):
    while True:
        taken.enter_context(_as_superuser(node))


def _as_superuser(node):
    return psycopg.connect(
        host=str(node.directory / "run"), port=node.place.postgres_port, user="postgres", dbname="postgres"
    )


def _answers_as_primary(node):
    try:
        return node.health("/primary") == 200
    except OSError:
        return False
