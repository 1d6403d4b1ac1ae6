"""Whole applications are used by concurrent clients through a deployment and a switchover, on both kinds of port."""

import shutil
import time
from collections import Counter
from contextlib import contextmanager
from itertools import count

import pytest

from tests.applications.clients import Neighbor, running
from tests.applications.pins import Pins
from tests.applications.whole.application import OperationError
from tests.applications.whole.queues import PgBoss, Procrastinate
from tests.applications.whole.servers import Airflow, Gitea, MediaWiki, Miniflux, PostGraphile, Prefect, Synapse
from tests.harness.cluster import Cluster
from tests.harness.operating import do
from tests.harness.places import fresh_directory
from tests.harness.router import Router, address, current_pgbouncer
from tests.suite.debian import stable_pgbouncer

pytestmark = pytest.mark.timeout(1800)
APPLICATIONS = (Gitea, Miniflux, MediaWiki, Airflow, Procrastinate, Prefect, Synapse, PgBoss, PostGraphile)
ROUTES = {
    "session": ("session", current_pgbouncer),
    "pooled": ("rw", current_pgbouncer),
    "pooled_stable": ("rw", stable_pgbouncer),
}
"""The value of `dsn --role`, and the router's PgBouncer."""
CLIENTS = 4


class User:
    """Stores one new key after another, and never repeats a failed operation."""

    def __init__(self, application, number):
        self.application = application
        self.number = number
        self.stored = []
        self.failed = []
        self.errors = []

    @property
    def steps(self):
        return len(self.stored)

    def run(self, over):
        for attempt in count():
            if over.wait(0.05):
                return
            key = f"user{self.number}key{attempt}"
            text = f"It's the text of {key}, with ü and \\"
            try:
                self.application.store(key, text)
                self.stored.append((key, text))
            except OperationError as error:
                self.failed.append((key, text))
                self.errors.append(f"{key}: {error}")


def errors_of(users):
    return {error for user in users for error in user.errors}


@pytest.fixture(scope="module")
def cluster():
    with Cluster() as cluster:
        yield cluster.up()


@pytest.fixture(scope="module", params=ROUTES)
def route(request):
    return request.param


@pytest.fixture(scope="module")
def router(cluster, route):
    _role, pgbouncer = ROUTES[route]
    with Router(cluster, pgbouncer=str(pgbouncer())) as router:
        # Otherwise, a client mostly gets its last server connection again.
        (router.directory / "local.ini").write_text("server_round_robin = 1\n")
        cluster.wait_until(lambda: router.setting("server_round_robin") == "1", 30, "it is loaded")
        yield router


def printed_string(cluster, *options):
    done = cluster.primary().command("dsn", *options)
    assert done.returncode == 0, done
    return done.stdout.strip()


@contextmanager
def installed(kind, url):
    directory = fresh_directory()
    try:
        with kind(url, directory) as application:
            application.migrate()
            application.start()
            yield application
    finally:
        shutil.rmtree(directory)


def deployment(kind):
    table, column, wider = kind.WIDENED
    changes = ("ADD deployed text DEFAULT 'yes'", f"ALTER {column} TYPE {wider}", "ALTER deployed SET NOT NULL")
    return [f"ALTER TABLE {table} {change}" for change in changes]


@pytest.mark.parametrize("kind", APPLICATIONS, ids=lambda kind: kind.__name__.lower())
def test_an_application_keeps_its_data_through_a_deployment(cluster, router, route, kind, record_property):
    role, _pgbouncer = ROUTES[route]
    is_pooled = role != "session"
    is_kept = not is_pooled or "prepare" in kind.PINS or kind.WRITES_UNLOGGED
    database = f"{kind.__name__.lower()}_{route}"
    old = cluster.wait_whole()
    # Synapse requires the locale C.
    old.order(f"CREATE DATABASE {database} OWNER app TEMPLATE template0 LOCALE 'C'")
    options = ("--via", "router", "--router", f"127.0.0.1:{router.port}", "--role", role)
    url = printed_string(cluster, *options, "--dbname", database)
    neighbors = []
    if is_pooled:
        direct_url = f"postgresql://app:{router.password}@{address(old)}/{database}"
        neighbors = [Neighbor(url, direct_url, number) for number in range(3)]
    pins = Pins(old, database)

    with running([pins, *neighbors]), installed(kind, url) as application:
        application.settle()
        users = [User(application, number) for number in range(CLIENTS)]
        with running(users) as await_progress:
            for _ in range(3):
                await_progress()
            assert not errors_of(users)
            assert not pins.refusals()
            for change in deployment(kind):
                # A migration that waited without end would hold up the second connection of MediaWiki.
                statement = f"SET lock_timeout = '300ms'; {change}"
                cluster.wait_until(lambda statement=statement: old.order(statement, database) or True, 60, change)
                await_progress()
            during_deployment = errors_of(users)
            # On a direct connection too, a kept statement fails once after a change of its columns.
            assert "prepare" in kind.PINS or not during_deployment
            old.mark_log()
            began_s = time.monotonic()
            do(old, "switchover")
            switchover_s = time.monotonic() - began_s
            new = cluster.wait_whole()
            assert new is not old
            pins.node = new
            await_progress()
            during_switchover = errors_of(users) - during_deployment
            for _ in range(3):
                await_progress()
        assert errors_of(users) == during_deployment | during_switchover
        if not kind.NESTS_CONNECTIONS:
            assert not any(drain["problem"] for drain in old.logged("sessions.drained"))
            if not is_kept:
                assert not during_switchover

        application.settle()
        assert is_kept or not application.exits
        acknowledged = sorted(row for user in users for row in user.stored)
        stored = sorted(new.order(kind.STORED, database))
        failed_late = [row for user in users for row in user.failed if kind.QUERIES_AFTER_COMMIT and row in stored]
        assert stored == sorted(acknowledged + failed_late), during_switchover
        assert sorted(application.read()) == stored

        idle_pins = Counter(listen=kind.LISTENERS if is_pooled else 0)
        statements = Counter(prepare=100 * ("prepare" in kind.PINS))
        cluster.wait_until(lambda: pins.now() - statements == idle_pins, 60, "only the expected clients are pinned")
        assert set(pins.most) <= set(kind.PINS if is_pooled else ())
        assert not pins.refusals()
    failed = f"{len(during_deployment)} + {len(during_switchover)} failed"
    outcome = f"{len(acknowledged)} operations, {failed}, switchover in {switchover_s:.1f} s"
    record_property("figure", f"{database}: {outcome}, most pins {dict(pins.most)}")
    print(*during_deployment, *during_switchover, *application.exits, sep="\n")
