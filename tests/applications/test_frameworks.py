"""Real frameworks through a real router, compared with a direct connection while other clients share the pool."""

import json
import subprocess
from contextlib import ExitStack, contextmanager

import psycopg
import pytest

from appliance.postgres.util.binaries import find
from tests.applications.cases import ASYNCPG, CASES, DJANGO, HANG_S, RAILS, READERS, STATES
from tests.applications.clients import Neighbor, SecuredTenant, running, share_a_server
from tests.applications.packages import node_frameworks, python_frameworks
from tests.applications.pins import Pins
from tests.harness.cluster import Cluster
from tests.harness.operating import do
from tests.harness.router import Router, address, current_pgbouncer

pytestmark = pytest.mark.timeout(900)
POOL_SIZE = 6
"""It also limits the session port, so no program may keep more connections open."""
PINNED = POOL_SIZE - 2
"""One connection takes no pin, and Rails keeps one for itself."""
TENANTS = ("tenant_a", "tenant_b", "tenant_c")
EMPTY = f"""
    DROP SCHEMA IF EXISTS public, graphile_worker, {", ".join(TENANTS)} CASCADE;
    CREATE SCHEMA public AUTHORIZATION app;
    SET ROLE app;
    CREATE TABLE items (
        id serial PRIMARY KEY,
        name text UNIQUE,
        code integer,
        created timestamptz DEFAULT '2020-01-02 03:04:05+00'
    ) WITH (autovacuum_enabled = off);
    INSERT INTO items (name, code) VALUES ('one', 1), ('two', 2), ('three', 3);
"""


class Site:
    """A cluster and its router. A port is `direct` or one of the router's."""

    def __init__(self, cluster, router):
        self.cluster = cluster
        self.router = router

    def url(self, port):
        if port == "direct":
            return f"postgresql://app:{self.router.password}@{address(self.cluster.primary())}/app"
        return self.router.dsn(port)

    def sql(self, statement):
        return self.cluster.primary().order(statement, "app")

    def run(self, program, port, *words):
        return program.run(self.url(port), self.url("direct"), *words)

    def output(self, program, port, *words):
        done = self.run(program, port, *words)
        assert done.returncode == 0, f"{port}: {done.stdout[-1000:]}{done.stderr[-3000:]}"
        assert done.stdout
        assert "pooled connection" not in done.stderr
        return done.stdout

    def result(self, program, port, *words):
        """Run a program on a fresh schema. Return its output and the definitions that it leaves."""
        self.sql(EMPTY)
        output = self.output(program, port, *words)
        dump = subprocess.check_output([find().tool("pg_dump"), "--schema-only", self.url("direct")], text=True)
        # The lines \restrict and \unrestrict have a random key.
        return output.splitlines(), [line for line in dump.splitlines() if not line.startswith("\\")]

    @contextmanager
    def neighbors(self, port="writes"):
        direct_url = self.url("direct")
        clients = [Neighbor(self.url(port), direct_url, number) for number in range(POOL_SIZE + 1)]
        with running(clients):
            yield
        assert share_a_server(clients)


@pytest.fixture(scope="module")
def site():
    python_frameworks()
    node_frameworks()
    pgbouncer = current_pgbouncer()
    with Cluster() as cluster:
        cluster.start()
        cluster.bootstrap()
        cluster.wait_whole()
        with Router(cluster, pgbouncer=pgbouncer) as router:
            (router.directory / "local.ini").write_text(f"default_pool_size = {POOL_SIZE}\n")
            for port in ("writes", "reads"):
                cluster.wait_until(
                    lambda port=port: router.setting("default_pool_size", port) == str(POOL_SIZE), 30, "it is loaded"
                )
            yield Site(cluster, router)


@pytest.mark.parametrize("case", CASES, ids=str)
def test_both_ports_give_the_direct_result(site, case):
    direct = site.result(case.program, "direct", case.work)
    pins = Pins(site.cluster.primary(), "app")
    refusals = pins.refusals()
    with site.neighbors(), running([pins]):
        assert site.result(case.program, "writes", case.work) == direct
        assert site.result(case.program, "sessions", case.work) == direct
    # An unnamed statement pins only for one round trip.
    assert set(pins.most) <= {case.state, "unnamed_statement", *["prepare"] * case.keeps_statements}
    assert pins.refusals() == refusals


