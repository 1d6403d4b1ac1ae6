"""Pinned clients leave the others a connection, within a bound. A migration reconnects only its own database."""

import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import psycopg
import pytest

from appliance.features.router.budget import Budget
from appliance.features.router.hub import Peer
from appliance.features.router.messages import Hello, Status
from appliance.ha.model.session_module import ALL_DATABASES
from appliance.node.routing.sessions import Sessions
from appliance.postgres.client.session_clients import read_counts, read_pinned_pids
from tests.lab.host import wait_until


class Member:
    """Passes the endpoint's usage through a member's budget, and the module's pinned backends to the endpoint."""

    def __init__(self, rig, connections):
        self.rig, self.budget = rig, Budget()
        self.budget.total = connections
        rig.follow(sessions=Sessions("report", has_module=True), connections=connections)

    def step(self):
        usage = {"writes": self.rig.endpoint().usage}
        peer = Peer(Hello("token", "", "1", "", reports_usage=True), "", object(), 0.0, Status(usage=usage))
        grant = self.budget.grant([peer])[peer.key]
        self.rig.follow(
            connections=grant.connections["writes"],
            returns_idle="writes" in grant.return_idle,
            sessions_full="writes" in grant.sessions_full,
            pinned=pinned(self.rig),
        )

    def until(self, is_reached, what):
        wait_until(lambda: self.step() or is_reached(), 60, what)

    def run(self, work):
        with ThreadPoolExecutor(1) as pool:
            result = pool.submit(work)
            self.until(result.done, "the client is served")
            return result.result()


def pinned(rig):
    return frozenset(read_pinned_pids(rig.server.monitor).get("app", ()))


def listener(rig):
    client = rig.client()
    client.execute("LISTEN jobs")
    return client


def servers(rig):
    return len(rig.console().servers())


def hears(rig, clients):
    rig.administer("NOTIFY jobs")
    return all(list(client.notifies(timeout=20, stop_after=1)) for client in clients)


@pytest.mark.parametrize("grant", [1, pytest.param(2, marks=pytest.mark.slow)])
def test_a_small_pool_serves_requests_beside_its_listening_workers(rig, grant):
    rig.follow(sessions=Sessions("report", has_module=True), connections=grant)
    request = rig.client()
    workers = [listener(rig) for _ in range(grant)]
    with ThreadPoolExecutor(1) as pool:
        result = pool.submit(lambda: request.execute("SELECT 1").fetchone())
        wait_until(lambda: rig.endpoint().waiting == 1, 20, "the workers have the whole pool")
        rig.follow(pinned=pinned(rig))
        assert result.result(30) == (1,)
    assert (servers(rig), rig.endpoint().warning, hears(rig, workers)) == (grant + 1, "", True)
    assert read_counts(rig.server.monitor)["pinned"] == {("app", "postgres", "listen"): grant}


@pytest.mark.slow
def test_a_shrinking_grant_takes_only_the_unpinned_connections(rig):
    member = Member(rig, 40)
    workers = [listener(rig) for _ in range(20)]
    member.until(lambda: rig.endpoint().usage.pinned == 20, "the router knows them")
    requests = [rig.client() for _ in range(6)]
    with ThreadPoolExecutor(6) as pool:
        list(pool.map(lambda client: client.execute("SELECT pg_sleep(1)"), requests))
    assert servers(rig) > 21
    rig.follow(connections=3, returns_idle=True)
    wait_until(lambda: servers(rig) <= 21, 20, "it has shrunk")
    assert requests[0].execute("SELECT 1").fetchone() == (1,)
    assert hears(rig, workers)


@pytest.mark.slow
def test_pins_are_refused_only_when_they_have_filled_the_share_and_the_pool(rig):
    member = Member(rig, 8)
    request = rig.client()
    workers = [member.run(lambda: listener(rig)) for _ in range(7)]
    member.until(lambda: rig.route.sessions_full and rig.endpoint().usage.pinned == 7, "the share is used up")
    workers.append(member.run(lambda: listener(rig)))
    assert rig.endpoint().warning == "", "no client has had to wait yet"

    while True:  # the pool may have had a connection to spare
        assert member.run(lambda: request.execute("SELECT 1").fetchone()) == (1,)
        try:
            workers.append(member.run(lambda: listener(rig)))
        except psycopg.errors.FeatureNotSupported:
            break
        assert len(workers) <= 9
    assert "pinned clients have filled a pool for writes" in rig.endpoint().warning
    for _ in range(20):
        with pytest.raises(psycopg.errors.FeatureNotSupported):
            request.execute("LISTEN jobs")
    assert (servers(rig), hears(rig, workers)) == (len(workers) + 1, True)
    assert read_counts(rig.server.monitor)["refused"] == {("app", "postgres", "listen"): 21}

    for worker in workers[2:]:
        worker.close()
    member.until(lambda: not rig.endpoint().warning, "there is room again")
    assert hears(rig, [*workers[:2], listener(rig)])


@pytest.mark.slow
def test_short_pins_that_fill_the_pool_wait_their_turn(rig):
    member = Member(rig, 4)
    clients = [rig.client() for _ in range(12)]
    until_s = time.monotonic() + 10

    def work(client):
        while time.monotonic() < until_s:
            client.execute("SELECT pg_advisory_lock_shared(1)")
            time.sleep(0.3)
            client.execute("SELECT pg_advisory_unlock_shared(1)")

    with ThreadPoolExecutor(len(clients)) as pool:
        member.run(lambda: list(pool.map(work, clients)))
    assert read_counts(rig.server.monitor)["refused"] == {}


def test_a_migration_reconnects_only_its_database(rig):
    name = 'mail "box"'
    rig.administer('CREATE DATABASE "mail ""box"""')
    with closing(psycopg.connect(rig.dsn(), dbname=name, autocommit=True)) as mail:
        clients = rig.client(), mail

        def replaced(migrations):
            before = [client.execute("SELECT pg_backend_pid()").fetchone() for client in clients]
            rig.follow(migrations=migrations)
            after = [client.execute("SELECT pg_backend_pid()").fetchone() for client in clients]
            return [old != new for old, new in zip(before, after, strict=True)]

        assert replaced({name: 1}) == [False, True]
        assert replaced({name: 1, "postgres": 1}) == [True, False]
        assert replaced({"postgres": 1, "unused": 1}) == [False, False]
        assert replaced({ALL_DATABASES: 9}) == [True, True]
