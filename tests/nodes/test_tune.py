"""`appliance config tune` and the advice of `doctor`, on real nodes."""

import json
import signal

from tests.harness.cluster import START_LIMIT_S, Cluster


def sized(cluster, memory_mb):
    for node in cluster:
        node.config["postgresql"]["memory_mb"] = memory_mb


def test_tuning_keeps_the_operators_values_and_follows_a_grown_host():
    with Cluster(settings={"postgresql": {"parameters": {"Work_Mem": "7MB"}}}) as cluster:
        sized(cluster, 512)
        primary = cluster.up().wait_whole()
        standby = cluster.standbys()[0]
        standby.order("ALTER SYSTEM SET maintenance_work_mem = '77MB'")

        def run(*words):
            done = primary.command(*words)
            assert done.returncode == 0 or (words, done.returncode) == (("doctor",), 10), done
            return done.stdout

        def in_force():
            settings = json.loads(run("config", "tune", "--dry-run", "-o", "json"))["settings"]
            return {each["name"]: each["current"] for each in settings}

        before = run("config", "show")
        assert "effective_cache_size is 4GB (tuned: 384MB)" in run("doctor")
        assert f"KEPT as set in postgresql.auto.conf of {standby.name}" in run("config", "tune", "--dry-run")
        assert primary.command("config", "tune").returncode == 4
        assert run("config", "show") == before

        run("config", "tune", "--yes")
        run("restart", "--pending", "--rolling", "--yes")
        cluster.wait_whole()
        values = in_force()
        assert [values[n] for n in ("shared_buffers", "work_mem", "max_locks_per_transaction")] == [
            "64MB",
            "7MB",
            "128",
        ]
        assert "77MB" in values["maintenance_work_mem"]
        assert "do not fit" not in run("doctor")
        assert "nothing to change" in run("config", "tune", "--yes")

        sized(cluster, 1024)
        for node in cluster:
            node.end(signal.SIGTERM)
        cluster.start()
        cluster.wait_whole(START_LIMIT_S)
        assert in_force()["effective_cache_size"] == "384MB"
        run("config", "tune", "--yes")
        assert in_force()["effective_cache_size"] == "768MB"


def test_an_offline_member_prevents_tuning_but_not_a_bootstrap():
    with Cluster() as cluster:
        first = cluster["n1"]
        first.config["bootstrap"]["tune"] = True
        cluster.start()
        cluster.wait_until(lambda: len(first.view()["members"]) == 3, START_LIMIT_S, "all nodes are up")
        cluster["n3"].end(signal.SIGTERM)
        done = first.command("bootstrap")
        assert "NOT tuned, because n3 cannot be measured" in done.stdout, done
        refused = first.command("config", "tune", "--yes")
        assert (refused.returncode, "n3 cannot be measured" in refused.stderr) == (4, True), refused
