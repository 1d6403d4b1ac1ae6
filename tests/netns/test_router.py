"""A router, and hosts that vanish or are cut off."""

import signal
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest

from tests.harness.cluster import Cluster
from tests.harness.network import CLIENT, Network
from tests.harness.router import READ, Router, address, copy_behind_a_lock, current_pgbouncer
from tests.harness.routes import vanish

pytestmark = pytest.mark.timeout(400)


@pytest.fixture(scope="module")
def hosts():
    network = Network(name="router")
    with Cluster(network=network) as cluster:
        yield cluster.up(), network


@pytest.fixture
def whole(hosts):
    cluster, network = hosts
    network.heal()
    for node in (node for node in cluster if not node.running):
        network.plug(node.name)
        node.start()
    cluster.wait_whole(120)
    return hosts


@pytest.mark.parametrize("pgbouncer", [lambda: None, current_pgbouncer], ids=["1.24", "current"])
def test_a_power_cut_fails_only_what_was_sent_to_the_lost_host(whole, pgbouncer):
    cluster, network = whole
    with Router(cluster, network=network, pgbouncer=pgbouncer()) as router:
        with router.clients() as writers, router.clients("reads") as readers, router.connect("sessions") as session:
            session.execute("LISTEN news")
            vanish(network, cluster.primary())
            writers.await_progress()
            with pytest.raises(psycopg.OperationalError):
                session.execute("SELECT 1")
        assert (writers.broken, len(writers.errors) <= len(writers.times)) == ([], True), writers.errors
        assert not any("login" in error for error in writers.errors)
        readers.expect_no_error()
        writers.expect_no_loss(cluster.primary())
        assert router.server("sessions") == address(cluster.primary())


def test_reads_stay_on_one_standby_and_leave_a_stale_and_a_lost_one(whole):
    cluster, network = whole
    primary = cluster.primary()
    with Router(cluster, network=network) as router, router.connect("reads") as first:
        with router.connect("reads") as second, first.transaction():
            (used,) = {each.execute(READ).fetchone()[0] for each in (first, second)}
        other, stale = sorted(cluster.standbys(), key=lambda node: address(node) == used)
        assert address(stale) == used
        with router.clients("reads") as readers:
            network.part(stale.name, [primary.name, other.name])
            cluster.wait_until(lambda: set(readers.results[-200:]) == {address(other)}, 60, "reads leave it")
        readers.expect_no_error()
        assert [stale.health("/replica"), stale.health("/replica", staleness="10s")] == [200, 503]
        assert other.health("/replica", staleness="10s") == 200
        first.execute("BEGIN")
        network.heal()
        cluster.wait_whole()
        vanish(network, other)
        with pytest.raises(psycopg.OperationalError):
            first.execute("SELECT 1")
        cluster.wait_until(lambda: router.server("reads") == address(stale), 30, "reads return to the first standby")


def test_killed_frozen_and_cut_off_routers_recover_after_a_failover(whole):
    cluster, network = whole
    with (
        Router(cluster, network=network) as killed,
        Router(cluster, network=network, token=killed.token) as frozen,
        Router(cluster, network=network, token=killed.token) as cut_off,
        killed.connect() as first,
        frozen.connect() as second,
        cut_off.connect() as third,
    ):
        killed.end(signal.SIGKILL)
        frozen.process.send_signal(signal.SIGSTOP)
        network.part(CLIENT, cluster.nodes)
        vanish(network, cluster.primary())
        new = address(cluster.primary())
        network.heal()
        frozen.process.send_signal(signal.SIGCONT)
        killed.start()
        for router, idle in ((killed, first), (frozen, second), (cut_off, third)):
            cluster.wait_until(lambda own=router: own.stored()["primary"] == new, 30, "it follows")
            cluster.wait_until(lambda own=router: own.server() == new, 30, "it serves")
            assert idle.execute(READ).fetchone() == (new,)


def test_a_query_of_two_minutes_and_a_copy_behind_a_lock_work(whole):
    cluster, network = whole
    with (
        Router(cluster, network=network, pgbouncer=current_pgbouncer()) as router,
        router.connect() as connection,
        ThreadPoolExecutor(1) as pool,
    ):
        query = pool.submit(connection.execute, "SELECT 1 FROM pg_sleep(125)")
        assert network.at(CLIENT, lambda: copy_behind_a_lock(router.dsn()))
        router.process.send_signal(signal.SIGHUP)
        assert query.result().fetchone() == (1,)
