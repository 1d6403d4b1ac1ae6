"""Pinned clients leave the others a connection. Those beyond the limit get an error that names the remedy."""

import re
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import psycopg
import pytest

from appliance.cli.handlers.dsn_drivers import pooling_note
from appliance.features.router.budget import Budget
from appliance.features.router.hub import Peer
from appliance.features.router.messages import Hello, Status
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


def with_pool_size(rig, size):
    Path(rig.options.directory, "local.ini").write_text(f"default_pool_size = {size}\n")
    rig.follow(sessions=Sessions("report", has_module=True), connections=20)


def test_a_fixed_pool_keeps_one_connection_and_names_the_drivers_options(rig):
    with_pool_size(rig, 3)
    first, second, third = (rig.client() for _ in range(3))
    first.execute("SELECT 1", prepare=True)
    second.execute("LISTEN jobs")
    with pytest.raises(psycopg.errors.TooManyConnections) as refusal:
        rig.client().execute("SELECT 1", prepare=True)
    for line in pooling_note()[1:]:
        (option,) = re.findall(r"[\w:]+=\w+", line)
        assert option in refusal.value.diag.message_primary
    for statement in (
        "LISTEN jobs",
        "SELECT setseed(0)",
        "CREATE TEMP TABLE kept ()",
        f"SET app.large = '{'x' * 4000}'",
    ):
        with pytest.raises(psycopg.errors.TooManyConnections, match="would be pinned for"):
            third.execute(statement)
    assert third.execute("SELECT count(*) FROM pg_prepared_statements").fetchone() == (0,)
    assert read_counts(rig.server.monitor)["refused"] == {("app", "postgres", "pool_full"): 5}
    first.execute("SELECT 2", prepare=True)
    second.execute("UNLISTEN jobs")
    third.execute("SELECT 1", prepare=True)
    assert rig.pins() == ["prepare", "prepare"]


def test_short_statements_of_many_clients_wait_their_turn_in_a_fixed_pool(rig):
    def work(client):
        for _ in range(10):
            client.execute("SELECT 1", prepare=True)
            time.sleep(0.01)
            client.execute("DEALLOCATE ALL")

    with_pool_size(rig, 3)
    clients = [rig.client() for _ in range(9)]
    with ThreadPoolExecutor(len(clients)) as pool:
        list(pool.map(work, clients))
    assert rig.pins() == []


@pytest.mark.slow
def test_three_times_as_many_clients_as_connections_are_served_or_refused(rig):
    def prepares(client):
        with suppress(psycopg.errors.TooManyConnections):
            return bool(client.execute("SELECT 1", prepare=True))
        return False

    member = Member(rig, 77)
    clients = [rig.client() for _ in range(3 * 77)]
    with ThreadPoolExecutor(len(clients)) as pool:
        assert sum(member.run(lambda: list(pool.map(prepares, clients)))) == 70
        others = [rig.client() for _ in range(2 * 77)]
        assert all(member.run(lambda: list(pool.map(lambda client: client.execute("SELECT 2"), others))))
