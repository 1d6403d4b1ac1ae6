"""How long writes stop when the primary's zone is lost, with 80 ms between the zones."""

import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

from tests.bench.load import load
from tests.bench.result import Result
from tests.harness.cluster import FAILURE_TIMEOUT_S
from tests.harness.zones import stretched


def zones(runs):
    stops = []
    with stretched(synchronous_cross_site="prefer_remote") as cluster:
        for _ in range(runs):
            cluster.wait_ready()
            home, other = cluster.sides()
            with cluster.ledger() as ledger:
                lost_s = time.monotonic()
                cluster.lose(home)
                stops.append(ledger.wait_for_writes(60, cluster.zone(other)).acked_s - lost_s)
                ledger.audit(cluster.bring_back()).expect_no_loss()
    yield Result(
        "zone-lost", "the primary's zone lost: writes stop for", "s", tuple(stops), "", FAILURE_TIMEOUT_S + 1.5
    )


def zones_load(minutes):
    """Fail if full pgbench load moves the primary or the Raft leader of a stretched cluster."""
    with stretched(synchronous_cross_site="prefer_remote") as cluster:
        cluster.wait_ready()
        with ThreadPoolExecutor(1, initializer=cluster.network.enter()) as client:
            return replace(client.submit(load, cluster, minutes).result(), name="zones-load")
