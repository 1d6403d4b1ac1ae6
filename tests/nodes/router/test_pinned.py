"""Pinned clients and migrations, from the module of a real cluster to its router, its PgBouncer and its commands."""

import json
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

import psycopg
import pytest
from psycopg.conninfo import make_conninfo

from tests.harness.cluster import HEAL_LIMIT_S, Cluster
from tests.harness.operating import do
from tests.harness.places import free_ports
from tests.harness.router import Router, current_pgbouncer
from tests.postgres.instance.bouncer import Bouncer
from tests.suite.debian import stable_pgbouncer

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]


@pytest.fixture(scope="module")
def own():
    """Its PgBouncer has pools of two connections."""
    program = stable_pgbouncer()
    with Cluster(1) as cluster, ExitStack() as stack:
        node = cluster["n1"]
        (cluster.pooler_port,) = free_ports(1)
        node.config["pgbouncer"] = {"port": cluster.pooler_port}
        cluster.up()
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("PATH", str(program.parent), prepend=":")
            configuration = node.command("config", "pgbouncer").stdout + "default_pool_size = 2\n"
        stack.callback(Bouncer(node.directory / "pgbouncer", cluster.pooler_port, configuration, program=program).stop)
        yield cluster


@pytest.fixture(scope="module")
def router(own):
    with Router(own, pgbouncer=current_pgbouncer()) as running:
        yield running


def pooler(cluster):
    dsn = make_conninfo(cluster.dsn([cluster["n1"]]), port=cluster.pooler_port, target_session_attrs="any")
    cluster.wait_until(lambda: psycopg.connect(dsn).close() is None, HEAL_LIMIT_S, "it accepts clients")
    return dsn


def connect(stack, dsn, **options):
    return stack.enter_context(closing(psycopg.connect(dsn, autocommit=True, **options)))


def notices(cluster):
    return {each["code"]: each["message"] for each in cluster.primary().view()["notices"]}


def test_pinned_clients_and_refusals_are_shown_and_are_no_alarm(own, router):
    node = own.primary()
    before = notices(own).keys()
    with ExitStack() as stack:
        for statement in ("LISTEN a", "LISTEN b", "SELECT pg_advisory_lock(1)"):
            connect(stack, router.dsn()).execute(statement)

        def listed():
            return json.loads(node.command("router", "list", "-o", "json").stdout)

        own.wait_until(lambda: listed()["routers"][0]["pinned"] == 3, 30, "the router reports them")
        own.wait_until(lambda: "3 clients pinned" in node.command("status").stdout, 30, "the member reports them")
        for command in (("status",), ("router", "list")):
            print(text := node.command(*command).stdout)
            assert "2 for listen: app in app" in text
            assert "1 for advisory_lock: app in app" in text
        assert node.metrics()["appliance_pooled_clients_pinned"] in {1, 2}
        assert notices(own).keys() <= before
    own.wait_until(lambda: not node.view()["pooled_sessions"]["pinned"], 30, "they have left")

    def is_refused():
        with psycopg.connect(router.dsn(), autocommit=True) as client:
            try:
                client.execute("LISTEN a")
            except psycopg.errors.FeatureNotSupported:
                return True
        return False

    do(node, "config", "set", "pooled_sessions=refuse")
    own.wait_until(is_refused, 30, "it is refused")
    refused = [{"role": "app", "database": "app", "reason": "listen", "count": 1}]
    own.wait_until(lambda: listed()["pooled_clients"]["refused"] == refused, 30, "it is counted")
    do(node, "config", "set", "pooled_sessions=pin")
    own.wait_until(lambda: not is_refused(), 30, "it is allowed again")


def test_a_members_pool_that_pinned_clients_fill_is_reported(own):
    dsn = pooler(own)
    with ExitStack() as stack, ThreadPoolExecutor(1) as pool, ExitStack() as workers:
        request = connect(stack, dsn)
        for _ in range(2):
            connect(workers, dsn).execute("LISTEN jobs")
        requests = []

        def reported():
            if not requests or requests[-1].done():  # a reload lets PgBouncer exceed its pool size for a moment
                requests.append(pool.submit(request.execute, "SELECT 1"))
            return notices(own).get("sessions.pool_pinned")

        message = own.wait_until(reported, 30, "it is reported")
        assert "app in app wait in the PgBouncer of n1" in message
        workers.close()
        assert all(each.result(30).fetchone() == (1,) for each in requests)
    own.wait_until(lambda: "sessions.pool_pinned" not in notices(own), 30, "it has ended")


@pytest.mark.parametrize("port", ["router", "member"])
def test_table_swaps_reconnect_only_their_database_and_only_every_few_seconds(own, router, port):
    dsn = pooler(own) if port == "member" else router.dsn()
    with ExitStack() as stack:
        busy, quiet = connect(stack, dsn), connect(stack, dsn, dbname="postgres")
        backends = {busy: set(), quiet: set()}
        swaps = []

        def swap():
            busy.execute("DROP TABLE IF EXISTS swapped; CREATE TABLE swapped (id int)")
            busy.execute("SELECT * FROM swapped WHERE id = %s", [1], prepare=True)
            swaps.append(1)
            for client, seen in backends.items():
                seen.add(client.execute("SELECT pg_backend_pid()").fetchone())
            return len(backends[busy]) > 3

        own.wait_until(swap, 60, "it has reconnected three times")
        assert len(backends[quiet]) == 1
        assert len(swaps) > 10
