"""Real drivers and pools get their own answers through a switchover, with the printed string and no option."""

import os
import subprocess
from collections import Counter
from contextlib import contextmanager

import pytest

from tests.applications.drivers import workload
from tests.applications.drivers.cases import DRIVERS, LIB_PQ, SOCKET_ERRORS
from tests.applications.drivers.packages import java
from tests.harness.cluster import Cluster
from tests.harness.operating import do
from tests.harness.router import Router, current_pgbouncer

pytestmark = pytest.mark.timeout(1200)
SWITCHOVERS = int(os.environ.get("APPLIANCE_TEST_SWITCHOVERS", "1"))
ROLES = {"session": "session", "pooled": "rw"}


class Site:
    def __init__(self, cluster, router):
        self.cluster = cluster
        self.router = router

    def printed_string(self, port, form):
        route = ("--via", "router", "--router", f"127.0.0.1:{self.router.port}", "--role", ROLES[port])
        done = self.cluster.primary().command("dsn", *route, "--format", form)
        assert done.returncode == 0, done
        return done.stdout.strip()

    def running(self, driver, port):
        self.cluster.wait_whole().order(workload.TABLES, "app")
        return workload.running(driver, self.printed_string(port, driver.form))

    def switch_over(self):
        old = self.cluster.wait_whole()
        do(old, "switchover")
        assert self.cluster.wait_whole() is not old


@pytest.fixture(scope="module")
def site():
    pgbouncer = current_pgbouncer()
    # A busy test host must not make a transaction outlast the drain.
    with Cluster(settings={"drain_timeout": "20s"}) as cluster, Router(cluster.up(), pgbouncer=pgbouncer) as router:
        # Otherwise, a client mostly gets its last server connection again.
        (router.directory / "local.ini").write_text("server_round_robin = 1\n")
        cluster.wait_until(lambda: router.setting("server_round_robin") == "1", 30, "it is loaded")
        yield Site(cluster, router)


@pytest.mark.parametrize("port", ROLES)
@pytest.mark.parametrize("driver", DRIVERS, ids=lambda driver: driver.name)
def test_answers_and_outcomes_are_right_through_a_switchover(site, driver, port, record_property):
    with site.running(driver, port) as clients:
        assert not clients.failed
        for _ in range(SWITCHOVERS):
            site.switch_over()
            clients.await_progress()
    errors = Counter(operation.error for operation in clients.failed)
    record_property(
        "figure", f"{driver.name}, {port} port: {len(clients.operations)} operations, {errors.total()} failed"
    )
    print(driver.name, port, len(clients.operations), *errors.items(), sep="\n  ")

    assert not clients.misled
    clients.expect_reported_data(site.cluster.primary())
    assert not [operation for operation in clients.failed if operation.answers], "a transaction was cut"
    documented = driver.errors + SOCKET_ERRORS if port == "session" else ()
    assert not [error for error in errors if not any(text.lower() in error.lower() for text in documented)]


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


@pytest.mark.parametrize("port", ROLES)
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
