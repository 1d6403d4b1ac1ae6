"""R22: whatever dies in any phase, one version is writable in the end, and it has every commit."""

import signal

import pytest

from tests.harness.ledger import Ledger, expect_same_everywhere
from tests.harness.processes import send
from tests.harness.upgrades import HOLDS, LIMIT_S, UpgradeCluster, major_of

pytestmark = pytest.mark.timeout(400)
OLD, NEW = 15, 17


def node_process(cluster, working):
    working.end(signal.SIGKILL)
    working.start()


def job(cluster, working):
    """In the phases without a job, the work is PostgreSQL's."""
    jobs = [pid for pid, line in working.everything().items() if "appliance.features.upgrade.task" in line]
    primary = cluster["n1"]
    send(jobs[0] if jobs else cluster.wait_until(lambda: primary.postmaster, 30, "PostgreSQL runs"), signal.SIGKILL)


def primary_host(cluster, working):
    cluster["n1"].lose_host()


def raft_leader(cluster, working):
    cluster.wait_until(cluster.raft_leader, 30, "there is a Raft leader").lose_host()


@pytest.mark.sampled(7)
@pytest.mark.parametrize("kill", [node_process, job, primary_host, raft_leader])
@pytest.mark.parametrize("point", HOLDS)
def test_a_kill_loses_nothing(point, kill):
    with UpgradeCluster(OLD, NEW, holds=True) as cluster, Ledger(cluster.up()) as ledger:
        cluster.mark_logs()
        with cluster.held(point) as operation:
            kill(cluster, cluster[HOLDS[point][0]])
        result = cluster.ended(operation)
        ledger.wait_for_writes(LIMIT_S)  # without the lost host
        for node in cluster:
            if not node.running:
                node.start()
        assert result["phase"] == "done" or point not in {"switched", "open"}, result
        if result["phase"] == "done":
            cluster.wait_until(lambda: cluster.run("--finish", "--dry-run"), LIMIT_S, "all members report")
            cluster.run("--finish")
        audit = ledger.audit(cluster.wait_clean(NEW if result["phase"] == "done" else OLD))
        assert not audit.lost
        expect_same_everywhere(cluster)
        assert "clone" not in {kind for node in cluster for kind, _ in node.jobs()}


def test_a_quorum_recovery_returns_a_half_converted_primary_to_the_old_version():
    with UpgradeCluster(OLD, NEW, holds=True) as cluster:
        left = cluster.up().primary()
        left.sql("CREATE TABLE kept AS SELECT generate_series(1, 1000)")
        with cluster.held("linked"):
            for node in cluster:
                node.lose_host()
        done = left.command("raft", "recover", "--allow-data-loss", "--dead", "n2", "--dead", "n3", "--yes")
        assert done.returncode == 0, done.stderr
        left.start()
        accept = ("failover", "--to", left.name, "--allow-data-loss", "--cluster", "tested", "--yes")
        cluster.wait_until(lambda: left.writable() or left.command(*accept).returncode == 0, 60, "it is promoted")
        assert cluster.wait_until(lambda: left.sql("SELECT count(*) FROM kept"), 30, "it serves") == [(1000,)]
        view = cluster.wait_until(left.view, 30, "its API answers, which can start after PostgreSQL")
        assert (major_of(left), view["upgrade"]) == (OLD, None)
