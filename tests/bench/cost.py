"""What a host costs while a client writes at a fixed rate, and a load balancer checks every member."""

import http.client
import statistics
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from functools import partial

import psycopg

from tests.bench.result import Result, alternate
from tests.bench.usage import cpu_s, postgres_cpu_s, pss_mib
from tests.harness.cluster import Cluster
from tests.harness.node import Node

WRITES_PER_S = 50
CHECK_INTERVAL_S = 0.5
CHECKS = ("/primary", "/replica")
"""`appliance config haproxy` asks these two routes at that interval, each time on a new connection."""
WARM_S = 2.0
RUN_S = 20.0
CPU_ROWS = {
    "cost-primary": "CPU under writes: primary's host, without PostgreSQL",
    "cost-standby": "CPU under writes: a standby's host, without PostgreSQL",
    "cost-primary-postgres": "CPU under writes: the primary's PostgreSQL",
    "cost-standby-postgres": "CPU under writes: a standby's PostgreSQL",
}
MEMORY = "memory of a host after a command (PSS), without PostgreSQL"


def cost(cluster: Cluster, runs: int) -> Iterator[Result]:
    for row, (used,) in cpu_by_row([cluster], runs).items():
        yield Result(row, CPU_ROWS[row], "s/min", tuple(used))
    run_command(cluster)
    yield Result("cost-memory", MEMORY, "MiB", tuple(memory_mib(cluster)))


def cpu_by_row(clusters: Sequence[Cluster], runs: int) -> dict[str, list[list[float]]]:
    """Return the CPU seconds per minute by row, cluster and run. The clusters take turns."""
    for cluster in clusters:
        _prepare(cluster.primary())
    measured = alternate([partial(_cpu_s_per_minute, cluster) for cluster in clusters], runs)
    return {row: [[run[row] for run in side] for side in measured] for row in CPU_ROWS}


def run_command(cluster: Cluster) -> None:
    """Run a command on each host that release 0.5.0, too, answers with its whole API."""
    for node in cluster:
        node.command("config", "show").check_returncode()


def memory_mib(cluster: Cluster) -> list[float]:
    """Return the memory of each host. The order is by size, so that two clusters pair hosts of similar roles."""
    return sorted(map(pss_mib, cluster))


def _prepare(primary: Node) -> None:
    """Create the table, and do the work of a new cluster's first autovacuum, which would fall into one of the runs."""
    primary.order("CREATE TABLE IF NOT EXISTS cost (n integer) WITH (autovacuum_enabled = off)")
    for (database,) in primary.order("SELECT datname FROM pg_database WHERE datallowconn"):
        primary.order("VACUUM ANALYZE", database)


def _cpu_s_per_minute(cluster: Cluster) -> dict[str, float]:
    primary = cluster.primary()
    standbys = [node for node in cluster if node is not primary]
    with in_use(cluster):
        time.sleep(WARM_S)
        began_s, before = time.monotonic(), _used_s(primary, standbys)
        time.sleep(RUN_S)
        ended_s, after = time.monotonic(), _used_s(primary, standbys)
    assert cluster.primary() is primary, "the primary changed during the measurement"
    return {row: (after[row] - before[row]) * 60 / (ended_s - began_s) for row in CPU_ROWS}


def _used_s(primary: Node, standbys: Sequence[Node]) -> dict[str, float]:
    return {
        "cost-primary": cpu_s(primary),
        "cost-standby": statistics.mean(map(cpu_s, standbys)),
        "cost-primary-postgres": postgres_cpu_s(primary),
        "cost-standby-postgres": statistics.mean(map(postgres_cpu_s, standbys)),
    }


@contextmanager
def in_use(cluster: Cluster) -> Iterator[None]:
    """Write and check until the block ends. A failure of either is raised then."""
    stop = threading.Event()
    with cluster.primary().superuser() as connection, ThreadPoolExecutor() as threads:
        clients = [threads.submit(_repeat, partial(_write, connection), 1 / WRITES_PER_S, stop)]
        clients += [threads.submit(_repeat, partial(_check, node), CHECK_INTERVAL_S, stop) for node in cluster]
        try:
            yield
        finally:
            stop.set()
        for client in clients:
            client.result()


def _repeat(step: Callable[[], None], interval_s: float, stop: threading.Event) -> None:
    """Catch up after a slow step, so that every cluster does the same work."""
    due_s = time.monotonic()
    while not stop.wait(max(0.0, due_s - time.monotonic())):
        step()
        due_s += interval_s


def _write(connection: psycopg.Connection) -> None:
    connection.execute("INSERT INTO cost VALUES (1)")


def _check(node: Node) -> None:
    for path in CHECKS:
        with closing(http.client.HTTPConnection(node.place.host, node.place.http_port, timeout=10)) as connection:
            connection.request("OPTIONS", path, headers={"Connection": "close"})
            status = connection.getresponse().status
        assert status in {200, 503}, f"{node.name} answered {path} with {status}"
