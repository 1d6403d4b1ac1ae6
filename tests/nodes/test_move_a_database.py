"""Follow docs/how-to/move-a-database.md with a source that has every trap that the page names."""

import re
import shlex
import textwrap

import psycopg
import pytest

from appliance.postgres.util.binaries import find
from tests.harness.cluster import Cluster
from tests.harness.old_clusters import DebianCluster
from tests.harness.outsider import Outsider, as_postgres
from tests.harness.sweeper import REPOSITORY
from tests.suite.servers import prefix_of

pytestmark = pytest.mark.timeout(600)
PAGE = REPOSITORY / "docs/how-to/move-a-database.md"
PASSWORD = "the application's old password"
TRAPS = """
SET ROLE shop;
CREATE TABLE orders (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, at timestamptz DEFAULT now(), total float8);
INSERT INTO orders (total) SELECT n / 7.0 FROM generate_series(1, 100) AS n;
CREATE TABLE tenants (id serial PRIMARY KEY, tenant int);
INSERT INTO tenants (tenant) SELECT n % 100 FROM generate_series(1, 1000) AS n;
ALTER TABLE tenants ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY "Tenants move rows" ON tenants USING (tenant = 1);
CREATE TABLE "Without a ""key"".*" AS SELECT generate_series(1, 10) AS t;
CREATE TABLE parts (n int PRIMARY KEY) PARTITION BY RANGE (n);
CREATE TABLE parts_1 PARTITION OF parts DEFAULT;
INSERT INTO parts VALUES (1);
CREATE UNLOGGED TABLE cache AS SELECT 'warm' AS state;
CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN RAISE 'the copy has fired a trigger'; END$$;
CREATE TRIGGER refuse BEFORE INSERT ON cache EXECUTE FUNCTION refuse();
CREATE MATERIALIZED VIEW visible AS SELECT count(*) AS n FROM tenants;
CREATE SEQUENCE unused;
ALTER SEQUENCE unused RESTART 500;
SELECT lo_from_bytea(4711, 'a contract');
CREATE MATERIALIZED VIEW totals AS SELECT count(*) AS n FROM orders;
CREATE MATERIALIZED VIEW doubled AS SELECT 2 * n AS n FROM totals;
"""


def blocks(heading, language="sh"):
    section = PAGE.read_text().partition(f"\n## {heading}\n")[2].partition("\n## ")[0]
    return [
        textwrap.dedent(block)
        for block in re.findall(rf"```{language}\n(.*?)^ *```", section, re.DOTALL | re.MULTILINE)
    ]


class Move:
    def __init__(self, cluster, source, bin_dir):
        self.cluster = cluster
        self.bin_dir = bin_dir
        self.source = source

    def on_source(self, statement, user="postgres"):
        place = {"host": "127.0.0.1", "port": self.source.port, "dbname": "shop"}
        with psycopg.connect(**place, user=user, autocommit=True) as connection:
            connection.execute(statement.encode())

    def run(self, *scripts, check=True):
        primary = self.cluster.primary()
        variables = {
            "PGHOST": primary.directory / "run",
            "PGPORT": primary.place.postgres_port,
            "PGUSER": "postgres",
            "PATH": f"{self.bin_dir}:/usr/bin:/bin",
            "SOURCE": f"host=127.0.0.1 port={self.source.port} dbname=shop user=mover",
            "APP_PASSWORD": PASSWORD,
        }
        script = "".join((f"cd {self.source.directory}\n", *scripts))
        environment = (f"{name}={value}" for name, value in variables.items())
        return as_postgres("env", *environment, "bash", "-o", "pipefail", "-ec", script, check=check)

    def expect_everything(self, orders):
        self.run(*blocks("Compare and finish"))
        primary = self.cluster.primary()
        assert primary.order("SELECT count(*) FROM tenants", "shop") == [(1000,)]
        assert primary.order("SELECT polname FROM pg_policy", "shop") == [("Tenants move rows",)]
        place = {"host": primary.place.host, "port": primary.place.postgres_port, "dbname": "shop"}
        with psycopg.connect(**place, user="shop", password=PASSWORD) as application:
            values = """SELECT (SELECT n FROM visible), (SELECT n FROM doubled), (SELECT state FROM cache),
                nextval('unused'), lo_get(4711)"""
            assert application.execute(values).fetchone() == (10, 2 * orders, "warm", 500, b"a contract")
            assert application.execute("INSERT INTO orders DEFAULT VALUES RETURNING id").fetchone() == (orders + 1,)


