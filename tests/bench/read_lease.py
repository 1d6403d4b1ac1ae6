"""What the read lease costs (R9a): throughput and failover against the last release, and the waits that it causes."""

import signal
import time
from functools import partial

from tests.bench.commit_wait import pgbench_rate
from tests.bench.compare import compare_clusters, pair
from tests.bench.events import AWAY_S
from tests.bench.result import Result, alternate, ratio
from tests.bench.tune import pgbench_output
from tests.compatibility.releases import PREVIOUS, install
from tests.harness.reader import Reader

WAIT_LIMIT_S = 0.5


def read_lease(runs):
    with pair(install(PREVIOUS).python) as clusters:
        for each in clusters:
            pgbench_output(each, "-i", "-q", "-s", "8")
        rates = alternate([partial(pgbench_rate, each, "select-only") for each in clusters], 3 * runs)
        yield ratio("read-lease-select-only", f"read-only pgbench against {PREVIOUS.version}", *rates, unit="tps")
        yield from compare_clusters(*clusters, ("host-lost",), runs)
        for name, what, event in (
            ("leader", "the Raft leader's host is lost", _lose_raft_leader),
            ("restart", "the primary's node process is restarted", _restart_node),
        ):
            waits = tuple(_longest_wait_s(clusters[0], event) for _ in range(runs))
            yield Result(f"read-lease-{name}", f"{what}: reads wait for", "s", waits, limit=WAIT_LIMIT_S)


def _longest_wait_s(cluster, event):
    primary = cluster.wait_whole()
    cluster.lead(cluster.standbys()[0])
    time.sleep(2.0)
    with Reader(cluster.dsn([primary])) as reader:
        event(cluster, primary)
        assert cluster.wait_whole() is primary
    return reader.longest_s


def _lose_raft_leader(cluster, primary):
    lost = cluster.raft_leader()
    lost.lose_host()
    time.sleep(4.0)
    lost.start()


def _restart_node(cluster, primary):
    primary.end(signal.SIGTERM)
    time.sleep(AWAY_S)
    primary.start()
    time.sleep(4.0)  # asking the nodes would take CPU time from the start
