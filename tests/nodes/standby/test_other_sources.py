"""A standby cluster follows Patroni, an archive, and another appliance (R24)."""

import shutil

import pytest

from tests.harness.cluster import Cluster
from tests.harness.node import APPLICATION
from tests.harness.old_clusters import PatroniCluster
from tests.harness.operating import do
from tests.harness.places import give
from tests.harness.standby import (
    PlainSource,
    StandbyCluster,
    address,
    jobs,
    leader,
    prepare,
    rows,
    wait_following,
    write,
)

pytestmark = pytest.mark.timeout(500)


def test_it_follows_patroni_through_a_switchover_and_the_loss_of_its_leader():
    with PatroniCluster(2) as source:
        origin = source.build().primary()
        prepare(origin)
        with StandbyCluster({**address(source), "primary_slot_name": "site_b"}, password="old replication") as cluster:
            source.ask(origin, "/config", {"slots": {"site_b": {"type": "physical"}}}, "PATCH")
            first = wait_following(cluster.up(), origin)
            cluster.mark_logs()
            source.ask(origin, "/switchover", {"leader": origin.name, "candidate": "n2"})
            write(source.wait_until(lambda: source.writable_node() is source["n2"] and source["n2"], 60, "n2 leads"))
            wait_following(cluster, source["n2"])
            first.lose_host()
            cluster.wait_until(lambda: leader(cluster) not in {first, None}, 30, "a new leader")
            write(source["n2"])
            first.start()
            wait_following(cluster, source["n2"])
            assert jobs(cluster) == []


def archived(server):
    write(server)
    server.order("SELECT pg_switch_wal()")
    return server


def test_it_follows_an_archive_across_timelines_and_drains_it():
    with PlainSource(2) as source:
        one, two = source.build(archive=True)
        backup = source.directory / "backup"
        source.run("pg_basebackup", "-D", backup, "-h", one.socket_dir, "-p", one.place.postgres_port, "-c", "fast")
        with StandbyCluster({"restore_command": f"cp {source.archive}/%f %p"}) as cluster:
            cluster["n1"].config["bootstrap"]["restore"] = f"/bin/cp -a {backup}/."
            first = wait_following(cluster.up(), archived(one))
            assert first.view()["standby"]["receiving"] == "archive"
            for directory, receiving in (("/missing", "nothing"), (source.archive, "archive")):
                assert first.configure({"standby_cluster": {"restore_command": f"cp {directory}/%f %p"}}).status == 200
                cluster.wait_until(lambda r=receiving: first.view()["standby"]["receiving"] == r, 30, receiving)
            source.stop(one)
            source.promote(two)
            wait_following(cluster, archived(two))
            first.lose_host()
            second = cluster.wait_until(lambda: leader(cluster) is not first and leader(cluster), 30, "a new leader")
            first.start()
            wait_following(cluster, archived(two))
            expected = rows(archived(two))
            source.stop(two)
            do(second, "promote-cluster")
            assert rows(cluster.wait_whole()) == expected


def test_two_appliances_exchange_their_roles_without_a_copy():
    with Cluster() as east:
        origin = east.up().primary()
        origin.order("CREATE TABLE notes (id integer PRIMARY KEY)", APPLICATION)
        write(origin)
        with StandbyCluster(address(east)) as west:
            for node in west:
                shutil.copy(origin.directory / "pgpass", node.directory / "source.passwords")
                shutil.copy(origin.directory / "application.password", node.directory)
                give(node.directory / "source.passwords")
                node.config["source_login"] |= {"user": "appliance_replication", "rewind_user": "appliance_rewind"}
            wait_following(west.up(), origin)
            assert east.wait_whole() is origin
            east.mark_logs()
            west.mark_logs()
            for old, new in ((east, west), (west, east)):
                write(old.primary())
                expected, there = rows(old.primary()), address(new)
                ports = ",".join(map(str, there["port"]))
                do(old["n1"], "demote-cluster", "--host", there["host"], "--port", ports)
                do(new["n1"], "promote-cluster")
                primary = new.wait_whole()
                assert rows(primary) == expected
                write(primary)
                wait_following(old, primary)
            assert jobs(east) + jobs(west) == []
