"""A standby cluster follows PostgreSQL servers that have no manager (R24)."""

import re
import signal

import pytest

from tests.harness.consumers import release
from tests.harness.old_clusters import expect
from tests.harness.operating import do
from tests.harness.standby import PlainSource, StandbyCluster, address, jobs, leader, rows, wait_following, write

pytestmark = pytest.mark.timeout(400)
oldest_and_newest = pytest.mark.parametrize("source", [14, 18], indirect=True)


@pytest.fixture
def source(request):
    with PlainSource(2) as servers:
        servers.binaries = release(request.param) if hasattr(request, "param") else servers.binaries
        yield servers.build()


def test_it_follows_survives_its_leader_and_is_promoted(source):
    origin = source["n1"]
    with StandbyCluster({**address([origin]), "primary_slot_name": "site_b"}) as cluster:
        first = wait_following(cluster.up(), origin)
        assert origin.order("SELECT active FROM pg_replication_slots WHERE slot_name = 'site_b'") == [(True,)]
        assert f"tested/{first.name}" in source.streaming()
        for node in cluster:
            leads = 200 if node is first else 503
            found = [node.health(path) for path in ("/standby-leader", "/leader", "/primary", "/read-only")]
            assert found == [leads, leads, 503, 200]
            assert node.health("/replica") == (503 if node is first else 200)
            assert node.patroni()["role"] == ("standby_leader" if node is first else "replica")
        assert first.view()["summary"] == "healthy · can lose 1 node · standby cluster, read-only"

        first.lose_host()
        second = cluster.wait_until(lambda: leader(cluster) is not first and leader(cluster), 30, "a new leader")
        write(origin)
        cluster.wait_until(lambda: rows(second) == rows(origin), 30, "the new leader has the new rows")
        first.start()
        wait_following(cluster, origin)

        write(origin)
        expected = rows(origin)
        source.stop(origin)
        do(second, "promote-cluster")
        primary = cluster.wait_whole()
        assert rows(primary) == expected
        write(primary)
        assert "standby_cluster" not in primary.get("config")["document"]


@pytest.mark.sampled(1)
@oldest_and_newest
def test_it_follows_a_switchover_and_then_a_failover_behind_it(source):
    one, two = source["n1"], source["n2"]
    with StandbyCluster({**address([one, two]), "primary_slot_name": "site_b"}, binaries=source.binaries) as cluster:
        wait_following(cluster.up(), one)
        cluster.mark_logs()
        source.stop(one)
        source.promote(two)
        source.follow(one, two)
        write(two)
        first = wait_following(cluster, two)
        cluster.wait_until(lambda: first.view()["standby"]["source_writable"], 30, "it streams from the new primary")
        assert jobs(cluster) == []

        source.wait_until(lambda: rows(one) == rows(two), 30, "the old primary has caught up")
        source.stop(one)
        write(two)
        wait_following(cluster, two)
        lost = set(rows(two))
        source.stop(two, "immediate")
        source.start_server(one)
        source.promote(one)
        write(one)
        assert lost - set(rows(one))
        wait_following(cluster, one)
        assert jobs(cluster) == ["rewind"] * 3


def test_it_is_demoted_again_and_gives_up_its_own_rows(source):
    origin = source["n1"]
    with StandbyCluster(address([origin]), rewind=False) as cluster:
        node = wait_following(cluster.up(), origin)
        asked = node.command("promote-cluster")
        assert asked.returncode != 0
        assert node.view()["standby"]["stage"] == "following"
        do(node, "promote-cluster")
        write(cluster.wait_whole())
        write(origin)
        demote = ("demote-cluster", "--host", "127.0.0.1", "--port", str(origin.place.postgres_port))
        assert re.search(r"DISCARDS [1-9][\d.]* \w?B of WAL", expect(node.command(*demote, "--dry-run"), 0).stdout)
        cluster.mark_logs()
        do(node, *demote, "--timeout", "55s")
        wait_following(cluster, origin)
        assert jobs(cluster) == ["clone"] * 3


def test_a_promotion_and_a_demotion_survive_the_loss_of_the_leader(source):
    origin = source["n1"]
    with StandbyCluster(address([origin])) as cluster:
        lost = wait_following(cluster.up(), origin)
        assert lost.configure({"standby_cluster": None}).status == 200
        lost.lose_host()
        primary = cluster.primary()
        assert rows(primary) == rows(origin)
        lost.start()
        write(cluster.wait_whole())
        write(origin)
        cluster.mark_logs()
        assert primary.configure({"standby_cluster": address([origin])}).status == 200
        primary.lose_host()
        others = [node for node in cluster if node is not primary]
        cluster.wait_until(lambda: all(rows(node) == rows(origin) for node in others), 90, "the others follow")
        primary.start()
        wait_following(cluster, origin)


@pytest.mark.sampled(1)
@oldest_and_newest
def test_equal_timeline_numbers_with_other_wal_mean_a_clone(source):
    one, two = source["n1"], source["n2"]
    with StandbyCluster(address([one]), binaries=source.binaries) as cluster:
        node = wait_following(cluster.up(), one)
        source.stop(one)
        do(node, "promote-cluster")
        primary = cluster.wait_whole()
        write(primary)
        timeline = primary.view()["timeline"]
        for number in range(2, timeline):
            source.run("touch", two.data_dir / "pg_wal" / f"{number:08X}.history")
        source.promote(two)
        write(two, 50)
        history = f"pg_wal/{timeline:08X}.history"
        assert (two.data_dir / history).read_text().split()[:2] == (primary.data_dir / history).read_text().split()[:2]
        cluster.mark_logs()
        do(node, "demote-cluster", "--host", "127.0.0.1", "--port", str(two.place.postgres_port), "--timeout", "55s")
        wait_following(cluster, two)
        assert jobs(cluster) == ["clone"] * 3


