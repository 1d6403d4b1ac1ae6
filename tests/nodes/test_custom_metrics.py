"""Custom metrics on real nodes."""

from urllib.request import urlopen

from tests.harness.cluster import Cluster


def test_a_standby_gets_its_role_from_a_primary_without_queries():
    with Cluster() as cluster:
        for node in cluster:
            (file := cluster.directory / f"{node.name}.yml").write_text("")
            node.config["http"]["queries"] = str(file)
        cluster.up()
        primary, standby = cluster.primary(), cluster.standbys()[0]
        primary.order("REVOKE CONNECT ON DATABASE app FROM PUBLIC")
        query = "own: {database: app, every: 1s, query: 'SELECT 1 AS value, session_user AS login'}"
        for node in (standby, primary):
            (cluster.directory / f"{node.name}.yml").write_text(query)
            cluster.wait_until(lambda node=node: 'login="appliance_metrics"' in metrics(node), 60, "the query runs")
            primary.order("REVOKE CONNECT ON DATABASE app FROM appliance_metrics")
            (cluster.directory / f"{node.name}.yml").write_text("")


def metrics(node):
    with urlopen(f"http://{node.place.host}:{node.place.http_port}/metrics", timeout=20) as answer:
        return answer.read().decode()
