"""R9a on real nodes: reads wait for a late renewal only where another member could be elected meanwhile."""

import signal
import time
from contextlib import contextmanager

import psycopg
import pytest

from tests.harness.cluster import FAILURE_TIMEOUT_S, Cluster
from tests.harness.operating import do

LONG = {"ttl": "30s"}


@contextmanager
def without_renewals(cluster):
    """Freeze every node process for longer than a read lease, and yield a client of the primary."""
    with psycopg.connect(cluster.dsn([cluster.primary()]), autocommit=True) as client:
        client.execute("SET statement_timeout = '1s'")
        for node in cluster:
            node.tell(signal.SIGSTOP)
        try:
            time.sleep(FAILURE_TIMEOUT_S + 0.2)
            yield client
        finally:
            for node in cluster:
                node.tell(signal.SIGCONT)


def expect_answer(cluster):
    with without_renewals(cluster) as client:
        assert client.execute("SELECT 1").fetchone() == (1,)


def test_reads_wait_with_synchronous_standbys_except_in_a_pause_and_with_fencing_by_lease():
    with Cluster(3, settings=LONG).up() as cluster:
        assert "commit_wait.stale_reads" not in str(cluster.primary().view())
        with without_renewals(cluster) as client, pytest.raises(psycopg.errors.QueryCanceled):
            client.execute("SELECT 1")
        primary = cluster.wait_whole()

        do(primary, "pause")
        disarmed = lambda: primary.guard_log()[-1].get("at_s", 0) is None  # noqa: E731
        cluster.wait_until(disarmed, 20, "the guard has no deadline")
        expect_answer(cluster)
        do(primary, "resume")

        do(cluster.wait_whole(), "config", "set", "failover.fencing=lease")
        time.sleep(FAILURE_TIMEOUT_S)
        expect_answer(cluster)


def test_a_single_node_never_waits():
    with Cluster(1, settings=LONG).up() as cluster:
        expect_answer(cluster)
