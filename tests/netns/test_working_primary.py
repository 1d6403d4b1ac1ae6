"""Status and routers believe the primary about its commits, whatever the standbys and the voters say."""

import signal
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.harness.cluster import TTL_S, Cluster
from tests.harness.findings import await_finding, await_summary, findings, frozen, process
from tests.harness.network import Network
from tests.harness.operating import do
from tests.harness.router import Router
from tests.harness.sites import stays

pytestmark = pytest.mark.timeout(300)


def test_a_router_keeps_a_failsafe_primary_that_the_voters_have_given_up():
    network = Network(4, "pgw")
    roles = {"n2": "learner", "n3": "witness", "n4": "witness"}
    with Cluster(4, network=network, roles=roles, settings={"failsafe_mode": True}) as cluster:
        primary = cluster.up().primary()
        await_summary(cluster, primary, "commits are synchronous")
        with Router(cluster, "--pause-timeout", "100s", network=network) as router, router.clients() as writers:
            for name in ("n1", "n2"):
                network.part(name, ["n3", "n4"])
            await_summary(cluster, cluster["n3"], "election in progress")
            stays(primary.writable, 2)
            writers.await_progress(20)
            assert "n1 still accepts writes in failsafe mode" in findings(primary, "quorum.none")[0]["message"]
            assert "may still accept writes" in findings(cluster["n3"], "cluster.no_primary")[0]["message"]
        writers.expect_no_error()
        writers.expect_no_loss(primary)


def test_a_paused_primary_reports_whether_its_commits_are_confirmed():
    with ThreadPoolExecutor() as pool, Cluster(roles={"n3": "witness"}) as cluster:
        primary = cluster.up().primary()
        standby = cluster["n2"]
        await_summary(cluster, primary, "commits are synchronous")
        do(primary, "pause")
        with Router(cluster) as router, router.clients() as writers:
            standby.end(signal.SIGKILL)
            cluster["n3"].lose_host()
            assert "still accepts writes" in await_finding(cluster, primary, "quorum.none")["message"]
            stays(lambda: not findings(primary, "sync.blocked"), TTL_S)
            writers.await_progress(20)
        writers.expect_no_error()
        with frozen(standby.walreceiver()):
            commit = pool.submit(primary.order, "CREATE TABLE waits ()")
            await_finding(cluster, primary, "sync.blocked")
            assert not commit.done()
        commit.result(30)
        cluster.wait_until(lambda: not findings(primary, "sync.blocked"), 20, "commits pass")


def test_commits_are_blocked_although_the_standby_claims_to_stream():
    settings = {"synchronous_mode_strict": True}
    with ThreadPoolExecutor() as pool, Cluster(settings=settings, roles={"n3": "witness"}) as cluster:
        primary = cluster.up().primary()
        standby = cluster["n2"]
        await_summary(cluster, primary, "commits are synchronous")
        with frozen(standby.walreceiver()):
            commit = pool.submit(primary.order, "CREATE TABLE flushed ()")
            await_finding(cluster, standby, "sync.blocked")
            assert standby.view()["summary"].endswith("commits are blocked")
        commit.result(30)
        await_summary(cluster, standby, "commits are synchronous")
        with frozen(process(standby, "startup")):
            commit = pool.submit(primary.order, "SET synchronous_commit = remote_apply; CREATE TABLE replayed ()")
            await_finding(cluster, standby, "sync.blocked")
        commit.result(30)
