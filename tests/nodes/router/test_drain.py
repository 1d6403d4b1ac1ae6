"""A planned stop ends sessions and pinned clients between two transactions, on every port."""

import signal
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

import psycopg
import pytest
from psycopg.conninfo import make_conninfo

from appliance.postgres.util.binaries import find
from tests.harness.cluster import HEAL_LIMIT_S, Cluster
from tests.harness.operating import configured, do, tagged
from tests.harness.outcomes import PIN, Outcomes
from tests.harness.places import free_ports
from tests.harness.router import READ, Router, address, current_pgbouncer
from tests.postgres.instance.bouncer import Bouncer, printed

pytestmark = pytest.mark.timeout(300)
DRAIN_S = 20
"""A stop that takes this long has waited for a client that it should have closed."""


@pytest.fixture(scope="module")
def own():
    """The first two members have a PgBouncer. That of the second is in session mode."""
    program = current_pgbouncer()
    with Cluster(settings={"drain_timeout": f"{DRAIN_S}s", "pooled_sessions": "pin"}) as cluster, ExitStack() as stack:
        cluster.pooler_ports = dict(zip(("n1", "n2"), free_ports(2), strict=True))
        for name, port in cluster.pooler_ports.items():
            cluster[name].config["pgbouncer"] = {"port": port}
        cluster.start()
        cluster.bootstrap()
        for name, own_lines in (("n1", ""), ("n2", "pool_mode = session\n")):
            configuration = printed(cluster[name], program) + own_lines
            directory, port = cluster[name].directory / "pgbouncer", cluster.pooler_ports[name]
            stack.callback(Bouncer(directory, port, configuration, program=program).stop)
        cluster.wait_whole()
        yield cluster


@pytest.fixture
def router(own):
    own.wait_whole()
    with Router(own, pgbouncer=current_pgbouncer()) as running:
        own.wait_until(lambda: running.server("reads") != running.server(), 30, "reads go to a standby")
        yield running
        if running.process.poll() is None:
            running.end()  # a stop would otherwise wait for a lost router


def pooler(cluster, name):
    dsn = make_conninfo(cluster.dsn([cluster[name]]), port=cluster.pooler_ports[name], target_session_attrs="any")
    cluster.wait_until(lambda: psycopg.connect(dsn).close() is None, HEAL_LIMIT_S, "it accepts clients")
    return dsn


def console(cluster, name, command):
    directory = cluster[name].directory / "pgbouncer"
    argv = [find().tool("psql"), "-XAtc", command, f"host={directory} port={cluster.pooler_ports[name]} user=pgbouncer"]
    return subprocess.check_output(argv, cwd="/", user=directory.stat().st_uid, text=True)


def idle(stack, dsn, setup=PIN):
    connection = stack.enter_context(closing(psycopg.connect(dsn, autocommit=True)))
    connection.execute(setup)
    return connection


def is_closed(connection):
    try:
        connection.execute("SELECT 1")
    except psycopg.OperationalError:
        return True
    return False


def reader_of(cluster, router):
    return next(node for node in cluster if address(node) == router.server("reads"))


def timeouts(cluster):
    events = (
        event for node in cluster for name in ("sessions.drained", "pgbouncer.paused") for event in node.logged(name)
    )
    return [event for event in events if event["problem"]]


def switchover(cluster):
    do(cluster.wait_whole(), "switchover")


def restart(cluster):
    primary = cluster.wait_whole()
    do(primary, "restart", primary.name)


def shut_down_every_node(cluster):
    for node in (cluster.wait_whole(), *cluster.standbys()):
        assert node.end(signal.SIGINT) == 0
        node.start()
        cluster.wait_whole()


def restart_every_server(cluster):
    do(cluster.wait_whole(), "restart", "--all", "--rolling")


@pytest.mark.parametrize("work", [switchover, restart, restart_every_server, shut_down_every_node])
def test_no_transaction_is_cut_on_any_port(own, router, work):
    earlier = timeouts(own)
    with ExitStack() as stack:
        kept = [router.dsn("sessions"), router.dsn(), pooler(own, "n1"), pooler(own, "n2")]
        idlers = [idle(stack, dsn) for dsn in kept]
        stateful = [stack.enter_context(Outcomes(dsn, PIN)) for dsn in kept]
        readers = stack.enter_context(Outcomes(router.dsn("reads"), PIN, writes=False))
        pooled = stack.enter_context(Outcomes(router.dsn()))
        members = stack.enter_context(Outcomes(pooler(own, "n1")))
        work(own)
        assert all(map(is_closed, idlers)), "none continues without its lock"
    for clients in (*stateful, readers, pooled, members):
        clients.expect_safe_retries(own.wait_whole())
    assert pooled.closed == []
    assert all(clients.closed for clients in stateful)
    assert timeouts(own) == earlier


def test_the_session_port_of_a_pgbouncer_that_carries_no_settings_is_drained(own):
    earlier = timeouts(own)
    with Router(own, pgbouncer="pgbouncer") as installed:
        with Outcomes(installed.dsn("sessions"), longest_s=1.0) as sessions:
            switchover(own)
        installed.end()
    sessions.expect_safe_retries(own.wait_whole())
    assert timeouts(own) == earlier


def test_a_session_finishes_a_long_transaction_while_a_new_one_waits(own, router):
    old = own.wait_whole()
    with ExitStack() as stack, ThreadPoolExecutor(2) as pool:
        slow, idler = idle(stack, router.dsn("sessions"), "BEGIN"), idle(stack, router.dsn("sessions"))
        stop = pool.submit(switchover, own)
        own.wait_until(lambda: is_closed(idler), 60, "it drains")
        late = pool.submit(router.server, "sessions")
        (key,) = slow.execute("INSERT INTO written SELECT gen_random_uuid() FROM pg_sleep(4) RETURNING id").fetchone()
        assert not late.done()
        slow.execute("COMMIT")
        stop.result()
        assert late.result() == address(own.primary()) != address(old)
    assert own.primary().sql("SELECT count(*) FROM written WHERE id = %s", key) == [(1,)]


