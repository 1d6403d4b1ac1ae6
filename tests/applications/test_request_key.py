"""Run the manual's recipe for a commit with an unknown outcome, as it is printed there."""

import re
import select
import signal
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from socketserver import BaseRequestHandler, ThreadingTCPServer
from threading import Event, Thread
from uuid import uuid4

import psycopg
import pytest
from psycopg.conninfo import conninfo_to_dict, make_conninfo

from tests.harness.cluster import Cluster
from tests.harness.processes import send
from tests.harness.router import Router, current_pgbouncer

pytestmark = pytest.mark.timeout(300)
PAGE = Path(__file__).parents[2] / "docs/how-to/connect-applications.md"
PORTS = ("sessions", "writes")


def code_block(language):
    (code,) = re.findall(rf"(?s)```{language}\n(.*?)```", PAGE.read_text())
    return code


@pytest.fixture(scope="module")
def run_once():
    names = {}
    exec(code_block("python"), names)
    return names["run_once"]


@pytest.fixture(scope="module")
def cluster():
    with Cluster() as cluster:
        yield cluster.up()


@pytest.fixture(scope="module")
def router(cluster):
    with Router(cluster, pgbouncer=current_pgbouncer()) as router:
        with router.connect("sessions") as connection:
            connection.execute(code_block("sql"))
            connection.execute("CREATE TABLE payments (request uuid)")
        yield router


class Payment:
    """Work that must not happen twice."""

    def __init__(self):
        self.key = uuid4()
        self.transactions = []

    def __call__(self, connection):
        insert = "INSERT INTO payments VALUES (%s) RETURNING pg_current_xact_id()::text"
        self.transactions += connection.execute(insert, [self.key]).fetchone()

    def stored(self, cluster):
        return cluster.primary().sql("SELECT count(*) FROM payments WHERE request = %s", self.key)[0][0]


@contextmanager
def losing_an_answer(dsn):
    """Yield a string whose first connection breaks in place of the answer to its COMMIT."""
    lost = Event()

    class Relay(BaseRequestHandler):
        def handle(self):
            with socket.create_connection(("127.0.0.1", int(conninfo_to_dict(dsn)["port"]))) as server:
                other = {server: self.request, self.request: server}
                while True:
                    source = select.select(list(other), [], [])[0][0]
                    data = source.recv(65536)
                    if not data:
                        return
                    if source is server and b"COMMIT\0" in data and not lost.is_set():
                        lost.set()
                        return
                    other[source].sendall(data)

    with ThreadingTCPServer(("127.0.0.1", 0), Relay) as relay:
        Thread(target=relay.serve_forever).start()
        try:
            yield make_conninfo(dsn, port=relay.server_address[1])
        finally:
            relay.shutdown()
    assert lost.is_set()


@pytest.mark.parametrize("port", PORTS)
def test_a_commit_whose_answer_was_lost_is_not_repeated(cluster, router, run_once, port):
    payment = Payment()
    with losing_an_answer(router.dsn(port)) as dsn:
        assert run_once(dsn, payment.key, payment) is False
    assert payment.stored(cluster) == 1


@pytest.mark.parametrize("port", PORTS)
@pytest.mark.parametrize("first_commits", [True, False])
def test_a_retry_waits_for_the_attempt_that_still_runs(cluster, router, run_once, port, first_commits):
    payment = Payment()
    waiting = "SELECT 1 FROM pg_locks WHERE locktype = 'transactionid' AND NOT granted"
    with ThreadPoolExecutor() as threads, psycopg.connect(router.dsn(port)) as first:
        first.execute("INSERT INTO requests (key) VALUES (%s)", [payment.key])
        payment(first)
        retry = threads.submit(run_once, router.dsn(port), payment.key, payment)
        cluster.wait_until(lambda: cluster.primary().order(waiting), 60, "the retry waits")
        if first_commits:
            first.commit()
        else:
            first.rollback()
        assert retry.result() is not first_commits
    assert payment.stored(cluster) == 1


def test_a_failover_loses_a_transaction_that_pg_xact_status_then_calls_committed(cluster, router, run_once):
    old = cluster.wait_whole()
    walsenders = old.order("SELECT pid FROM pg_stat_replication")
    payment = Payment()

    def pay_and_lose_the_first_primary(connection):
        payment(connection)
        if len(payment.transactions) == 1:
            old.lose_host()

    for (pid,) in walsenders:
        send(pid, signal.SIGSTOP)  # no standby must learn of the transaction's ID
    assert run_once(router.dsn("sessions"), payment.key, pay_and_lose_the_first_primary) is True
    assert payment.stored(cluster) == 1

    lost, _repeated = payment.transactions
    with router.connect("sessions") as connection:
        while connection.execute("SELECT pg_current_xact_id() < %s::xid8", [lost]).fetchone()[0]:
            pass
        assert connection.execute("SELECT pg_xact_status(%s::xid8)", [lost]).fetchone() == ("committed",)
