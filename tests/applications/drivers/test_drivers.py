"""Real drivers and pools get their own answers through a deployment and a switchover."""

import os
import subprocess
from collections import Counter
from contextlib import contextmanager

import pytest

from tests.applications.clients import running
from tests.applications.drivers import workload
from tests.applications.drivers.cases import DRIVERS, LIB_PQ, SOCKET_ERRORS
from tests.applications.drivers.packages import java
from tests.applications.pins import Pins
from tests.harness.cluster import Cluster
from tests.harness.operating import do
from tests.harness.router import Router, current_pgbouncer

pytestmark = pytest.mark.timeout(1200)
SWITCHOVERS = int(os.environ.get("APPLIANCE_TEST_SWITCHOVERS", "1"))
ROLES = {"session": "session", "pooled": "rw", "unpinned": "rw"}
STALE = ("cached plan must not change result type", "cached statement plan is invalid")
"""A direct connection gives this when a statement is used after a change of its columns."""
CONNECTIONS = 10
"""of the largest pool"""


class Site:
    def __init__(self, cluster, router):
        self.cluster = cluster
        self.router = router

    def printed(self, port, form):
        route = ("--via", "router", "--router", f"127.0.0.1:{self.router.port}", "--role", ROLES[port])
        done = self.cluster.primary().command("dsn", *route, "--format", form)
        assert done.returncode == 0, done
        return done

    def printed_string(self, port, form):
        return self.printed(port, form).stdout.strip()

    def running(self, driver, port, **options):
        """The port `unpinned` is the pooled one, with the option that `dsn` prints."""
        self.cluster.wait_whole().order(workload.TABLES, "app")
        printed = self.printed(port, driver.form)
        url = printed.stdout.strip()
        if port == "unpinned":
            assert driver.option in printed.stdout + printed.stderr
            url += driver.option if driver.option.startswith("&") else ""
        else:
            url = url.replace("&prepareThreshold=0", "")
        return workload.running(driver, url, unpinned=port == "unpinned", **options)

    def deploy(self, clients):
        for change in workload.DEPLOYMENT:
            for client in workload.CLIENTS:
                self.cluster.primary().order(f"ALTER TABLE label{client} {change}", "app")
            clients.await_progress()

    def switch_over(self):
        old = self.cluster.wait_whole()
        old.mark_log()
        do(old, "switchover")
        assert self.cluster.wait_whole() is not old
        assert [each for each in old.logged("sessions.drained") if each["problem"]] == []


@pytest.fixture(scope="module")
def site():
    pgbouncer = current_pgbouncer()
    with Cluster() as cluster, Router(cluster.up(), pgbouncer=pgbouncer) as router:
        # Otherwise, a client mostly gets its last server connection again.
        (router.directory / "local.ini").write_text("server_round_robin = 1\n")
        cluster.wait_until(lambda: router.setting("server_round_robin") == "1", 30, "it is loaded")
        yield Site(cluster, router)


def cases(*ports):
    return [
        pytest.param(driver, port, id=f"{driver.name}-{port}")
        for driver in DRIVERS
        for port in ports
        if driver.option or port != "unpinned"
    ]


def other_than(texts, operations):
    return {each.error for each in operations if not any(text.lower() in each.error.lower() for text in texts)}


@pytest.mark.parametrize(("driver", "port"), cases(*ROLES))
def test_answers_and_outcomes_are_right_through_a_deployment(site, driver, port, record_property):
    pins = Pins(site.cluster.wait_whole(), "app")
    with site.running(driver, port) as clients:
        assert not clients.failed
        with running([pins]):
            site.deploy(clients)
        deployed = len(clients.failed)
        for _ in range(SWITCHOVERS):
            site.switch_over()
            clients.await_progress()
    stale, closed = clients.failed[:deployed], clients.failed[deployed:]
    outcome = f"{len(clients.operations)} operations, {len(stale)} failed in the deployment, {len(closed)} after it"
    record_property("figure", f"{driver.name}, {port} port: {outcome}")
    print(outcome, *Counter(each.error for each in clients.failed).items(), sep="\n  ")

    assert not clients.misled
    clients.expect_reported_data(site.cluster.primary())
    assert not other_than(STALE, stale)
    assert len(stale) <= 2 * len(workload.CLIENTS) * CONNECTIONS, "each statement fails once for each change"
    assert not [each for each in closed if each.answers and other_than(STALE, [each])], "a transaction was cut"
    is_kept = port == "session" or "prepare" in pins.most
    assert not other_than((*driver.errors, *SOCKET_ERRORS, *STALE) if is_kept else (), closed)
    assert set(pins.most) <= {"unnamed_statement", *["prepare"] * (port == "pooled")}
    assert "prepare" in pins.most or not (port == "pooled" and driver.keeps_statements)


