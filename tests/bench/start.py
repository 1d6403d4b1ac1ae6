"""The cost of a new node process: its CPU time until it renews the lease, and the first command that it answers."""

import os
import signal
import time
from collections.abc import Iterator, Sequence
from contextlib import closing
from functools import partial
from pathlib import Path

import psutil

from appliance.guard.client import GuardClient
from tests.bench.result import Result, alternate, ratio
from tests.harness.cluster import Cluster
from tests.harness.installation import Installation

LIMIT_S = 60.0
FIRST_RENEWAL_LIMIT_S = 0.8
PATIENT = {"ttl": "60s", "failure_timeout": "30s"}
"""A slow start must not end in a failover."""


def first_renewal_s(cluster: Cluster) -> float:
    return _restart(cluster)[0]


def first_renewal_cpu_s(cluster: Cluster) -> float:
    return _restart(cluster)[1]


def _restart(cluster: Cluster) -> tuple[float, float]:
    """Restart the primary's node process, and wait until it extends the deadline.

    Return the time from its start, and its CPU time with its children's.
    """
    node = cluster.wait_whole(LIMIT_S)
    node.end(signal.SIGTERM)
    with closing(_guard(node.directory / "guard")) as guard:
        before, until_s = guard.status(LIMIT_S), time.monotonic() + LIMIT_S
        began_s = time.monotonic()
        node.start()
        while (now := guard.status(LIMIT_S)).deadline_s == before.deadline_s:
            assert time.monotonic() < until_s, "the lease was not renewed"
            time.sleep(0.01)
        elapsed_s = time.monotonic() - began_s
        used = psutil.Process(node.pid).cpu_times()
    assert now.deadline_epoch == before.deadline_epoch
    assert now.deadline_s > before.deadline_s
    cluster.wait_whole(LIMIT_S)  # so that the rest of the start does not disturb the other version
    return elapsed_s, used.user + used.system + used.children_user + used.children_system


def _guard(directory: Path) -> GuardClient:
    """Connect as the user that the test node runs as, which is the only one that its guard serves."""
    guard, own = GuardClient(directory), os.geteuid()
    os.seteuid(directory.stat().st_uid)
    try:
        guard.status(LIMIT_S)
    finally:
        os.seteuid(own)
    return guard


def first_status_s(cluster: Cluster) -> float:
    """Return the duration of `appliance status` on a primary's node process that has served only health checks."""
    node = cluster.wait_whole(LIMIT_S)
    node.end(signal.SIGTERM)
    node.start()
    cluster.wait_until(lambda: node.health("/primary") == 200, LIMIT_S, "the node is back")
    time.sleep(1.0)
    began_s = time.perf_counter()
    done = node.command("status")
    assert done.returncode == 0, (node.installation, done.stderr)
    return time.perf_counter() - began_s


STARTS = {
    "first-renewal": (first_renewal_cpu_s, "CPU time of a restarted node until its first lease renewal", 1 / 2),
    "first-status": (first_status_s, "the first `appliance status` after a restart", 1 / 3),
}
"""By row: the measurement, its description, and the highest acceptable ratio to release 0.2.0."""


def compare_starts(python: Path, names: Sequence[str], runs: int) -> Iterator[Result]:
    with Cluster(settings=PATIENT) as ours, Cluster(settings=PATIENT) as theirs:
        for node in theirs:
            node.installation = Installation(python.absolute())
        clusters = ours.up(), theirs.up()
        for name in names:
            measure, what, limit = STARTS[name]
            own, other = alternate([partial(measure, each) for each in clusters], runs)
            yield ratio(name, what, own, other, limit=limit)
            if name == "first-renewal":
                yield Result(f"{name}-cpu", "the same in seconds", "s", tuple(own), limit=FIRST_RENEWAL_LIMIT_S)
