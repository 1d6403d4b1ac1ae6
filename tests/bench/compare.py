"""This version against another one. Their clusters run side by side and take turns, so both meet the same noise."""

import time
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path

from appliance.cluster.config import Policy
from tests.bench.cost import CPU_ROWS, MEMORY, cpu_by_row, memory_mib, run_command
from tests.bench.events import EVENTS
from tests.bench.result import Result, alternate, difference, ratio
from tests.bench.start import PATIENT, STARTS, compare_starts, first_renewal_s
from tests.compatibility.releases import PREVIOUS, install
from tests.harness.cluster import Cluster
from tests.harness.installation import Installation

MORE_MEMORY_MIB = 10.0
LATER_RENEWAL_S = 0.15
FAILOVERS = ("switchover", "postmaster-killed", "host-lost")
REJOIN_LIMIT = 1.1


def compare(python: Path, names: Sequence[str], runs: int) -> Iterator[Result]:
    """`python` is the interpreter of the other version's installation, and `names` are rows of EVENTS or STARTS."""
    if starts := [name for name in names if name in STARTS]:
        yield from compare_starts(python, starts, runs)
    if events := [name for name in names if name in EVENTS]:
        yield from _compare_events(python, events, runs)


def release(runs: int) -> Iterator[Result]:
    """Compare the cost of a host, the start of a node process, and failover times with the last release."""
    python = install(PREVIOUS).python
    for results in (_compare_cost(python, runs), _compare_renewal(python, runs), _compare_failovers(python, runs)):
        yield from (replace(each, notes=f"{each.notes} of {PREVIOUS.version}") for each in results)


def _compare_cost(python: Path, runs: int) -> Iterator[Result]:
    with pair(python) as clusters:
        for cluster in clusters:
            cluster.lead(cluster.standbys()[0])  # the Raft leader costs more, and must be in the same row for both
        for row, used in cpu_by_row(clusters, runs).items():
            yield ratio(row, CPU_ROWS[row], *used, limit=1.0, unit="s/min")
        for cluster in clusters:
            run_command(cluster)
        yield difference("cost-memory", MEMORY, *map(memory_mib, clusters), limit=MORE_MEMORY_MIB, unit="MiB")


def _compare_renewal(python: Path, runs: int) -> Iterator[Result]:
    with pair(python, PATIENT) as clusters:
        times = alternate([partial(first_renewal_s, cluster) for cluster in clusters], runs)
    what = "a restarted node process renews its lease after"
    yield difference("first-renewal-time", what, *times, limit=LATER_RENEWAL_S)


def _compare_failovers(python: Path, runs: int) -> Iterator[Result]:
    for result in _compare_events(python, FAILOVERS, runs):
        yield replace(result, limit=1.0 if result.name in FAILOVERS else REJOIN_LIMIT)


@contextmanager
def pair(python: Path, settings: Mapping[str, object] | None = None) -> Iterator[tuple[Cluster, Cluster]]:
    """Start a cluster of this version, and one of the version that `python` has installed."""
    with Cluster(settings=settings) as ours, Cluster(settings=settings) as theirs:
        for node in theirs:
            node.installation = Installation(python.absolute())
        yield ours.up(), theirs.up()


def _compare_events(python: Path, names: Sequence[str], runs: int) -> Iterator[Result]:
    with pair(python) as (ours, theirs):
        yield from compare_clusters(ours, theirs, names, runs)


def compare_clusters(ours, theirs, names, runs):
    clusters, times = [ours, theirs], defaultdict(list)
    for run in range(runs):
        clusters.reverse()
        for name, cluster in ((name, cluster) for name in names for cluster in clusters):
            ours.wait_whole()
            theirs.wait_whole()
            time.sleep(1.0 + run / runs * Policy().renew_interval_s)  # detection depends on the last renewal
            seen = EVENTS[name][0](cluster)
            seen.audit.expect_no_loss()
            for row, seconds in seen.times.items():
                times[row, cluster].append(seconds)
    for row, what in (row for name in names for row in EVENTS[name][1].items()):
        yield ratio(row, what, times[row, ours], times[row, theirs])
