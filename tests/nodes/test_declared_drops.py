"""On real nodes, a declaration drops only the object that it was made for."""

import psycopg
import pytest

from tests.harness.cluster import APPLICATION, Cluster
from tests.harness.operating import do
from tests.harness.sites import small_sites
from tests.nodes.test_declared import LIMIT_S, dsn, wait_for

pytestmark = pytest.mark.timeout(400)


def has_shop(node):
    return bool(node.order("SELECT 1 FROM pg_database WHERE datname = 'shop'"))


def test_an_entry_left_in_the_standby_site_drops_nothing_after_a_switchover():
    with small_sites() as sites:
        east, west = sites["n1"], sites["n4"]
        sites.start()
        sites.link()
        do(west, "config", "set", "databases.shop.absent=true")
        east.order("CREATE DATABASE shop")
        do(west, "site", "switchover", "--to", "west")
        do(west, "config", "set", "roles.after={}")
        assert (has_shop(west), has_shop(east)) == (True, True)


def test_a_waiting_drop_survives_a_failover_and_then_never_acts_again():
    with Cluster(3) as cluster:
        old = cluster.up().primary()
        do(old, "config", "set", "roles.shop.password=generated", "databases.shop.owner=shop")
        drop = ("config", "set", "databases.shop.absent=true")
        with psycopg.connect(dsn(old)):
            assert "once it has no sessions (now 1)" in old.command(*drop, "--dry-run").stdout
            assert "has sessions" in old.command(*drop, "--yes").stderr
            version = old.view()["config_version"]
            old.lose_host()
        new = cluster.primary()
        wait_for(cluster, new, "current")
        assert not has_shop(new)

        new.order("CREATE DATABASE shop")
        assert "except databases.shop" in do(new, "config", "set", "roles.after={}")
        assert "declared.kept" in [each["code"] for each in new.view()["notices"]]
        assert new.command(*drop, "--yes").returncode == 4
        do(new, "config", "set", "databases.shop=null")
        do(new, "config", "rollback", str(version))
        assert has_shop(new)
        do(new, *drop)
        assert not has_shop(new)


def test_a_bootstrap_drops_what_initdb_has_made_and_a_removed_slot_is_dropped_once():
    first = {"databases": {"postgres": {"extensions": {"plpgsql": {"absent": True}}}}, "slots": {"far": {}, "next": {}}}
    application = {"user": APPLICATION, "database": APPLICATION}
    with Cluster(1, config={"bootstrap": {"config": first, "application": application}}) as cluster:
        node = cluster.up().primary()
        wait_for(cluster, node, "current")
        assert node.view()["declared"].get("kept", []) == []

        def slots():
            return {name for (name,) in node.order("SELECT slot_name FROM pg_replication_slots")}

        assert {"far", "next"} <= slots()
        do(node, "config", "set", "slots.far=null")
        cluster.wait_until(lambda: "far" not in slots(), LIMIT_S, "the slot is dropped")
        node.order("SELECT pg_create_physical_replication_slot('far', true)")
        do(node, "config", "set", "slots.next=null")
        cluster.wait_until(lambda: "next" not in slots(), LIMIT_S, "the other slot is dropped")
        assert "far" in slots()
