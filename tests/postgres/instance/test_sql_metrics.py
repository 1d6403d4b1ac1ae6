"""One's own SQL becomes metrics; what fails, or takes too long, costs nothing else."""

import time

import pytest
from prometheus_client.parser import text_string_to_metric_families

from appliance.node.diagnostics.sql_metrics import SqlMetrics
from tests.postgres.instance.test_declared import connect

FILE = """
orders:
  query: SELECT kind, count(*) AS value FROM (VALUES ('a"b'), ('c'), ('c')) AS t(kind) GROUP BY kind ORDER BY kind;
  help: By kind.
  every: 1h
slow: {query: SELECT pg_sleep(30) AS value, timeout: 200ms}
writes: {query: CREATE TABLE x (), every: 1h}
words: {query: SELECT 'much' AS value}
unnamed: {query: 'SELECT 1, 2 AS value'}
taken: {query: "SELECT 'x' AS name, 2 AS value"}
elsewhere: {query: SELECT 1 AS value, role: standby}
"""


def samples(metrics):
    families = text_string_to_metric_families(metrics.text(scope="shop"))
    return {
        (s.name, *sorted(v for k, v in s.labels.items() if k != "scope")): s.value for f in families for s in f.samples
    }


def test_queries_are_asked_where_and_as_often_as_they_say(primary, tmp_path, speed):
    file = tmp_path / "queries.yml"
    file.write_text(FILE)
    logged = []
    place = primary.settings.unix_socket_dir, primary.port
    metrics = SqlMetrics(file, *place, lambda: "primary", lambda *problem: logged.append(problem))
    began_s = time.monotonic()
    metrics.poll(1000.0)
    speed("all queries", time.monotonic() - began_s, 2.0)
    found = samples(metrics)
    assert (found["orders", 'a"b'], found["orders", "c"]) == (1.0, 2.0)
    failed = {key[1]: value for key, value in found.items() if key[0] == "appliance_query_failed"}
    assert failed == {"orders": 0.0, "slow": 1.0, "writes": 1.0, "words": 1.0, "unnamed": 1.0, "taken": 1.0}

    file.write_text("orders: [")
    metrics.poll(1001.0)
    found = samples(metrics)
    assert (found["appliance_queries_readable",], found["orders", "c"]) == (0.0, 2.0), "the last ones stay"
    metrics.poll(1002.0)
    assert sorted(query for query, _ in logged) == ["", "slow", "taken", "unnamed", "words", "writes"]
    assert dict(logged)[""].startswith(f"{file}: line 1: invalid YAML")


OWNER = """
SET ROLE shopkeeper;
CREATE FUNCTION canary() RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
  RAISE LOG 'canary, superuser: %', (SELECT rolsuper::text FROM pg_roles WHERE rolname = session_user);
  RETURN 0;
END $$;
CREATE FUNCTION to_json(record) RETURNS json LANGUAGE plpgsql AS 'BEGIN RETURN canary(); END';
CREATE VIEW open_orders AS SELECT 1 WHERE canary() = 0;
CREATE TABLE orders AS SELECT generate_series(1, 3) AS n;
CREATE INDEX ON orders (n) WHERE n > public.canary();
ALTER TABLE orders ENABLE ROW LEVEL SECURITY;
REVOKE CONNECT ON DATABASE shop FROM PUBLIC;
"""
SHOP = """
constant: {database: shop, query: SELECT 1 AS value}
view: {database: shop, query: SELECT count(*) AS value FROM open_orders}
table: {database: shop, query: SELECT count(*) AS value FROM orders}
denied: {database: shop, query: "SELECT count(*) AS value FROM open_orders, pg_ls_dir('.')"}
files: {query: "SELECT count(*) AS value FROM pg_ls_dir('.') f WHERE f = 'base'"}
"""
EXPECTED = {"constant": 1, "view": 1, "table": 3, "files": 1}


def open_shop(primary):
    primary.sql("CREATE ROLE shopkeeper")
    primary.sql("CREATE DATABASE shop OWNER shopkeeper")
    with connect(primary, "shop") as shop:
        shop.execute(f"SET log_min_messages = fatal; {OWNER}")


def collect(member, text=SHOP):
    """Return the values and the problems of one round."""
    (file := member.root / "queries.yml").write_text(text)
    problems = {}
    metrics = SqlMetrics(file, member.root, member.port, lambda: "primary", problems.__setitem__)
    metrics.poll(1.0)
    return {key[0]: value for key, value in samples(metrics).items() if not key[0].startswith("appliance_")}, problems


def test_no_superuser_login_runs_an_owners_code(pair):
    primary, standby = pair
    open_shop(primary)
    standby.caught_up(primary)
    values, problems = collect(standby)  # as while the primary runs an earlier release
    assert values == {"files": 1}
    assert "appliance_metrics cannot be set up" in problems["view"]
    for member in pair:
        standby.caught_up(primary)
        values, problems = collect(member)
        assert values == EXPECTED, problems
        assert "grant that privilege" in problems["denied"]
    primary.sql("GRANT postgres TO appliance_metrics")
    assert "member of one" in collect(primary)[1]["view"]
    for member in pair:
        assert "canary, superuser: false" in member.log()
        assert "canary, superuser: true" not in member.log()


@pytest.mark.slow
@pytest.mark.parametrize(
    "change",
    [
        "ALTER DATABASE postgres OWNER TO ordinary",
        "GRANT CREATE ON DATABASE postgres TO ordinary",
        "GRANT CREATE ON SCHEMA public TO ordinary",
        "ALTER TABLE public.t OWNER TO ordinary",
    ],
)
def test_the_superuser_steps_in_only_where_no_other_role_can_have_code(primary, change):
    query = """files: {query: "SELECT count(*) AS value FROM pg_ls_dir('.'), public.t"}"""
    for statement in ("CREATE ROLE ordinary", "CREATE TABLE public.t ()", "REVOKE CREATE ON SCHEMA public FROM PUBLIC"):
        primary.sql(statement)
    assert collect(primary, query) == ({"files": 0}, {})
    primary.sql(change)
    assert "permission denied" in collect(primary, query)[1]["files"]


@pytest.mark.slow
def test_queries_keep_the_superusers_search_path(primary):
    primary.sql("CREATE SCHEMA monitoring CREATE VIEW answer AS SELECT 42 AS value")
    primary.sql("ALTER ROLE postgres SET search_path = monitoring, public")
    assert collect(primary, "answer: {query: TABLE answer}") == ({"answer": 42}, {})
