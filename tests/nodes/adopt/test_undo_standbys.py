"""`adopt undo` with standbys that do not simply stream from the primary."""

import signal

import pytest

from appliance.postgres.datadir import swap
from tests.harness.old_clusters import PatroniCluster, PlainCluster, RepmgrCluster, expect

pytestmark = pytest.mark.timeout(400)


class CascadingCluster(PlainCluster):
    def build(self):
        super().build("ANY 1 (n2, n3)")
        first, second, third = self
        second.order("SELECT pg_create_physical_replication_slot('old_n3', true)")
        upstream = f"host=127.0.0.1 port={second.place.postgres_port} user=replicator password=old application_name=n3"
        set_upstream(third, upstream)
        self.wait_until(lambda: slots(second) == {"old_n3": True}, 30, "n3 cascades")
        first.order("SELECT pg_drop_replication_slot('old_n3')")
        return self


def slots(node):
    return dict(node.order("SELECT slot_name, active FROM pg_replication_slots"))


def set_upstream(node, conninfo):
    node.order(f"ALTER SYSTEM SET primary_conninfo = '{conninfo}'")
    node.order("SELECT pg_reload_conf()")


def undo(node, code=0):
    return expect(node.command("adopt", "undo", "--yes", limit_s=200), code).stderr


def wait_for_standbys(cluster):
    def is_ready():
        view = cluster.primary().view()
        receivers = [node.order("SELECT status FROM pg_stat_wal_receiver") for node in cluster]
        return receivers.count([("streaming",)]) == 2 and view["verdict"] == "healthy" and view["sync"]["settled"]

    cluster.wait_until(is_ready, 60, "both standbys stream")


def adopt_without(cluster, standby):
    first = cluster["n1"]
    cluster.plan().watch()
    cluster.release("--accept", "adopt.failover")
    set_upstream(standby, "")
    cluster.wait_until(lambda: not standby.order("TABLE pg_stat_wal_receiver"), 30, "the standby stops streaming")
    first.command("adopt", "--yes", "--accept", "adopt.standby", "--timeout", "90s", limit_s=120)
    assert (cluster.adoption()["phase"], cluster.adoption()["left_out"]) == ("adopted", [standby.name])


def reinitialize(cluster, standby):
    cluster.run("pg_ctl", "stop", "-m", "fast", "-D", standby.data_dir)
    reinit = ("reinit", standby.name, "--yes")
    cluster.wait_until(lambda: cluster["n1"].command(*reinit, limit_s=120).returncode == 0, 60, "reinit")
    wait_for_standbys(cluster)


@pytest.mark.parametrize("order", [("n2", "n3"), ("n3", "n2")], ids=["upstream first", "upstream last"])
def test_a_cascading_standby_gets_its_slot_back_on_its_upstream(order):
    with CascadingCluster() as cluster:
        first, second, third = cluster.build()
        cluster.plan().watch()
        cluster.release("--accept", "adopt.not_kept")
        cluster.adopt()
        wait_for_standbys(cluster)
        cluster.wait_until(lambda: "old_n3" not in slots(second), 30, "the node drops the old slot")
        said = {name: undo(cluster[name]) for name in ("n1", *order)}
        assert ("does not stream through its slot old_n3" in said["n3"]) == (order[0] == "n3")
        first.sql("CREATE TABLE after_undo AS SELECT 1")
        cluster.wait_until(lambda: third.sql("TABLE after_undo") == [(1,)], 30, "n3 replays the table")
        assert (slots(first), slots(second)) == ({"old_n2": True}, {"old_n3": True})


def test_a_reinitialized_standby_is_stopped_and_cannot_be_the_primary_of_an_undo():
    with RepmgrCluster() as cluster:
        first, second, third = cluster.build()
        adopt_without(cluster, third)
        reinitialize(cluster, third)
        cluster.wait_until(lambda: first.command("switchover", "--to", "n3", "--yes").returncode == 0, 60, "switchover")
        wait_for_standbys(cluster)
        assert "switch over to n1 first" in undo(third, 4)
        assert cluster.adoption()["phase"] == "adopted"

        cluster.wait_until(lambda: first.command("switchover", "--to", "n2", "--yes").returncode == 0, 60, "switchover")
        wait_for_standbys(cluster)
        undo(second)
        undo(first)
        said = undo(third)
        assert ("is stopped" in said, "repmgr_slot_3 keeps WAL" in said) == (True, True)
        assert (third.postmaster, cluster.file(third).exists()) == (None, True)
        second.sql("CREATE TABLE after_undo AS SELECT 1")
        cluster.wait_until(lambda: first.sql("TABLE after_undo") == [(1,)], 30, "n1 replays the table")


