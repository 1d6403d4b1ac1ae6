"""An adoption refuses what it cannot do, and survives kills, reboots and a failover of the old manager (R20)."""

import os
import signal
import subprocess

import pytest
import yaml

from tests.harness.certificates import write
from tests.harness.ledger import expect_same_everywhere
from tests.harness.old_clusters import PatroniCluster, PlainCluster, Writers, append, expect

pytestmark = pytest.mark.timeout(400)
SYNCHRONOUS = "FIRST 1 (n2)"
FAILOVER = ("--accept", "adopt.failover")


def fingerprint(cluster):
    """Each node.yml, every file at the top of a data directory, and the process of each server."""
    files = {file: file.read_bytes() for node in cluster for file in node.data_dir.iterdir() if file.is_file()}
    return files, [(yaml.safe_load(node.config_file.read_text()), node.postmaster) for node in cluster]


def expect_refusal(cluster, code):
    before = fingerprint(cluster)
    for words in (["--dry-run"], ["release", "--yes"]):
        refused = expect(cluster["n1"].command("adopt", *words), 4)
        assert code in refused.stderr, refused.stderr
    assert fingerprint(cluster) == before
    assert not cluster.adoption()


def test_a_watched_server_is_left_alone_and_bad_clusters_are_refused():
    with PlainCluster() as cluster:
        first, second, third = cluster.build()
        cluster.plan()
        before = fingerprint(cluster)
        cluster.watch()
        assert [problem["code"] for problem in first.view()["problems"] if problem["severity"] == "critical"] == [
            "adopt.watching"
        ]
        assert (first.health("/primary"), second.health("/replica")) == (503, 200)
        assert "adopt.running" in expect(first.command("bootstrap"), 4).stderr
        assert "adopt.not_released" in expect(first.command("adopt", "--yes"), 4).stderr
        assert "adopt.order" in expect(second.command("adopt", "release", "--yes", *FAILOVER), 4).stderr
        expect(first.command("adopt", "--dry-run", "--accept", "everything"), 2)
        assert third.end(signal.SIGINT) == 0
        assert fingerprint(cluster) == before
        expect_refusal(cluster, "member.unreachable")
        third.start()

        first.order("ALTER SYSTEM SET wal_level = logical")
        expect_refusal(cluster, "changes of wal_level")
        first.order("SELECT pg_reload_conf()")
        expect_refusal(cluster, "adopt.pending")
        cluster.run("pg_ctl", "restart", "-D", first.data_dir, "-l", first.directory / "old.log")
        first.order("SELECT pg_create_logical_replication_slot('feed', 'pgoutput')")
        cluster.wait_until(lambda: len(cluster.streaming()) == 2, 30, "the standbys stream again")
        expect_refusal(cluster, "adopt.logical_slots")
        expect(first.command("adopt", "--dry-run", "--accept", "adopt.logical_slots", *FAILOVER))
        first.order("SELECT pg_drop_replication_slot('feed')")

        third.order("SELECT pg_promote()")
        expect_refusal(cluster, "n1 and n3 are all primaries")
        third.order("CREATE TABLE diverged ()")
        (third.data_dir / "standby.signal").touch()
        cluster.run("pg_ctl", "restart", "-D", third.data_dir, "-l", third.directory / "old.log")
        expect_refusal(cluster, "adopt.standby")

        first.order("ALTER SYSTEM SET wal_log_hints = on")  # the adoption sets it anyway
        first.order("SELECT pg_reload_conf()")
        cluster.release("--accept", "adopt.standby", *FAILOVER)
        pid = third.postmaster
        first.order("ALTER SYSTEM SET shared_buffers = '40MB'")
        first.order("SELECT pg_reload_conf()")
        assert "n1: warning: changes of shared_buffers wait" in cluster.adopt().stderr
        assert (third.postmaster, third.order("SELECT to_regclass('diverged')::text")) == (pid, [("diverged",)])
        assert "appliance reinit n3" in expect(first.command("adopt", "finish", "--yes"), 4).stderr
        cluster.run("pg_ctl", "stop", "-D", third.data_dir)
        cluster.wait_until(lambda: "left out" in third.view()["doing"], 10, "n3 waits for an operator")
        assert third.jobs() == []
        expect(first.command("reinit", "n3", "--yes"))
        cluster.wait_whole()
        expect(first.command("switchover", "--to", "n2", "--yes"))
        assert cluster.wait_whole().view()["timeline"] == 3, "timeline 2 was used by n3"
        expect(first.command("adopt", "finish", "--yes"))


@pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")
def test_a_mount_point_is_refused():
    with PlainCluster(1) as cluster:
        (node,) = cluster
        node.data_dir.mkdir()
        subprocess.run(["mount", "-t", "tmpfs", "-o", "uid=postgres,mode=700", "none", node.data_dir], check=True)
        cluster.build().plan().watch()
        expect_refusal(cluster, "adopt.place")


