"""This version against another one. Their clusters run side by side and take turns, so both meet the same noise."""

import time
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path

from appliance.cluster.config import Policy
from tests.bench.events import EVENTS
from tests.bench.idle import IDLE_S, cpu_s, pss_mib
from tests.bench.result import Result, ratio
from tests.bench.start import STARTS, compare_starts
from tests.compatibility.releases import PREVIOUS, install
from tests.harness.cluster import Cluster
from tests.harness.installation import Installation

SETTLE_S = 90.0
"""A new cluster's first autovacuum writes WAL."""


def compare(python: Path, names: Sequence[str], runs: int) -> Iterator[Result]:
    """`python` is the interpreter of the other version's installation, and `names` are rows of EVENTS or STARTS."""
    if starts := [name for name in names if name in STARTS]:
        yield from compare_starts(python, starts, runs)
    if events := [name for name in names if name in EVENTS]:
        yield from _compare_events(python, events, runs)


def release(runs: int) -> Iterator[Result]:
    """Require idle cost and failover times to be at most 10% worse than those of the last release."""
    python = install(PREVIOUS).python
    for results in (_compare_idle(python), _compare_events(python, ("postmaster-killed", "host-lost"), runs)):
        yield from (replace(each, limit=1.1, notes=f"{each.notes} of {PREVIOUS.version}") for each in results)


def _compare_idle(python: Path) -> Iterator[Result]:
    with Cluster() as ours, Cluster() as theirs:
        for node in theirs:
            node.installation = Installation(python)
        clusters = ours.up(), theirs.up()
        time.sleep(SETTLE_S)
        before = [sum(map(cpu_s, each)) for each in clusters]
        time.sleep(2 * IDLE_S)
        cpu = [[sum(map(cpu_s, each)) - used_s] for each, used_s in zip(clusters, before, strict=True)]
        memory = [[sum(map(pss_mib, each))] for each in clusters]
    yield ratio("idle-cpu", f"idle CPU of three nodes and guards in {2 * IDLE_S:g} s", *cpu)
    yield ratio("idle-memory", "idle memory of three nodes and guards (PSS)", *memory, unit="MiB")


def _compare_events(python: Path, names: Sequence[str], runs: int) -> Iterator[Result]:
    with Cluster() as ours, Cluster() as theirs:
        for node in theirs:
            node.installation = Installation(python.absolute())
        yield from compare_clusters(ours.up(), theirs.up(), names, runs)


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
