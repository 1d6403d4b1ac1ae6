"""R22: logical slots and backups continue across an upgrade."""

import pickle
import subprocess

import pytest

from appliance.cluster.config import Policy
from appliance.config.model import NodeConfig
from appliance.features.backup.host import site_of
from appliance.features.backup.repository import Repository
from tests.harness import backups
from tests.harness.consumers import AS_POSTGRES, LOGICAL, Feeder, Subscriber, publish, wait_ready
from tests.harness.findings import await_finding
from tests.harness.installation import THIS
from tests.harness.upgrades import UpgradeCluster

pytestmark = pytest.mark.timeout(400)


def test_a_subscriber_continues_across_the_upgrade_and_a_failover():
    with UpgradeCluster(17, 18, settings=LOGICAL) as cluster:
        publish(cluster.up().primary())
        subscriber = Subscriber(cluster).subscribe()
        with Feeder(cluster):
            primary = wait_ready(cluster, "subscriber")
            without_its_plugin = "postgresql.parameters.output_plugin_libraries=test_decoding"
            assert "output_plugin_libraries" in cluster.upgrade("--set", without_its_plugin, code=4)
            cluster.upgrade()
            subscriber.wait_for_rows()
            cluster.run("--finish")
            cluster.wait_clean(18)
            wait_ready(cluster, "subscriber")
            primary.lose_host()
            subscriber.wait_for_rows()
        subscriber.expect_equal()


def test_a_subscription_continues_after_the_upgrade_and_is_disabled_by_a_rollback():
    with UpgradeCluster(17, 18) as cluster:
        primary, source = cluster.up().primary(), Subscriber(cluster, "source")
        source.sql("ALTER SYSTEM SET wal_level = logical")
        source.restart()
        source.sql("CREATE TABLE news AS SELECT 1 n; CREATE PUBLICATION news FOR TABLE news")
        primary.order("CREATE TABLE news (n int)")
        primary.order(f"CREATE SUBSCRIPTION news CONNECTION 'host={source.directory}' PUBLICATION news")
        cluster.wait_until(
            lambda: primary.order("SELECT 1 FROM pg_subscription_rel WHERE srsubstate = 'r'"), 60, "ready"
        )
        cluster.upgrade()
        source.sql("INSERT INTO news VALUES (2)")
        cluster.wait_until(lambda: primary.order("TABLE news") == [(1,), (2,)], 60, "the subscription continues")
        assert "resynchronize" in cluster.run("--rollback", "--allow-data-loss", "--dry-run")
        cluster.run("--rollback", "--allow-data-loss")
        assert cluster.primary().order("SELECT subenabled FROM pg_subscription") == [(False,)]
        assert "news" in await_finding(cluster, cluster.primary(), "subscription.restored")["message"]


def test_backups_use_a_new_stanza_and_a_rollback_returns_to_the_old_one():
    """Debian's pgBackRest supports PostgreSQL up to 15."""
    with UpgradeCluster(14, 15) as cluster:
        repository = backups.with_backups(cluster)
        primary = backups.up(cluster)
        first = backups.backups(primary)
        cluster.upgrade()
        cluster.wait_until(lambda: backups.backups(primary)["windows"], backups.LIMIT_S, "there is a new backup")
        second = backups.backups(primary)["stanza"]
        assert second != first["stanza"]
        assert "upgrade.unfinished" in backups.run(primary, "restore", "--latest", "--yes", code=4)

        cluster.run("--rollback", "--allow-data-loss")
        cluster.wait_clean(14)
        primary = backups.settled(cluster)
        backups.run(primary, "backup", "check")
        again = backups.backups(primary)
        assert (again["stanza"], again["backups"], again["gaps"]) == (first["stanza"], first["backups"], [])

        cluster.upgrade("--keep-back", "none")
        cluster.wait_clean(15)
        backups.run(backups.settled(cluster), "backup", "drill")
        stanzas = {first["stanza"], second, backups.backups(primary)["stanza"]}
        assert {path.name for path in (repository / "backup").iterdir()} == stanzas

        site = site_of(NodeConfig.load(primary.config_file), cluster.new, Policy())
        # Newer versions of pgBackRest refuse to run as root.
        command = [THIS.python, "-c", "import pickle, sys; pickle.load(sys.stdin.buffer).remove()"]
        given = pickle.dumps(Repository(site, second))
        subprocess.run(command, input=given, env=THIS.environment, check=True, timeout=60, **AS_POSTGRES)
        assert {path.name for path in repository.glob("*/*")} == stanzas - {second}
