"""What a running cluster shows to programs, for comparison before and after an upgrade."""

import json
import time
from collections.abc import Iterator

from prometheus_client.parser import text_string_to_metric_families

from tests.compatibility.old_cluster import OldCluster
from tests.compatibility.test_stable_names import REMOVED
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
MEASURED_LATER = {"appliance_clock_drift"}
"""Absent for the first 30 s of a Raft leader."""
Interface = set[tuple[str, str]]
"""Pairs of a place, such as a JSON object or a metric, and a name in it."""


def observed(old: OldCluster) -> Interface:
    """Return health answers, fields and metrics of the primary and of a standby, and the fields of `-o json`."""
    cluster = old.cluster
    primary = cluster.wait_whole()
    standby = next(node for node in cluster.standbys() if node.name != "n3")  # n3 has the tag noloadbalance
    cluster.lead(standby)
    found = {*_http(old, primary, "primary"), *_http(old, standby, "standby")}
    for words in READS:
        document = json.loads(primary.command(*words.split(), "-o", "json").stdout)
        found.update(_fields(document, f"appliance {words} ", set(cluster.nodes)))
    return found


def still_missing(before: Interface, old: OldCluster, limit_s: float = 60) -> Interface:
    """Return the names that do not appear within the limit.

    Values that come from other members' reports, such as the lag, are absent until those reports have reached a new
    Raft leader and have been relayed.
    """
    deadline_s = time.monotonic() + limit_s
    while (gone := missing(before, observed(old))) and time.monotonic() < deadline_s:
        time.sleep(0.5)
    return gone


def missing(before: Interface, after: Interface) -> Interface:
    """Ignore places that are gone as a whole: a list of findings may be empty now, and an optional object null."""
    places = {place for place, _ in after}
    return {(place, name) for place, name in before - after if place in places and f"metric {name}" not in REMOVED}


def _http(old: OldCluster, node: Node, role: str) -> Iterator[tuple[str, str]]:
    with old.http(node) as http:
        for route in (*HEALTH_ROUTES, *DOCUMENTS, "/metrics"):
            yield f"{role} GET {route} status", str(http.get(route).status_code)
        for route in DOCUMENTS:
            yield from _fields(http.get(route).json(), f"{role} GET {route} ", set(old.cluster.nodes))
        samples = (
            sample for family in text_string_to_metric_families(http.get("/metrics").text) for sample in family.samples
        )
        for sample in (sample for sample in samples if sample.name not in MEASURED_LATER):
            name = sample.name
            yield f"{role} metrics", name
            yield from ((f"{role} labels of {name}", label) for label in sample.labels)


def _fields(value: object, path: str, members: set[str]) -> Iterator[tuple[str, str]]:
    if isinstance(value, dict):
        for key, inner in value.items():
            name = "MEMBER" if key in members else key
            yield path, name
            yield from _fields(inner, f"{path}.{name}", members) if key not in DATA else ()
    elif isinstance(value, list):
        for inner in value:
            yield from _fields(inner, f"{path}[]", members)
