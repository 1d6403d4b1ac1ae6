"""The commit wait module comes and goes, and the cluster keeps running with a true status."""

import os
import shutil
import signal
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest

from appliance.postgres.config.modules import VARIABLE
from tests.harness import backups, commit_wait
from tests.harness.cluster import Cluster
from tests.harness.findings import await_finding
from tests.harness.operating import do, shown
from tests.harness.upgrades import UpgradeCluster

pytestmark = pytest.mark.timeout(400)


def modules_of(node):
    directory = shutil.copytree(commit_wait.environment()[VARIABLE], node.directory / "modules")
    node.environment[VARIABLE] = str(directory)
    return directory


def await_state(cluster, node, *, in_force):
    loaded = "SELECT count(*) FROM pg_settings WHERE name = 'appliance.interruptible_commit'"
    cluster.wait_until(lambda: node.metrics().get("appliance_commit_wait") == in_force, 30, "the metric is true", 0.3)
    assert node.order(loaded) == [(in_force,)]


def test_it_is_turned_on_required_and_deleted():
    libraries = {"parameters": {"shared_preload_libraries": "pg_stat_statements"}}
    with Cluster(settings={"commit_wait": "off", "postgresql": libraries}) as cluster:
        directories = {node: modules_of(node) for node in cluster}
        primary = cluster.up().primary()
        assert "config set commit_wait=auto" in primary.command("doctor").stdout
        assert ", unless cancelled" in primary.command("status").stdout
        do(primary, "config", "set", "commit_wait=required")
        do(primary, "restart", "--pending", "--rolling")
        primary, standby = cluster.wait_whole(), cluster.standbys()[0]
        for node in cluster:
            await_state(cluster, node, in_force=True)
            assert not shown(node)["pending_restart"]
        assert ", even if cancelled" in primary.command("status").stdout
        shutil.rmtree(directories[standby])
        assert "after the next restart" in await_finding(cluster, primary, "commit_wait.in_force")["message"]
        do(primary, "restart", standby.name)
        await_state(cluster, standby, in_force=False)
        assert "not installed" in await_finding(cluster, primary, "commit_wait.required")["message"]
        assert primary.command("switchover", "--to", standby.name, "--yes").returncode == 4
        for record in modules_of(standby).glob("*.tested"):  # as after a minor update
            record.unlink()
        cluster.wait_until(lambda: shown(standby)["pending_restart"], 30, "a restart is pending", 0.3)
        do(primary, "restart", "--pending", "--rolling")
        await_state(cluster, standby, in_force=True)
        cluster.wait_whole()


def test_a_backup_is_restored_on_a_host_without_the_module():
    with Cluster(1) as cluster:
        directory = modules_of(node := cluster["n1"])
        backups.with_backups(cluster)
        backups.up(cluster).order("CREATE TABLE kept AS SELECT 1")
        await_state(cluster, node, in_force=True)
        shutil.rmtree(directory)
        backups.run(node, "restore", "--latest", "--yes")
        await_state(cluster, cluster.primary(), in_force=False)
        assert node.order("TABLE kept") == [(1,)]


def test_a_major_upgrade_names_a_missing_module_before_writes_stop():
    with UpgradeCluster(17, 18, 1) as cluster:
        (modules_of(cluster["n1"]) / "appliance_commit_wait-18.so").unlink()
        primary = cluster.up().primary()
        assert "module is not installed for PostgreSQL 18" in cluster.upgrade("--keep-back", "none", code=4)
        do(primary, "config", "set", "commit_wait=off")
        cluster.upgrade("--dry-run", "--keep-back", "none")


def test_strict_mode_names_the_way_out_and_the_node_can_stop():
    settings = {"synchronous_mode_strict": True}
    with ThreadPoolExecutor() as pool, Cluster(settings=settings, roles={"n3": "witness"}) as cluster:
        primary = cluster.up().primary()
        cluster.lead(primary)
        cluster["n2"].lose_host()
        waiting = "SELECT pid FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND query LIKE 'CREATE%'"

        def cancelled(table):
            assert "does not release" in await_finding(cluster, primary, "sync.blocked")["hint"]
            commit = pool.submit(primary.order, f"CREATE TABLE {table} ()")
            os.kill(cluster.wait_until(lambda: primary.order(waiting), 20, "the commit waits")[0][0], signal.SIGINT)
            return commit

        commit = cancelled("released")
        do(primary, "config", "set", "synchronous_mode_strict=false")
        commit.result(30)
        do(primary, "config", "set", "synchronous_mode_strict=true")
        commit = cancelled("stopped")
        primary.tell(signal.SIGINT)
        primary.wait(120)
        assert isinstance(commit.exception(10), psycopg.OperationalError)
        assert primary.postgres_processes() == {}
