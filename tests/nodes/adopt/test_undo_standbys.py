"""`adopt undo` with standbys that do not simply stream from the primary."""

import pytest

from tests.harness.old_clusters import PlainCluster, RepmgrCluster, expect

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
        cluster.plan().watch()
        set_upstream(third, "")
        cluster.wait_until(lambda: not slots(first)["repmgr_slot_3"], 30, "n3 stops streaming")
        cluster.release("--accept", "adopt.standby")
        first.command("adopt", "--yes", "--accept", "adopt.standby", "--timeout", "90s", limit_s=120)
        cluster.run("pg_ctl", "stop", "-m", "fast", "-D", third.data_dir)
        cluster.wait_until(lambda: first.command("reinit", "n3", "--yes", limit_s=120).returncode == 0, 60, "reinit")
        wait_for_standbys(cluster)
        cluster.wait_until(lambda: first.command("switchover", "--to", "n3", "--yes").returncode == 0, 60, "switchover")
        wait_for_standbys(cluster)
        assert "switch over to n1 first" in undo(third, 4)
        assert cluster.adoption()["phase"] == "adopted"

        cluster.wait_until(lambda: first.command("switchover", "--to", "n1", "--yes").returncode == 0, 60, "switchover")
        wait_for_standbys(cluster)
        undo(first)
        undo(second)
        said = undo(third)
        assert ("stays stopped" in said, "repmgr_slot_3 keeps WAL" in said) == (True, True)
        assert (third.postmaster, cluster.file(third).exists()) == (None, True)
        first.sql("CREATE TABLE after_undo AS SELECT 1")
        cluster.wait_until(lambda: second.sql("TABLE after_undo") == [(1,)], 30, "n2 replays the table")
