"""An adoption ends with every protection, and gives asynchronous servers no failover unasked."""

import shutil

import pytest

from appliance.postgres.config.modules import VARIABLE
from tests.harness import commit_wait
from tests.harness.old_clusters import PlainCluster, expect
from tests.harness.protections import expect_protected, keep_defaults

pytestmark = pytest.mark.timeout(400)


def test_an_adopted_cluster_is_protected():
    with keep_defaults(PlainCluster()) as cluster:
        (directory := cluster.directory / "modules").mkdir()
        cluster["n3"].environment[VARIABLE] = str(directory)
        cluster.build("ANY 1 (n1, n2, n3)").plan().watch()
        refused = expect(cluster["n1"].command("adopt", "release", "--yes"), 4)
        assert "`appliance commit-wait build --download-headers` on n3" in refused.stderr
        shutil.copytree(commit_wait.environment()[VARIABLE], directory, dirs_exist_ok=True)
        cluster.wait_until(lambda: cluster["n1"].command("adopt", "--dry-run").returncode == 0, 30, "it may begin")
        cluster.release()
        cluster.adopt()
        expect(cluster["n1"].command("adopt", "finish", "--yes"))
        expect_protected(cluster)


def test_asynchronous_servers_get_a_failover_only_by_choice():
    with PlainCluster() as cluster:
        first = cluster.build().plan().watch()["n1"]
        assert "adopt.failover" in expect(first.command("adopt", "release", "--yes"), 4).stderr
        cluster.release("--accept", "adopt.failover")