class TestSmallPool:
    @pytest.fixture(scope="class", autouse=True)
    @classmethod
    def small(cls, site):
        local, size = site.router.directory / "local.ini", str(len(workload.CLIENTS) // 3)
        before = local.read_text()
        local.write_text(f"{before}default_pool_size = {size}\n")
        site.cluster.wait_until(lambda: site.router.setting("default_pool_size") == size, 30, "it is loaded")
        yield
        local.write_text(before)
        site.cluster.wait_until(lambda: site.router.setting("default_pool_size") != size, 30, "it is loaded")

    @pytest.mark.parametrize(("driver", "port"), cases("pooled", "unpinned"))
    def test_three_times_as_many_clients_work_or_learn_the_option(self, site, driver, port):
        is_refused = port == "pooled" and driver.keeps_statements
        with site.running(driver, port, awaits_progress=not is_refused) as clients:
            if is_refused:
                site.cluster.wait_until(lambda: clients.failed, 30, "a client is refused")
        assert not clients.misled
        if is_refused:  # the error ends the connection, which some drivers report for their next statement too
            assert any(driver.option.lstrip("&") in each.error for each in clients.failed)
        assert not other_than((driver.option.lstrip("&"), *driver.errors) if is_refused else (), clients.failed)


@contextmanager
def jdbc_listener(url):
    """Yield a function that gives Listener.java a line, and returns its answer."""

    def ask(line):
        print(line, file=process.stdin, flush=True)
        return process.stdout.readline().rstrip("\n")

    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with subprocess.Popen(java("Listener.java"), env=os.environ | {"DATABASE_URL": url}, **pipes) as process:
        try:
            yield ask
        finally:
            process.kill()


@pytest.mark.parametrize("port", ["session", "pooled"])
def test_pgjdbc_gets_notifications_until_a_switchover_ends_its_session(site, port):
    def notify(payload):
        with site.router.connect() as sender:
            sender.execute("SELECT pg_notify('news', %s)", [payload])

    statements = ("LISTEN news", "SELECT 1", "SET work_mem = '5MB'", "SELECT pg_advisory_lock(1)", "BEGIN; COMMIT")
    with site.running(LIB_PQ, "pooled") as neighbors, jdbc_listener(site.printed_string(port, "jdbc")) as ask:
        for number, statement in enumerate(statements):
            assert ask(statement) == ""
            assert ask("poll") == ""
            notify(f"awaited{number}")
            assert ask("wait") == f"awaited{number}"
            notify(f"polled{number}")
            assert site.cluster.wait_until(lambda: ask("poll"), 30, "it is notified") == f"polled{number}"
        site.switch_over()
        assert ask("wait").startswith("error 57P01")
    assert not neighbors.misled


def test_pgjdbc_can_poll_while_other_state_pins_it(site):
    with jdbc_listener(site.printed_string("pooled", "jdbc")) as ask:
        for statement in ("SELECT pg_advisory_lock(2)", "LISTEN news", "UNLISTEN news", "SELECT pg_advisory_unlock(2)"):
            assert (statement, ask(statement), ask("poll")) == (statement, "", "")


def test_lib_pq_loses_its_statements_without_the_module(site):
    """The workload does need the pin. This is the last test, because it leaves the pool unprotected."""
    do(site.cluster.wait_whole(), "config", "set", "pooled_sessions=off")
    site.cluster.wait_until(lambda: "pooled_sessions is off" in site.router.log(), 60, "the router knows")
    with site.running(LIB_PQ, "pooled") as clients:
        first, *_ = site.cluster.wait_until(lambda: clients.failed, 60, "a Bind reaches another server connection")
    assert "unnamed prepared statement does not exist" in first.error