@pytest.fixture(params=["the same version", "PostgreSQL 17"])
def move(request, monkeypatch):
    if request.param == "PostgreSQL 17":  # conda-forge's build rejects a schema from Debian's newer minor release
        monkeypatch.setattr("tests.harness.outsider.find", lambda: find(prefix_of(15, debian=False) / "bin"))
    with Cluster(3, roles={"n3": "witness"}) as cluster, Outsider(cluster.directory) as source:
        bin_dir = prefix_of(17) / "bin" if request.param == "PostgreSQL 17" else find().directory
        for node in cluster:
            node.config["postgresql"]["bin_dir"] = str(bin_dir)
        cluster.up()
        source.initdb()
        source.configure(wal_level="logical", timezone="Asia/Tokyo")
        source.start()
        source.sql("CREATE ROLE shop LOGIN; CREATE ROLE admin LOGIN CREATEROLE")
        source.sql("CREATE DATABASE shop OWNER shop")
        move = Move(cluster, source, bin_dir)
        move.on_source(TRAPS)
        move.on_source(*blocks("Prepare a copy", "sql"), user="admin")
        move.on_source("ALTER ROLE mover REPLICATION")  # the provider's part
        _, create_roles, open_rows = blocks("Prepare a copy")
        move.on_source("CREATE POLICY hides ON tenants AS RESTRICTIVE USING (id < 5)")
        assert "can hide rows of tenants" in move.run(open_rows, check=False).stderr
        move.on_source("DROP POLICY hides ON tenants")
        move.run(create_roles, open_rows, open_rows)
        yield move


def test_a_parallel_dump_copies_everything(move):
    move.run(*blocks("Copy with a parallel dump"))
    move.expect_everything(orders=100)


def test_logical_replication_copies_everything_across_a_switchover_and_a_new_column(move):
    schema, publish, subscribe, stop, copy_the_rest = blocks("Copy with logical replication")
    move.run(schema, publish, subscribe)
    move.on_source('UPDATE "Without a ""key"".*" SET t = -t', user="shop")
    cluster = move.cluster
    assert cluster.wait_whole().command("switchover", "--yes").returncode == 0
    move.on_source("ALTER TABLE orders ADD note text; INSERT INTO orders (note) VALUES ('new')", user="shop")

    def is_reported():
        return any(problem["code"].startswith("subscription.") for problem in cluster.primary().view()["problems"])

    cluster.wait_until(is_reported, 180, "status reports the failing subscription")
    assert move.run(blocks("Compare and finish")[0], check=False).returncode == 1
    cluster.primary().order("ALTER TABLE orders ADD note text", "shop")
    move.run(stop, copy_the_rest)
    move.expect_everything(orders=101)


def test_an_adoption_keeps_everything(monkeypatch):
    (plan,), steps = (block.splitlines() for block in blocks("Adopt a single server"))
    with DebianCluster() as cluster:
        monkeypatch.setenv("PG_CLUSTER_CONF_ROOT", cluster.build().variables["PG_CLUSTER_CONF_ROOT"])
        server = cluster["n1"]
        server.order("CREATE ROLE shop LOGIN")
        server.order("CREATE DATABASE shop OWNER shop")
        server.order(TRAPS, "shop")
        assert shlex.split(plan)[:4] == ["appliance", "adopt", "plan", "--debian"]
        cluster.plan().watch()
        cluster.wait_until(lambda: server.command("adopt", "--dry-run").returncode == 0, 60, "the checks pass")
        for step in steps:
            words = shlex.split(step)[1:]
            done = server.command(*words, *([] if "--dry-run" in words else ["--yes"]), limit_s=180)
            assert done.returncode == 0, done
        cluster.wait_whole(120)
        values = "SELECT (SELECT count(*) FROM tenants), (SELECT n FROM doubled), lo_get(4711)"
        assert [node.order(values, "shop") for node in cluster] == [[(1000, 200, b"a contract")]] * 3
