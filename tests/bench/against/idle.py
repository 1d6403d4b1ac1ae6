"""The cost of idle hosts, without PostgreSQL's processes. Patroni has its default timings, with which it uses least."""

import statistics
import time

from tests.bench.against.systems import Appliance, Patroni
from tests.bench.idle import cpu_s, pss_mib
from tests.bench.result import Result

RUN_S = 60.0
SETTLE_S = 30.0
"""PostgreSQL writes one more WAL record about 15 s after the last transaction."""


def idle_cost(runs):
    with Appliance() as ours, Patroni(timings={}) as theirs:
        systems = ours, theirs
        for system in systems:
            system.form()
        for system in systems:
            _vacuum(system.settle())
        ours.restart_nodes()
        _run_everywhere(ours, "status")
        time.sleep(SETTLE_S)
        standbys = [[node for node in each if node.order("SELECT pg_is_in_recovery()")[0][0]] for each in systems]
        cpu = [_cpu_s(standbys) for _ in range(runs)]
        yield _result("idle-cpu", "idle CPU, mean of the standbys' hosts", *zip(*cpu, strict=True), "s/min", 1.0)
        yield _result("idle-memory", "memory of each host (PSS), after `status`", *_memory(systems), "MiB", 0.75)
        _run_everywhere(ours, "config", "show")
        what = "the same after a command that loads the whole API"
        yield _result("idle-memory-api", what, *_memory(systems), "MiB", 0.75)


def _vacuum(primary):
    """Do the work of a new cluster's first autovacuum, which would otherwise write during the measurement."""
    for (database,) in primary.order("SELECT datname FROM pg_database WHERE datallowconn"):
        primary.order("VACUUM ANALYZE", database)


def _run_everywhere(system, *words):
    for node in system:
        node.command(*words).check_returncode()


def _cpu_s(groups):
    """Return each group's mean CPU seconds per minute, over the same period."""
    before = [sum(map(cpu_s, nodes)) for nodes in groups]
    time.sleep(RUN_S)
    used = (sum(map(cpu_s, nodes)) - start_s for nodes, start_s in zip(groups, before, strict=True))
    return [used_s / len(nodes) * 60 / RUN_S for nodes, used_s in zip(groups, used, strict=True)]


def _memory(systems):
    return [sorted(map(pss_mib, system)) for system in systems]


def _result(name, what, ours, theirs, unit, goal):
    notes = f"{statistics.median(ours):.2f} {unit} against {statistics.median(theirs):.2f} {unit}"
    return Result(name, what, "x better", tuple(b / a for a, b in zip(ours, theirs, strict=True)), notes, goal=goal)
