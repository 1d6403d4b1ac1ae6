"""R9a on real nodes: reads wait for a late renewal only where another member could be elected meanwhile."""

import signal
import subprocess
import time
from contextlib import contextmanager

import psycopg
import pytest

from tests.harness.cluster import FAILURE_TIMEOUT_S, Cluster
from tests.harness.operating import do
from tests.harness.reader import Reader
from tests.harness.router import Router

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


@pytest.mark.gate("R9a")
def test_reads_wait_without_renewals():
    with Cluster(3, settings=LONG).up() as cluster:
        assert "commit_wait.stale_reads" not in str(cluster.primary().view())
        with without_renewals(cluster) as client, pytest.raises(psycopg.errors.QueryCanceled):
            client.execute("SELECT 1")


def test_reads_do_not_wait_in_a_pause_or_with_fencing_by_lease():
    with Cluster(3, settings=LONG).up() as cluster:
        primary = cluster.primary()
        do(primary, "pause")
        disarmed = lambda: primary.guard_log()[-1].get("at_s", 0) is None  # noqa: E731
        cluster.wait_until(disarmed, 20, "the guard has no deadline")
        expect_answer(cluster)
        do(cluster.wait_until(lambda: primary.view()["quorum"] and primary, 20, "there is a quorum"), "resume")

        do(cluster.wait_whole(), "config", "set", "failover.fencing=lease")
        time.sleep(FAILURE_TIMEOUT_S)
        expect_answer(cluster)


def test_a_single_node_never_waits():
    with Cluster(1, settings=LONG).up() as cluster:
        expect_answer(cluster)


def test_failsafe_confirmations_arrive_before_the_read_lease_ends(speed):
    roles = dict.fromkeys(("n3", "n4"), "witness") | {"n2": "learner"}
    with Cluster(4, settings={**LONG, "failsafe_mode": True}, roles=roles).up() as cluster:
        primary = cluster.primary()
        with Reader(cluster.dsn([primary])) as reader:
            for name in ("n3", "n4"):
                cluster[name].lose_host()
            cluster.wait_until(lambda: primary.logged("lease.vouched"), 20, "the standby confirms the primary")
            time.sleep(2 * FAILURE_TIMEOUT_S)
        assert reader.answers
        speed("longest wait", reader.longest_s, 0.5)


def test_the_write_ports_of_a_stopped_router_serve_no_former_primary():
    with Cluster(3).up() as cluster, Router(cluster) as router:
        old = cluster.primary()
        with router.connect() as client:
            assert client.execute("SELECT pg_is_in_recovery()").fetchone() == (False,)
        router.process.send_signal(signal.SIGSTOP)
        try:
            old.lose_host()
            assert cluster.primary() is not old
            old.start()
            cluster.wait_whole()
            for port in ("writes", "sessions"):
                psql = ["timeout", "3", "psql", "-XAtc", "SELECT 'answered'", router.dsn(port)]
                assert subprocess.run(psql, capture_output=True, text=True, check=False).stdout == ""
            assert "cannot set transaction read-write mode during recovery" in old.evidence()
        finally:
            router.process.send_signal(signal.SIGCONT)
