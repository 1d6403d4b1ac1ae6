"""Pinned clients, from the module of a real cluster to its router, its PgBouncer and its commands."""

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


def problems(cluster):
    return {each["code"]: each["message"] for each in cluster.primary().view()["problems"]}


def test_a_members_pool_refuses_the_last_pin_and_that_raises_the_verdict(own):
    dsn = pooler(own)
    with ExitStack() as stack:
        connect(stack, dsn).execute("SELECT 1", prepare=True)

        def reported():
            with pytest.raises(psycopg.errors.TooManyConnections, match="prepare_threshold=None"):
                connect(stack, dsn).execute("SELECT 1", prepare=True)
            return problems(own).get("sessions.pool_pinned")

        assert "too many are pinned" in own.wait_until(reported, 30, "it is reported")
        assert own.primary().command("status", "--exit-code").returncode == 10
        assert connect(stack, dsn).execute("SELECT 2").fetchone() == (2,)
    own.wait_until(lambda: "sessions.pool_pinned" not in problems(own), 60, "it has ended")


def test_a_port_on_which_clients_wait_raises_the_verdict(own, router):
    (router.directory / "local.ini").write_text("default_pool_size = 1\n")
    own.wait_until(lambda: router.setting("default_pool_size") == "1", 30, "it is loaded")
    own.wait_until(lambda: not router.show("SERVERS"), 30, "the earlier connections are closed")
    with ExitStack() as stack, ThreadPoolExecutor(1) as pool:
        with router.connect() as pinned:
            pinned.execute("SELECT setseed(0)")
            request = pool.submit(connect(stack, router.dsn()).execute, "SELECT 1")
            own.wait_until(lambda: "router.not_serving" in problems(own), 30, "it is reported")
            assert own.primary().command("status", "--exit-code").returncode == 10
            own.wait_until(lambda: "1 are pinned" in own.primary().get("routers")["routers"][0]["problem"], 30, "why")
        request.result(30)
    (router.directory / "local.ini").unlink()
    own.wait_until(lambda: "router.not_serving" not in problems(own), 30, "it has ended")


def test_an_auth_type_that_fails_every_login_is_rejected(own, router):
    (router.directory / "local.ini").write_text("auth_type = trust\nlogfile = own.log\n")
    own.wait_until(lambda: "auth_type" in own.primary().get("routers")["routers"][0]["problem"], 30, "it is reported")
    assert router.server()
    (router.directory / "local.ini").unlink()
