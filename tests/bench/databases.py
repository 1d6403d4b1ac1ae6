"""What the health checks cost with many databases, and how soon they report a fault."""

import time

import psutil

from appliance.postgres.client.conninfo import HEALTH_CHECK
from tests.bench.result import Result, ratio
from tests.bench.usage import cpu_s
from tests.harness import host_faults
from tests.harness.cluster import Cluster
from tests.harness.findings import findings
from tests.harness.operating import do

IDLE_S = 300.0
"""One round of prewarming. The first one, which checks every database, is not measured."""
LIMIT_S = 600.0
SETTINGS = {"postgresql": {"parameters": {"autovacuum": "off", "log_connections": "on"}}}
"""Autovacuum's own cost grows with the number of databases. The log shows when each is checked."""


def databases():
    with Cluster(1, settings=SETTINGS) as few, Cluster(1, settings=SETTINGS) as many:
        one, node = few.up().primary(), many.up().primary()
        warm_s = time.monotonic() + IDLE_S + 120
        library = host_faults.install_library(node.directory, node.order)
        _create(node, range(10))
        node.order(host_faults.CREATE_FUNCTION.replace("own_trgm", str(library)), "d0")
        _restart(many)
        yield _database_fault(many, node)
        _create(node, range(10, 1000))
        yield Result("databases-start", "1,000 databases: all are checked after a restart", "s", (_restart(many),))
        _restart(few)
        time.sleep(max(0.0, warm_s - time.monotonic()))
        before, logins = [_used_s(each) for each in (node, one)], _logins(node, "d")
        time.sleep(IDLE_S)
        after = [_used_s(each) for each in (node, one)]
        for part, name in enumerate(("node", "postgresql")):
            used = [[(end[part] - start[part]) * 60 / IDLE_S] for start, end in zip(before, after, strict=True)]
            what = f"idle CPU of the node{' with its PostgreSQL backends' * part}, 1,000 databases against 1"
            yield ratio(f"databases-cpu-{name}", what, *used, 1.1, "s/min")
        turn = 1000 * IDLE_S / 60 / (_logins(node, "d") - logins)
        yield Result("databases-turn", "1,000 databases: one turn at the measured rate", "min", (turn,))
        library.unlink()
        found = _seconds(many, lambda: findings(node, "library.unusable"))
        yield Result("databases-library", "1,000 databases: a missing library is reported", "s", (found,))


def _database_fault(cluster, node):
    """Break a database just after its check, which is the worst moment."""
    checks = _logins(node, "d9 ")
    _seconds(cluster, lambda: _logins(node, "d9 ") > checks)
    node.order("UPDATE pg_database SET datcollate = 'missing' WHERE datname = 'd9'")
    found = _seconds(cluster, lambda: findings(node, "database.unusable"))
    node.order("UPDATE pg_database SET datcollate = datctype WHERE datname = 'd9'")
    return Result("databases-fault", "10 databases: an unusable one is reported", "s", (found,), limit=60)


def _create(node, numbers):
    with node.superuser() as session:
        for number in numbers:
            session.execute(f"CREATE DATABASE d{number} TEMPLATE template0 STRATEGY file_copy".encode())


def _restart(cluster):
    (node,) = cluster
    do(node, "restart", node.name)
    return _seconds(cluster, lambda: node.view()["members"][0]["fit"])


def _seconds(cluster, condition):
    began_s = time.monotonic()
    cluster.wait_until(condition, LIMIT_S, "the health checks have run", 0.5)
    return time.monotonic() - began_s


def _logins(node, prefix):
    lines = (node.directory / "postgres.log").read_text().splitlines()
    return sum(f" database={prefix}" in line and HEALTH_CHECK in line for line in lines)


def _used_s(node):
    return cpu_s(node), cpu_s(node) + sum(psutil.Process(node.postmaster).cpu_times()[:4])
