"""Clients on a member's host, from where a Citus database requires the node's certificate."""

import json

import psycopg
import pytest

from tests.harness.citus import citus_groups, refusal
from tests.harness.node import APPLICATION
from tests.harness.places import free_ports
from tests.postgres.instance.bouncer import Bouncer, printed
from tests.suite.servers import citus_bin_dir

pytestmark = pytest.mark.timeout(600)
GROUP = "SELECT groupid FROM pg_dist_local_group"


@pytest.fixture(scope="module")
def pair():
    with citus_groups(citus_bin_dir(), (1, 1)) as groups:
        node, (port,) = groups.nodes[0], free_ports(1)
        node.config["pgbouncer"] = {"port": port}
        for cluster in groups.clusters:
            cluster.start()
            cluster.bootstrap()
        bouncer = Bouncer(node.directory / "pgbouncer", port, printed(node))
        try:
            groups.settled()
            yield groups.link()
        finally:
            bouncer.stop()


def output(node, *words):
    done = node.command(*words)
    assert done.returncode == 0, done
    return done.stdout.strip()


def test_pgbouncer_serves_a_distributed_table_and_still_checks_passwords(pair):
    node = pair.primary(0)
    dsn = output(node, "dsn", "--via", "pgbouncer")
    assert "sslkey" not in dsn
    with pair.wait_until(lambda: psycopg.connect(dsn, autocommit=True), "PgBouncer accepts clients") as connection:
        connection.execute("CREATE TABLE pooled (n int)")
        connection.execute("SELECT create_distributed_table('pooled', 'n', shard_count := 2)")
        connection.execute("INSERT INTO pooled VALUES (1), (2), (3)")
        assert connection.execute("SELECT current_user, sum(n) FROM pooled").fetchone() == (APPLICATION, 6)
    for wrong in ({"password": "wrong"}, {"user": "postgres"}):
        with pytest.raises(psycopg.OperationalError, match="authentication failed"):
            psycopg.connect(dsn, **wrong)


def test_psql_and_query_show_the_certificate(pair):
    coordinator, worker = pair.nodes
    assert output(worker, "psql", "--", "-XAtc", GROUP) == "1"
    assert output(coordinator, "query", "--group", "1", "-c", GROUP) == "groupid\n1"
    assert output(worker, "query", "--group", "0", "-c", GROUP) == "groupid\n0"
    assert worker.password() not in output(worker, "dsn")
    url = coordinator.view()["members"][0]["api_url"]
    words = ("query", "--api", url, "-U", APPLICATION, "-d", APPLICATION, "-c", GROUP)
    assert "only with the node's certificate" in refusal(coordinator, *words, code=1)


def test_a_change_in_another_group_needs_its_token(pair):
    coordinator, worker = pair.nodes
    assert json.loads(output(coordinator, "status", "--group", "1", "-o", "json"))["name"] == "shard1"
    words = ("edit-config", "--group", "1", "-p", "work_mem=9MB", "--force")
    assert "shard1 has its own API tokens" in refusal(coordinator, *words, code=6)
    output(coordinator, *words, "--token", (worker.directory / "api.token").read_text().strip())
    assert ["9MB" in output(node, "show-config") for node in pair.nodes] == [False, True]


def test_declarations_at_the_coordinator_reach_the_worker(pair):
    coordinator, worker = pair.primary(0), pair.primary(1)
    database = f"databases.{APPLICATION}={{schemas: {{sales: {{owner: shop}}}}, extensions: [citext]}}"
    output(coordinator, "config", "set", "roles={readers: {}, shop: {password: generated}}", database, "--yes")
    output(coordinator, "config", "set", "roles.shop={createdb: true, member_of: [readers]}", "--yes")
    output(coordinator, "passwords", "rotate", "--user", "shop", "--yes")
    query = (
        "SELECT rolpassword, rolcreatedb, pg_has_role('shop', 'readers', 'member'), 'citext'::regtype FROM pg_authid"
        " WHERE oid = (SELECT nspowner FROM pg_namespace WHERE nspname = 'sales')"
    )
    (found,) = coordinator.order(query, APPLICATION)
    assert all(found)
    pair.wait_until(lambda: worker.order(query, APPLICATION) == [found], "the worker has the same role")
    assert worker.command("config", "set", "roles=[other]", "--yes").returncode == 4


def test_a_shard_is_split_by_logical_replication(pair):
    """Current minor releases of PostgreSQL allow only listed output plugins."""
    for statement in (
        "CREATE TABLE tenants (n int PRIMARY KEY)",
        "SELECT create_distributed_table('tenants', 'n', shard_count => 1)",
        "INSERT INTO tenants SELECT generate_series(1, 100)",
        "SELECT isolate_tenant_to_new_shard('tenants', 7, shard_transfer_mode => 'force_logical')",
    ):
        with psycopg.connect(output(pair.primary(0), "dsn", "--via", "pgbouncer"), autocommit=True) as connection:
            connection.execute(statement)
    shards = "SELECT count(*) FROM pg_dist_shard WHERE logicalrelid = 'tenants'::regclass"
    assert pair.primary(0).order(shards, database=APPLICATION) == [(3,)]
    assert pair.primary(0).order("SELECT count(*) FROM tenants", database=APPLICATION) == [(100,)]
