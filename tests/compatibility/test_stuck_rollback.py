"""In 0.2.0, a rollback to an invalid configuration made each Raft leader exit. Installing this version ends that."""

import signal

import pytest

from tests.compatibility.releases import RELEASES, NoHistoryError, install
from tests.harness import backups
from tests.harness.node import UNDER_TEST
from tests.harness.upgrades import LIMIT_S, UpgradeCluster, major_of

pytestmark = [pytest.mark.slow, pytest.mark.timeout(500)]
ROLLBACK = ("--rollback", "--allow-data-loss")


def configure(cluster, *settings):
    backups.run(cluster.primary(), "config", "set", *settings, "--yes")


def test_a_cluster_that_is_stuck_in_a_rollback_recovers():
    try:
        old = install(next(release for release in RELEASES if release.version == "0.2.0"))
    except NoHistoryError as error:
        pytest.skip(str(error))
    with UpgradeCluster(14, 15) as cluster:
        backups.with_backups(cluster)
        for node in cluster:
            node.installation = old
        backups.up(cluster).sql("CREATE TABLE written AS SELECT 14 AS major")
        configure(cluster, "backup.enabled=false", "postgresql.parameters.archive_timeout=60s")
        cluster.upgrade()
        configure(cluster, "backup.enabled=true", "postgresql.parameters.archive_timeout=null")
        cluster.primary().sql("INSERT INTO written VALUES (15)")
        cluster.lead(cluster["n2"])  # if the kept member exits first, the next Raft leader cancels the rollback
        cluster["n3"].command("upgrade", "postgres", *ROLLBACK, "--yes", "--no-wait")
        cluster.wait_until(lambda: sum(not node.running for node in cluster) >= 2, LIMIT_S, "two Raft leaders exit")

        for node in cluster:
            if node.running:
                node.end(signal.SIGTERM)
        for node in cluster:
            node.installation = UNDER_TEST
            node.start()
        cluster.wait_until(lambda: cluster.primary().health("/primary") == 200, LIMIT_S, "a primary serves")
        cluster.primary().sql("INSERT INTO written VALUES (15)")
        assert cluster.primary().sql("SELECT * FROM written") == [(14,), (15,), (15,)]
        assert "archive_timeout" in cluster.run(*ROLLBACK, code=4)
        assert major_of(cluster.primary()) == 15

        configure(cluster, "backup.enabled=false")
        cluster.run(*ROLLBACK)
        assert cluster.wait_clean(14).sql("SELECT * FROM written") == [(14,)]