def test_a_delayed_cluster_with_a_witness_replays_everything_when_it_is_promoted(source):
    origin = source["n1"]
    with StandbyCluster({**address([origin]), "recovery_min_apply_delay": "1h"}, roles={"n3": "witness"}) as cluster:
        node, before = wait_following(cluster.up(), origin), rows(origin)
        write(origin)
        ((lsn,),) = origin.order("SELECT pg_current_wal_flush_lsn()")
        received = f"SELECT pg_last_wal_receive_lsn() >= '{lsn}'"
        cluster.wait_until(lambda: all(n.order(received)[0][0] for n in cluster.data()), 30, "the WAL has arrived")
        assert [rows(member) for member in cluster.data()] == [before, before]
        do(node, "promote-cluster", "--timeout", "50s")
        assert rows(cluster.wait_whole()) == rows(origin)


def test_daily_operations_work_without_a_primary(source):
    origin = source["n1"]
    with StandbyCluster(address([origin])) as cluster:
        first = wait_following(cluster.up(), origin)
        target = next(node for node in cluster if node is not first)
        do(first, "switchover", "--to", target.name)
        write(origin)
        assert wait_following(cluster, origin) is target
        do(first, "restart", "--all", "--rolling")
        target = wait_following(cluster, origin)
        before = {node.name: node.postmaster for node in cluster}
        do(first, "restart", "--role", "standby-leader")
        assert [node.name for node in cluster if node.postmaster != before[node.name]] == [target.name]
        other = next(node for node in cluster if node is not wait_following(cluster, origin))
        do(first, "reinit", other.name)
        do(first, "config", "set", "postgresql.parameters.work_mem=9MB")
        wait_following(cluster, origin)
        for words in (
            ("status",),
            ("explain",),
            ("topology",),
            ("history",),
            ("events",),
            ("dsn", "-r", "standby-leader"),
        ):
            expect(first.command(*words))
        assert first.metrics()["appliance_source_receiving"] == 1

        for node in cluster:
            node.end(signal.SIGTERM)
        write(origin)
        cluster.start()
        wait_following(cluster, origin)

        stays = leader(cluster)
        source.stop(origin)
        codes = {"standby.not_following", "source.unusable"}
        cluster.wait_until(lambda: codes <= {p["code"] for p in first.view()["problems"]}, 30, "the loss is reported")
        source.start_server(origin)
        assert wait_following(cluster, origin) is stays


def test_a_restart_of_the_leaders_node_process_keeps_the_stream(source):
    origin, receiver = source["n1"], "SELECT pid FROM pg_stat_wal_receiver"
    patient = {"ttl": "30s", "failure_timeout": "10s"}  # the restart must end within it, also on a busy machine
    with StandbyCluster(address([origin]), settings=patient) as cluster:
        first = wait_following(cluster.up(), origin)
        before = first.sql(receiver)
        first.end(signal.SIGKILL)
        first.mark_log()
        first.start()
        cluster.wait_until(lambda: first.logged("decision.changed", rule="at_rest"), 30, "the leader has settled")
        write(origin)
        assert wait_following(cluster, origin).sql(receiver) == before


def test_a_manually_promoted_member_is_stopped_and_cloned(source):
    origin = source["n1"]
    with StandbyCluster(address([origin])) as cluster:
        first = wait_following(cluster.up(), origin)
        cluster.mark_logs()
        first.order("SELECT pg_promote(false)")
        cluster.wait_until(lambda: jobs(cluster), 60, "the member is rebuilt")
        write(origin)
        wait_following(cluster, origin)


def test_a_wrong_source_is_refused_with_the_cause(source):
    origin = source["n1"]
    with StandbyCluster(address([origin]), password="wrong") as cluster, PlainSource(1) as stranger:
        cluster.start()
        node = cluster["n1"]
        cluster.wait_until(lambda: node.view()["format"] > 1 and len(node.view()["members"]) == 3, 40, "all are up")
        assert "password authentication failed" in expect(node.command("bootstrap"), 1).stderr
        for each in cluster:
            (each.directory / "source.passwords").write_text("*:*:*:replicator:old\n*:*:*:rewinder:unused\n")
        assert "standby leader n1" in expect(node.command("bootstrap")).stdout
        wait_following(cluster, origin)
        foreign = str(stranger.build()["n1"].place.postgres_port)
        refused = node.command("demote-cluster", "--host", "127.0.0.1", "--port", foreign, "--yes")
        assert "system identifier" in expect(refused, 4).stderr
        with PlainSource(1) as newer:
            newer.binaries = release(18)
            port = str(newer.build()["n1"].place.postgres_port)
            refused = node.command("demote-cluster", "--host", "127.0.0.1", "--port", port, "--yes")
        assert "runs PostgreSQL 18" in expect(refused, 4).stderr
        assert "--host" in expect(node.command("demote-cluster", "--yes"), 2).stderr
        assert "port" in expect(node.command("demote-cluster", "--host", "a:5432", "--yes"), 4).stderr
        write(origin)
        wait_following(cluster, origin)
