"""One's own SQL becomes metrics; what fails, or takes too long, costs nothing else."""

import time

from prometheus_client.parser import text_string_to_metric_families

from appliance.node.diagnostics.sql_metrics import SqlMetrics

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
    metrics.look(1000.0)
    speed("all queries", time.monotonic() - began_s, 2.0)
    found = samples(metrics)
    assert (found["orders", 'a"b'], found["orders", "c"]) == (1.0, 2.0)
    failed = {key[1]: value for key, value in found.items() if key[0] == "appliance_query_failed"}
    assert failed == {"orders": 0.0, "slow": 1.0, "writes": 1.0, "words": 1.0, "unnamed": 1.0, "taken": 1.0}

    file.write_text("orders: [")
    metrics.look(1001.0)
    found = samples(metrics)
    assert (found["appliance_queries_readable",], found["orders", "c"]) == (0.0, 2.0), "the last ones stay"
    metrics.look(1002.0)
    assert sorted(query for query, _ in logged) == ["", "slow", "taken", "unnamed", "words", "writes"]
    assert dict(logged)[""].startswith(f"{file}: line 1: invalid YAML")
