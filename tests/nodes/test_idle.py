"""Real nodes without any client's writes still serve, and notice what happens to them."""

import signal

import pytest

from tests.harness.cluster import Cluster
from tests.harness.processes import send
from tests.harness.router import READ, Router, address

LIMIT_S = 90.0
QUIET = {"postgresql": {"parameters": {"autovacuum": "off"}}}


@pytest.fixture(scope="module")
def cluster():
    with Cluster(settings=QUIET) as cluster:
        yield cluster.up()


def wait_idle(cluster):
    """Return the primary once every node has run several more iterations."""
    primary = cluster.wait_whole(LIMIT_S)
    before = {node: node.metrics()["appliance_loop_seconds_count"] for node in cluster}

    def all_idle():
        return all(node.metrics()["appliance_loop_seconds_count"] >= before[node] + 4 for node in cluster)

    cluster.wait_until(all_idle, LIMIT_S, "all nodes are idle")
    return primary


def test_idle_nodes_serve_their_health_checks(cluster):
    primary = wait_idle(cluster)

    assert [node for node in cluster if node.health("/primary") == 200] == [primary]
    assert all(node.health("/replica", lag="1kB") == 200 for node in cluster if node is not primary)


def test_a_router_keeps_its_routes_while_the_nodes_are_idle(cluster):
    with Router(cluster) as router:
        primary = wait_idle(cluster)
        standbys = {address(node) for node in cluster.standbys()}
        for _ in range(4):
            with router.connect("reads") as reader, router.connect() as writer:
                assert reader.execute(READ).fetchone()[0] in standbys
                assert writer.execute(READ).fetchone() == (address(primary),)
            wait_idle(cluster)


def test_a_setting_that_weakens_durability_is_reported(cluster):
    primary = wait_idle(cluster)

    primary.order("ALTER ROLE app SET synchronous_commit = off")

    cluster.wait_until(lambda: primary.view()["sync"]["exceptions"] == ["role app"], LIMIT_S, "it is reported")
    primary.order("ALTER ROLE app RESET synchronous_commit")


def test_a_frozen_postmaster_is_replaced_although_its_sessions_answer(cluster):
    old = wait_idle(cluster)

    send(old.postmaster, signal.SIGSTOP)

    cluster.wait_until(lambda: any(n.health("/primary") == 200 for n in cluster if n is not old), LIMIT_S, "a failover")


def test_a_lost_host_is_replaced(cluster):
    old = wait_idle(cluster)

    old.lose_host()

    others = [node for node in cluster if node is not old]
    cluster.wait_until(lambda: any(node.writable() for node in others), LIMIT_S, "a failover")
