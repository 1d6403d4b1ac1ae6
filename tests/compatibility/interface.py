"""What a running cluster shows to programs, for comparison before and after an upgrade."""

import json
from collections.abc import Iterator

from prometheus_client.parser import text_string_to_metric_families

from tests.compatibility.old_cluster import OldCluster
from tests.harness.node import Node

HEALTH_ROUTES = (
    *("/", "/primary", "/leader", "/master", "/read-write", "/standby-leader", "/replica", "/read-only", "/health"),
    *("/sync", "/synchronous", "/async", "/asynchronous", "/quorum", "/read-only-sync", "/read-only-quorum"),
    *("/liveness", "/readiness", "/replica?lag=1GB", "/replica?replication_state=streaming"),
)
DATA = {"before", "after"}
"""The keys below these fields of an event depend on what has happened."""
DOCUMENTS = ("/patroni", "/cluster", "/history", "/config")
READS = (
    *("status", "members list", "history", "events", "explain", "operations list", "schedule list", "config history"),
    *("raft status", "tokens list", "doctor", "version"),
)


def observed(old: OldCluster) -> set[str]:
    """Return health answers, fields and metrics of the primary and of a standby, and the fields of `-o json`."""
    cluster = old.cluster
    primary = cluster.wait_whole()
    standby = next(node for node in cluster.standbys() if node.name != "n3")  # n3 has the tag noloadbalance
    found = {
        f"{role}: {line}" for role, node in (("primary", primary), ("standby", standby)) for line in _http(old, node)
    }
    for words in READS:
        document = json.loads(primary.command(*words.split(), "-o", "json").stdout)
        found.update(_fields(document, f"appliance {words} ", set(cluster.nodes)))
    return found


def _http(old: OldCluster, node: Node) -> Iterator[str]:
    with old.http(node) as http:
        yield from (f"GET {route} {http.get(route).status_code}" for route in HEALTH_ROUTES)
        for route in DOCUMENTS:
            yield from _fields(http.get(route).json(), f"GET {route} ", set(old.cluster.nodes))
        for family in text_string_to_metric_families(http.get("/metrics").text):
            yield from (f"metric {sample.name} {label}" for sample in family.samples for label in sample.labels)


def _fields(value: object, path: str, members: set[str]) -> Iterator[str]:
    if isinstance(value, dict):
        for key, inner in value.items():
            below = f"{path}.{'MEMBER' if key in members else key}"
            yield below
            yield from _fields(inner, below, members) if key not in DATA else ()
    elif isinstance(value, list):
        for inner in value:
            yield from _fields(inner, f"{path}[]", members)