class TestRefusal:
    @pytest.fixture(scope="class", autouse=True)
    @classmethod
    def refusing(cls, site):
        def refuses(connection):
            try:
                connection.execute("PREPARE probe AS SELECT; DEALLOCATE probe")
            except psycopg.errors.FeatureNotSupported:
                return True
            except psycopg.errors.TooManyConnections:  # the pool's last connection
                return False
            return False

        def answers():
            """Occupy the whole pool, so that every server connection answers."""
            with ExitStack() as stack:
                connections = [stack.enter_context(site.router.connect()) for _ in range(POOL_SIZE)]
                for connection in connections:
                    stack.enter_context(connection.transaction(force_rollback=True))
                return set(map(refuses, connections))

        def switch_to(mode):
            do(site.cluster.primary(), "config", "set", f"pooled_sessions={mode}")
            site.cluster.wait_until(lambda: answers() == {mode == "refuse"}, 60, f"the whole pool follows {mode}")

        switch_to("refuse")
        yield
        switch_to("pin")

    @pytest.mark.parametrize("case", [case for case in CASES if not case.state], ids=str)
    def test_work_without_state_gives_the_direct_result(self, site, case):
        direct = site.result(case.program, "direct", case.work)
        with site.neighbors():
            assert site.result(case.program, "writes", case.work) == direct

    @pytest.mark.parametrize("case", [case for case in CASES if case.state], ids=str)
    def test_state_that_would_pin_gets_a_clear_error(self, site, case):
        with site.neighbors():
            site.sql(EMPTY)
            done = site.run(case.program, "writes", case.work)
            assert done.returncode != 0
            error = f"{STATES[case.state]} does not work on a pooled connection; it needs the session port"
            assert error in done.stderr
            if case.option:
                direct = site.result(case.program, "direct", case.work)
                assert site.result(case.program, "writes", case.work, case.option) == direct


@pytest.mark.parametrize("program", READERS, ids=lambda program: program.file.split("/")[0])
def test_the_read_port_gives_the_direct_result(site, program):
    site.sql(EMPTY)
    ((written,),) = site.sql("SELECT pg_current_wal_lsn()::text")
    replayed = f"SELECT pg_last_wal_replay_lsn() >= '{written}'"
    standbys = site.cluster.standbys()
    site.cluster.wait_until(lambda: all(node.order(replayed)[0][0] for node in standbys), 60, "the standbys replay")
    site.cluster.wait_until(lambda: site.router.server("reads") in map(address, standbys), 60, "reads go to a standby")
    with site.neighbors("reads"):
        assert site.output(program, "reads", "reads") == site.output(program, "direct", "reads")


@contextmanager
def started(program, url, *words):
    with program.start(url, *words) as process:
        try:
            yield process
        finally:
            process.kill()


@pytest.mark.parametrize("program", [RAILS, ASYNCPG], ids=["rails", "asyncpg"])
@pytest.mark.parametrize(
    ("change", "code", "changed"),
    [("ADD note text DEFAULT 'none'", 1, {"note": "none"}), ("ALTER code TYPE text", "1", {"code": "1"})],
    ids=["new-column", "new-type"],
)
def test_new_connections_succeed_after_a_migration(site, program, change, code, changed):
    def probe(code):
        """Run the statement on as many server connections as can be pinned."""
        print(json.dumps([site.url("writes"), PINNED, code]), file=process.stdin, flush=True)
        return json.loads(process.stdout.readline())

    site.sql(EMPTY)
    row = {"id": 1, "name": "one", "code": 1}
    with site.neighbors(), started(program, site.url("writes"), "probe") as process:
        assert probe(1) == [row] * PINNED
        with site.router.connect("sessions") as migration:
            migration.execute(f"ALTER TABLE items {change}")
        assert probe(code) == [row | changed] * PINNED


def test_tenants_keep_their_rows_through_a_switchover_and_a_rolling_restart(site):
    def orders(tenant):
        return site.sql(f"SELECT id, owner FROM {tenant}.shop_order ORDER BY id")

    def await_orders():
        goals = {tenant: len(orders(tenant)) + 10 for tenant in TENANTS}
        site.cluster.wait_until(
            lambda: all(len(orders(tenant)) >= goal for tenant, goal in goals.items()), 60, "every tenant writes"
        )

    def start_times():
        return {node.order("SELECT pg_postmaster_start_time()")[0][0] for node in site.cluster.nodes.values()}

    site.result(DJANGO, "writes", "migrations")
    site.sql(f"SET ROLE app; {SecuredTenant.TABLE}")
    written = {tenant: [number for number, _ in orders(tenant)] for tenant in TENANTS}
    url = site.url("writes")
    secured = [SecuredTenant(url, name) for name in TENANTS]
    with site.neighbors(), running(secured) as await_secured, ExitStack() as stack:
        # By default, django-tenants sets search_path before each query. With this option, it sets it once.
        variants = ([], ["TENANT_LIMIT_SET_CALLS"])
        servers = [stack.enter_context(started(DJANGO, url, "tenants", *options)) for options in variants]
        assert [server.stdout.readline() for server in servers] == ["started\n"] * len(servers)
        await_orders()

        old = site.cluster.wait_whole()
        do(old, "switchover")
        assert site.cluster.wait_whole() is not old
        await_orders()
        await_secured()

        before = start_times()
        done = site.cluster.primary().command("restart", "--all", "--rolling", "--yes", limit_s=240)
        assert done.returncode == 0, done
        site.cluster.wait_whole()
        assert start_times().isdisjoint(before)
        await_orders()

        for server in servers:
            report, _ = server.communicate(timeout=HANG_S)
            assert server.returncode == 0
            for tenant, numbers in json.loads(report).items():
                assert numbers
                written[tenant] += numbers

    for tenant in TENANTS:
        assert orders(tenant) == [(number, tenant) for number in sorted(written[tenant])]
    stored = site.sql("SELECT tenant, writer, count(*) FROM secrets GROUP BY 1, 2 ORDER BY 1")
    assert stored == [(client.name, client.name, client.steps) for client in secured]
