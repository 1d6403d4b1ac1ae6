"""check_patroni, the monitoring plugin for Patroni, unchanged: each of its checks, healthy and not."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.harness.operating import configured, do, tagged

PLUGIN = Path(sys.executable).with_name("check_patroni")
OK, WARNING, CRITICAL = 0, 1, 2


def check(nodes, *words):
    """Its exit code, and what it says."""
    asked = [word for node in nodes for word in ("-e", f"http://{node.place.host}:{node.place.http_port}")]
    done = subprocess.run([PLUGIN, *asked, *words], capture_output=True, text=True, timeout=60, check=False)
    return done.returncode, done.stdout


@pytest.mark.parametrize(
    "words",
    [
        ("cluster_has_leader",),
        ("cluster_has_replica", "--warning", "2:", "--critical", "1:"),
        ("cluster_has_scheduled_action",),
        ("cluster_is_in_maintenance",),
        ("cluster_node_count", "--healthy-warning", "3:", "--healthy-critical", "2:"),
    ],
)
def test_a_healthy_cluster(cluster, words):
    assert check(cluster, *words)[0] == OK, words


def test_a_healthy_node(cluster):
    primary, standby = cluster.primary(), cluster.standbys()[0]
    timeline = str(primary.view()["timeline"])
    for node in (primary, standby):
        assert check([node], "node_is_alive")[0] == OK
        assert check([node], "node_is_pending_restart")[0] == OK
        assert check([node], "node_tl_has_changed", "--timeline", timeline)[0] == OK
    for words in (("node_is_primary",), ("node_is_leader",)):
        assert [check([node], *words)[0] for node in (primary, standby)] == [OK, CRITICAL]
    assert [check([node], "node_is_replica")[0] for node in (primary, standby)] == [CRITICAL, OK]


def test_what_people_have_ordered_is_seen(cluster):
    primary = cluster.primary()

    def order(*words):
        assert primary.command(*words, "--yes").returncode == 0, words

    order("switchover", "--at", "+1h")
    order("pause")
    assert check(cluster, "cluster_has_scheduled_action")[0] == CRITICAL
    assert check(cluster, "cluster_is_in_maintenance")[0] == CRITICAL
    order("resume")
    operations = primary.get("operations")["operations"]
    order("operations", "cancel", next(o["id"] for o in operations if o["phase"] == "scheduled"))
    assert check(cluster, "cluster_has_scheduled_action")[0] == OK


def test_what_has_changed_is_seen(cluster):
    """The configuration, by its digest; the timeline; a node that is away."""
    primary, lost = cluster.primary(), cluster.standbys()[1]
    timeline = str(primary.view()["timeline"])
    told = check(cluster, "cluster_config_has_changed", "--hash", "none")
    assert (told[0], "has changed" in told[1]) == (CRITICAL, True)
    lost.lose_host()
    cluster.wait_until(
        lambda: check([primary], "cluster_node_count", "--healthy-warning", "3:")[0] == WARNING, 20, "it is missed"
    )
    assert check([primary], "cluster_has_replica", "--warning", "2:")[0] == WARNING
    assert check([lost], "node_is_alive")[0] != OK
    lost.start()
    cluster.wait_whole()
    assert primary.command("switchover", "--yes").returncode == 0
    new = cluster.wait_whole()
    assert check([new], "node_tl_has_changed", "--timeline", timeline)[0] == CRITICAL


def test_a_restart_that_is_pending_or_scheduled_and_the_version_are_seen(cluster):
    node = cluster.standbys()[0]
    with configured(cluster, {"postgresql.parameters.max_connections": 150}):
        cluster.wait_until(lambda: check([node], "node_is_pending_restart")[0] == CRITICAL, 5, "it is seen")
    do(node, "restart", node.name, "--at", "+1h")
    assert check([node], "cluster_has_scheduled_action")[0] == CRITICAL
    do(node, "flush", "restart")
    versions = [check([node], "node_patroni_version", "--patroni-version", v)[0] for v in ("5.0.0", "3.0.0")]
    assert versions == [OK, CRITICAL]


def test_a_cluster_without_a_leader_is_seen(cluster):
    primary, (one, other) = cluster.primary(), cluster.standbys()
    with tagged(cluster, one, nofailover=True), tagged(cluster, other, nofailover=True):
        primary.lose_host()
        cluster.wait_until(lambda: check([one], "cluster_has_leader")[0] == CRITICAL, 20, "it is missed")
        primary.start()
    cluster.wait_whole()
    assert check(cluster, "cluster_has_leader")[0] == OK