def test_history_files_in_the_archive_count():
    with PlainCluster(2) as cluster:
        first, second = cluster.build()
        for timeline in (2, 3):
            (cluster.directory / f"{timeline:08X}.history").write_text("1\t0/1000000\tan abandoned promotion\n")
        append(first.data_dir / "postgresql.conf", {"restore_command": f"cp {cluster.directory}/%f %p"})
        first.order("SELECT pg_reload_conf()")
        cluster.plan().watch().release(*FAILOVER)
        cluster.adopt()
        cluster.wait_until(lambda: first.command("switchover", "--yes").returncode == 0, 30, "a switchover")
        assert second.view()["timeline"] == 4


def cut_power(node, content):
    """Lose the host, and with it the content of the files that are written without a sync."""
    node.lose_host()
    names = ("postmaster.pid", "postmaster.opts", "current_logfiles", "global/pg_internal.init", "pg_stat/pgstat.stat")
    (lock,), (guard,) = node.socket_dir.glob(".s.PGSQL.*.lock"), node.directory.glob("*/guard.pid")
    for file in (lock, guard, *(node.data_dir / name for name in names)):
        write(file, content)


def test_a_servers_own_certificate_and_power_failures():
    with PlainCluster(1) as cluster:
        (node,) = cluster.build()
        tls = node.config.pop("tls")
        for key, name in (("cert", "server.crt"), ("key", "server.key")):
            os.rename(tls[key], node.data_dir / name)
        node.order("ALTER SYSTEM SET ssl = on")
        node.order("SELECT pg_reload_conf()")
        cluster.plan().watch().release()
        cluster.adopt()
        expect(node.command("config", "set", "postgresql.parameters.log_checkpoints=off", "--yes"))
        for content in (b"", bytes(100)):
            cut_power(node, content)
            node.start()
            cluster.wait_until(node.writable, 60, "the server accepts writes again")
        assert node.sql("SHOW ssl") == [("on",)]


def reached(cluster, moment):
    adoption = cluster.adoption()
    order = ("releasing", "standbys", "primary", "opening", "adopted")
    if moment == "restarting":
        return bool({"restarting", "guarded"} & set(adoption["stages"].values()))
    return order.index(adoption["phase"]) >= order.index(moment)


@pytest.mark.sampled(4)
@pytest.mark.parametrize("moment", ["standbys", "restarting", "primary", "opening"])
@pytest.mark.parametrize("victim", ["n1", "n2", "n3", "raft leader", "host of n1"])
def test_a_kill_in_each_step(victim, moment):
    with PlainCluster() as cluster, Writers(cluster.build(SYNCHRONOUS)) as writers:
        cluster.plan().watch().release()
        node = cluster.raft_leader() if victim == "raft leader" else cluster[victim.split()[-1]]
        command = cluster["n2"].begin("adopt", "--yes")
        cluster.wait_until(lambda: reached(cluster, moment), 60, f"the adoption is at {moment}")
        node.lose_host() if victim.startswith("host") else node.end(signal.SIGKILL)
        command.kill()
        command.communicate()
        node.start()
        cluster.wait_until(lambda: len(cluster["n1"].view()["members"]) == 3, 30, "n1 answers")
        cluster.adopt()
        primary = cluster.wait_whole()
        writers.wait_for_writes(30)
        writers.audit(primary).expect_no_loss()
        assert "" not in writers.synchronous
        expect_same_everywhere(cluster)
        assert ("clone", "done") not in [job for member in cluster for job in member.jobs()]


def test_a_failover_after_the_plan_a_killed_release_and_a_reboot():
    with PatroniCluster() as cluster, Writers(cluster.build(synchronous_mode=True)) as writers:
        cluster.plan().watch()
        primary = cluster.switch_over()
        releasing = primary.begin("adopt", "release", "--yes")
        cluster.wait_until(lambda: not cluster.file(primary).exists(), 60, "Patroni's file is renamed")
        releasing.kill()
        releasing.communicate()
        cluster.release()
        for node in cluster.in_order()[:2]:
            cut_power(node, b"")
            assert cluster.start_patroni(node).wait(30) != 0
            node.start()
            cluster.wait_until(lambda node=node: node.health("/read-only") == 200, 40, "the node starts the server")
        cluster.wait_until(lambda: len(cluster.streaming()) == 2, 30, "the standbys stream again")
        assert [node.health("/primary") for node in cluster.in_order()] == [200, 503, 503]
        cluster.wait_until(
            lambda: sorted(node.health("/sync") for node in cluster) == [200, 503, 503],
            20,
            "the primary's report names one synchronous standby",
        )
        cluster.adopt()
        assert cluster.wait_whole() is primary
        assert primary.view()["timeline"] == 2
        writers.wait_for_writes(30)
        writers.audit(primary).expect_no_loss()