def test_patroni_takes_a_reinitialized_standby_back():
    with PatroniCluster() as cluster:
        cluster.build()
        first, _, third = cluster
        adopt_without(cluster, third)
        reinitialize(cluster, third)
        cluster.undo()
        first.sql("CREATE TABLE after_undo AS SELECT 1")
        cluster.wait_until(lambda: third.sql("TABLE after_undo") == [(1,)], 60, "n3 replays the table")
        assert not (third.data_dir / "appliance.conf").exists()


def test_a_left_out_standby_that_was_not_reinitialized_keeps_running():
    with PlainCluster() as cluster:
        first, second, third = cluster.build("ANY 1 (n2, n3)")
        adopt_without(cluster, third)
        postmaster = third.postmaster
        undo(first)
        undo(second)
        assert "may not stream" in undo(third)
        assert (third.running, third.postmaster) == (False, postmaster)


@pytest.mark.parametrize("runs", [False, True], ids=["stopped", "refuses connections"])
def test_the_undo_does_not_wait_for_repmgrd_without_its_server(runs):
    with RepmgrCluster() as cluster:
        first, second, third = cluster.build()
        adopt_without(cluster, third)
        if runs:
            third.order("ALTER SYSTEM SET hot_standby = off")
        action = "restart" if runs else "stop"
        cluster.run("pg_ctl", action, "-m", "fast", "-D", third.data_dir, "-l", third.directory / "old.log")
        undo(first)
        undo(second)
        said = undo(third)
        assert "may not stream" in said
        assert "repmgrd was not started" in said
        assert (third.running, third.postmaster is not None, cluster.file(third).exists()) == (False, runs, True)


def move_data_aside(cluster, node):
    aside = node.data_dir.with_name("aside")
    cluster.run("pg_ctl", "stop", "-m", "fast", "-D", node.data_dir)
    node.data_dir.rename(aside)
    return aside


@pytest.mark.parametrize("kind", [PlainCluster, RepmgrCluster, PatroniCluster], ids=["plain", "repmgr", "patroni"])
def test_a_left_out_standby_without_a_data_directory_leaves(kind):
    with kind() as cluster:
        first, second, third = cluster.build()
        adopt_without(cluster, third)
        undo(first)
        aside = move_data_aside(cluster, third)  # before the first undo, the node would clone the primary
        swap.new_copy(second.data_dir).mkdir()  # an operator's own
        assert "base backup" not in undo(second)
        unfinished = swap.begin_copy(third.data_dir)
        unfinished.mkdir()
        said = undo(third)
        assert f"{unfinished} is left from a base backup" in said
        assert "has no database, so nothing was started" in said
        assert not third.running
        assert (aside / "PG_VERSION").exists()
        assert not list(third.directory.glob("*.before-appliance"))
        first.sql("CREATE TABLE after_undo AS SELECT 1")
        cluster.wait_until(lambda: second.sql("TABLE after_undo") == [(1,)], 60, "n2 replays the table")


def test_an_adopted_standby_without_data_is_returned_once_that_is_back():
    with PlainCluster() as cluster:
        first, second, third = cluster.build("ANY 1 (n2, n3)")
        cluster.plan().watch()
        cluster.release()
        cluster.adopt()
        wait_for_standbys(cluster)
        undo(first)
        aside = move_data_aside(cluster, third)
        assert "has no database to return" in undo(third, 1)
        cluster.run("mkdir", third.data_dir)
        assert "has no database to return" in undo(third, 1)
        assert list(third.data_dir.iterdir()) == []

        aside.rename(third.data_dir)
        undo(third)
        undo(second)
        first.sql("CREATE TABLE after_undo AS SELECT 1")
        cluster.wait_until(lambda: third.sql("TABLE after_undo") == [(1,)], 60, "n3 replays the table")


def test_the_standbys_can_leave_when_the_primary_has_lost_its_data_after_the_release():
    with PlainCluster() as cluster:
        first, second, third = cluster.build()
        cluster.plan().watch()
        cluster.release("--accept", "adopt.failover")
        first.tell(signal.SIGSTOP)  # or the node might start the server again
        try:
            move_data_aside(cluster, first)
        finally:
            first.tell(signal.SIGCONT)
        assert "has no database to return" in undo(first, 1)
        undo(second)
        undo(third)
        assert (second.running, third.running) == (False, False)


def test_patroni_clones_an_adopted_standby_whose_data_directory_is_empty():
    with PatroniCluster() as cluster:
        first, second, third = cluster.build()
        cluster.plan().watch()
        cluster.release()
        cluster.adopt()
        wait_for_standbys(cluster)
        undo(first)
        move_data_aside(cluster, third)
        cluster.run("mkdir", "-m", "700", third.data_dir)
        undo(third, 1)
        undo(second)
        first.sql("CREATE TABLE after_undo AS SELECT 1")
        cluster.wait_until(lambda: third.sql("TABLE after_undo") == [(1,)], 90, "n3 replays the table")
        undo(third)