@pytest.mark.parametrize("port", ["router", "member"])
def test_a_transaction_that_queries_a_second_connection_finishes(own, router, port):
    dsn = router.dsn() if port == "router" else pooler(own, "n1")
    earlier = timeouts(own)
    with ExitStack() as stack, ThreadPoolExecutor(1) as pool:
        outer, inner = idle(stack, dsn, "BEGIN"), idle(stack, dsn, "SELECT 1")
        probe = idle(stack, dsn)
        stop = pool.submit(switchover, own)
        own.wait_until(lambda: is_closed(probe), 60, "it drains")
        inner.execute("SELECT 1")
        outer.execute("INSERT INTO written DEFAULT VALUES; COMMIT")
        stop.result()
    assert timeouts(own) == earlier


def test_a_longer_transaction_is_cut_and_logged(own, router):
    old = own.wait_whole()
    with configured(own, {"drain_timeout": "1s"}), ExitStack() as stack:
        endless = idle(stack, router.dsn("sessions"), "BEGIN")
        switchover(own)
        assert is_closed(endless)
    do(own.wait_whole(), "config", "set", f"drain_timeout={DRAIN_S}s")
    assert old.logged("sessions.drained")[-1]["problem"] == "1 still had a transaction after drain_timeout"


def test_the_drain_ends_when_its_node_freezes(own, router):
    primary = own.wait_whole()
    with ExitStack() as stack, ThreadPoolExecutor(1) as pool:
        slow, idler = idle(stack, router.dsn("sessions"), "BEGIN"), idle(stack, router.dsn("sessions"))
        stop = pool.submit(primary.command, "restart", primary.name, "--yes")
        own.wait_until(lambda: is_closed(idler), 60, "it drains")
        primary.tell(signal.SIGSTOP)
        try:
            slow.execute("SELECT pg_sleep(1.2)")
            slow.execute("COMMIT")
            assert not is_closed(slow)
        finally:
            primary.tell(signal.SIGCONT)
        stop.result()


def test_a_failover_waits_for_no_session_and_no_pinned_client(own, router):
    old = own.wait_whole()
    with ExitStack() as stack:
        clients = [idle(stack, router.dsn("sessions"), "BEGIN"), idle(stack, pooler(own, "n1"))]
        began_s = time.monotonic()
        do(old, "failover", "--to", own.standbys()[0].name)
        assert time.monotonic() - began_s < DRAIN_S
        assert all(map(is_closed, clients))
    assert own.wait_whole() is not old


def test_a_routers_stop_closes_only_its_own_clients_between_two_transactions(own, router):
    with ExitStack() as stack:
        other = idle(stack, pooler(own, "n1"))
        for port in ("sessions", "writes", "reads"):
            idle(stack, router.dsn(port))
        groups = [
            stack.enter_context(Outcomes(router.dsn(port), setup, writes=port != "reads"))
            for port in ("sessions", "writes", "reads")
            for setup in (PIN, "SELECT 1")
        ]
        began_s = time.monotonic()
        assert router.end() == 0
        assert time.monotonic() - began_s < DRAIN_S
        router.start()
        assert not is_closed(other)
    for clients in groups:
        clients.expect_safe_retries(own.primary())


def test_a_reload_of_the_router_keeps_sessions_and_pinned_clients(own, router):
    with ExitStack() as stack:
        clients = [idle(stack, router.dsn(port)) for port in ("sessions", "writes", "reads")]
        router.process.send_signal(signal.SIGHUP)
        own.wait_until(lambda: router.log().count("router: ready") == 2, 30, "it runs again")
        assert not any(map(is_closed, clients))


def test_a_pinned_reader_does_not_stay_on_an_unfit_standby(own, router):
    standby = reader_of(own, router)
    with ExitStack() as stack:
        idler = idle(stack, router.dsn("reads"))
        readers = stack.enter_context(Outcomes(router.dsn("reads"), PIN, writes=False))
        assert idler.execute(READ).fetchone() == (address(standby),)
        with tagged(own, standby, noloadbalance=True):
            own.wait_until(lambda: is_closed(idler) and readers.closed, 60, "they are closed")
    readers.expect_safe_retries(own.primary())


def test_without_the_module_running_transactions_still_finish(own, router):
    """PgBouncer finds a session only while it is idle."""
    do(own.wait_whole(), "config", "set", "pooled_sessions=off")
    earlier = timeouts(own)
    try:
        own.wait_until(lambda: "pooled_sessions is off" in router.log(), 30, "the router knows")
        with ExitStack() as stack:
            ports = (router.dsn("sessions"), pooler(own, "n2"))
            groups = [stack.enter_context(Outcomes(dsn, longest_s=1.0, pause_s=0.4)) for dsn in ports]
            idlers = [idle(stack, dsn) for dsn in ports]
            began_s = time.monotonic()
            switchover(own)
            assert time.monotonic() - began_s < DRAIN_S
            assert all(map(is_closed, idlers))
        for clients in groups:
            clients.expect_safe_retries(own.primary())
        assert timeouts(own) == earlier
        assert router.setting("server_fast_close", "sessions") == "0"
        assert "server_fast_close|0|" in console(own, "n2", "SHOW CONFIG")
    finally:
        do(own.wait_whole(), "config", "set", "pooled_sessions=pin")
