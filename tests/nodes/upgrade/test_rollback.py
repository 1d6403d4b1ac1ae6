"""R22: the way back loses nothing until the new version is open, and no linked old directory ever starts."""

import shutil
import signal
import subprocess

import psycopg
import pytest

from tests.harness.consumers import AS_POSTGRES
from tests.harness.ledger import Ledger, expect_same_everywhere
from tests.harness.upgrades import LIMIT_S, UpgradeCluster, major_of, poolers, with_poolers

pytestmark = pytest.mark.timeout(400)
OLD, NEW = 15, 17
NEW_ONLY = ("--set", "postgresql.parameters.transaction_timeout=1h")


def expect_dead(cluster, directory):
    argv = [cluster.binaries.tool("postgres"), "-D", directory, "-h", ""]
    done = subprocess.run(argv, cwd="/", capture_output=True, text=True, timeout=30, check=False, **AS_POSTGRES)
    assert "could not find the database system" in done.stderr


def test_only_a_rollback_after_the_opening_needs_a_loss():
    with UpgradeCluster(OLD, NEW, holds=True) as cluster:
        with Ledger(cluster.up()) as ledger:
            with cluster.held("carry", *NEW_ONLY) as operation:
                cluster.run("--rollback")
            assert cluster.ended(operation)["phase"] == "cancelled"
            if cluster.wait_clean(OLD).name != "n1":
                assert cluster["n1"].command("switchover", "--to", "n1", "--yes").returncode == 0
                cluster.wait_whole()
            with cluster.held("switched", *NEW_ONLY):
                cluster.wait_until(lambda: major_of(cluster["n1"]) == NEW, 30, "the new version runs")
                with pytest.raises(psycopg.OperationalError, match="reject"):
                    cluster["n1"].sql("SELECT 1")
                for name in ("n1", "n2"):
                    expect_dead(cluster, cluster[name].directory / "data.upgrade/old")
                cluster.run("--rollback")
            primary = cluster.wait_clean(OLD)
            ledger.wait_for_writes(30)
            assert not ledger.audit(primary).lost
        assert primary.name == "n3"
        assert not any(entry["lost"] for entry in primary.get("history")["history"])
        rows = primary.sql("SELECT count(*) FROM ledger")

        cluster.upgrade(*NEW_ONLY)
        assert primary.sql("SHOW transaction_timeout") == [("1h",)]
        primary.sql("INSERT INTO ledger VALUES (1, 'on the new version', 1)")
        assert "--allow-data-loss" in cluster.run("--rollback", code=4)
        assert "kept on PostgreSQL" in primary.command("reinit", "n2", "--yes").stderr
        replaced = cluster["n1"]  # as a host with a new disk, it knows nothing of the upgrade
        replaced.end(signal.SIGINT)
        for name in ("data", "data.upgrade"):
            shutil.rmtree(replaced.directory / name)
        replaced.start()
        cluster.wait_until((replaced.directory / "data.upgrade").exists, LIMIT_S, "its clone streams")
        cluster.run("--rollback", "--allow-data-loss")
        assert cluster.wait_clean(OLD).sql("SELECT count(*) FROM ledger") == rows
        expect_same_everywhere(cluster)
        assert (primary.directory / "data.replaced/PG_VERSION").read_text() == f"{NEW}\n"
        assert primary.get("history")["history"][-2]["lost"]["bytes"] > 0
        assert "upgrade.none" in cluster.run("--rollback", code=4)


def test_max_stop_ends_the_upgrade_and_pgbouncer_only_delays_its_clients():
    with UpgradeCluster(OLD, NEW, holds=True) as cluster:
        with_poolers(cluster)
        cluster.start()
        cluster.bootstrap()
        with poolers(cluster) as bouncers, Ledger(cluster, dsns=list(bouncers)) as ledger:
            cluster.wait_whole()
            with cluster.held("linked", "--max-stop", "30s") as operation:
                assert [problem["code"] for problem in cluster["n2"].view()["problems"]] == ["upgrade.running"]
                assert "--max-stop (30 s) was reached" in cluster.ended(operation)["message"]
                ledger.wait_for_writes(LIMIT_S)
            audit = ledger.audit(cluster.wait_clean(OLD))
            assert (audit.errors, audit.lost) == ((), ())


def test_a_new_version_that_starts_nowhere_is_rolled_back_without_a_loss():
    with UpgradeCluster(OLD, NEW, holds=True) as cluster, Ledger(cluster.up()) as ledger:
        with cluster.held("carry") as operation:
            for name in ("n1", "n2"):
                (cluster[name].directory / "data.upgrade/new/pg_notify").rmdir()
        result = cluster.ended(operation)
        assert (result["phase"], "no primary has started" in result["message"]) == ("failed", True)
        ledger.wait_for_writes(LIMIT_S)
        assert not ledger.audit(cluster.wait_clean(OLD)).lost


def test_a_rollback_is_refused_if_the_old_version_would_not_start():
    with UpgradeCluster(OLD, NEW) as cluster:
        primary, library = cluster.up().primary(), cluster.directory / "auto_explain.so"
        ((directory,),) = primary.order("SELECT setting FROM pg_config WHERE name = 'PKGLIBDIR'")
        library.symlink_to(f"{directory}/auto_explain.so")
        key = "postgresql.parameters.shared_preload_libraries"
        assert primary.command("config", "set", f"{key}={library}", "--yes").returncode == 0
        cluster.upgrade("--set", f"{key}=null")
        assert "unlogged tables are emptied" in cluster.run("--rollback", "--allow-data-loss", "--dry-run")
        library.unlink()
        assert f"PostgreSQL {OLD} would not start" in cluster.run("--rollback", "--allow-data-loss", code=4)
        assert primary.writable()
