"""Whole applications are migrated and used by concurrent clients through a switchover, on both kinds of port."""

import shutil
from contextlib import contextmanager, nullcontext
from itertools import count

import pytest

from tests.applications.clients import Neighbor, running
from tests.applications.whole.application import OperationError
from tests.applications.whole.queues import PgBoss, Procrastinate
from tests.applications.whole.servers import Airflow, Gitea, MediaWiki, Miniflux, Prefect, Synapse
from tests.harness.cluster import Cluster
from tests.harness.operating import do
from tests.harness.places import fresh_directory
from tests.harness.router import Router, address, current_pgbouncer

pytestmark = pytest.mark.timeout(1800)
APPLICATIONS = (Gitea, Miniflux, MediaWiki, Airflow, Procrastinate, Prefect, Synapse, PgBoss)
ROLES = {"session": "session", "pooled": "rw"}
CLIENTS = 4


class User:
    """Stores one new key after another, and never repeats a failed operation."""

    def __init__(self, application, number):
        self.application = application
        self.number = number
        self.stored = []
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
                self.errors.append(f"{key}: {error}")


def errors_of(users):
    return {error for user in users for error in user.errors}


@pytest.fixture(scope="module")
def site():
    pgbouncer = current_pgbouncer()
    # A busy test host must not make a transaction outlast the drain.
    with Cluster(settings={"drain_timeout": "20s"}) as cluster, Router(cluster.up(), pgbouncer=pgbouncer) as router:
        # Otherwise, a client mostly gets its last server connection again.
        (router.directory / "local.ini").write_text("server_round_robin = 1\n")
        cluster.wait_until(lambda: router.setting("server_round_robin") == "1", 30, "it is loaded")
        yield cluster, router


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


@pytest.mark.parametrize("port", ROLES)
@pytest.mark.parametrize("kind", APPLICATIONS, ids=lambda kind: kind.__name__.lower())
def test_an_application_keeps_its_data_through_a_switchover(site, kind, port, record_property):
    cluster, router = site
    database = f"{kind.__name__.lower()}_{port}"
    old = cluster.wait_whole()
    # Synapse requires the locale C.
    old.order(f"CREATE DATABASE {database} OWNER app TEMPLATE template0 LOCALE 'C'")
    route = ("--via", "router", "--router", f"127.0.0.1:{router.port}", "--role", ROLES[port])
    url = printed_string(cluster, *route, "--dbname", database)
    neighbors = []
    if port == "pooled":
        direct_url = f"postgresql://app:{router.password}@{address(old)}/{database}"
        neighbors = [Neighbor(url, direct_url, number) for number in range(3)]

    with running(neighbors) if neighbors else nullcontext(), installed(kind, url) as application:
        application.settle()
        users = [User(application, number) for number in range(CLIENTS)]
        with running(users) as await_progress:
            for _ in range(3):
                await_progress()
            assert not errors_of(users)
            do(old, "switchover")
            new = cluster.wait_whole()
            assert new is not old
            await_progress()
            during_switchover = errors_of(users)
            exits = application.restart_workers()
            for _ in range(3):
                await_progress()
        assert errors_of(users) == during_switchover
        if port == "pooled" and not kind.PINNED:
            assert not during_switchover | exits

        application.settle()
        acknowledged = sorted(row for user in users for row in user.stored)
        assert sorted(new.order(kind.STORED, database)) == acknowledged, during_switchover
        assert sorted(application.read()) == acknowledged
    record_property("figure", f"{database}: {len(acknowledged)} operations, {len(during_switchover)} failed")
    print(*during_switchover, *exits, sep="\n")
