"""The appliance against Patroni with etcd, and against PostgreSQL's tools. The clusters take turns."""

import itertools
import statistics
from collections import defaultdict
from contextlib import ExitStack, nullcontext
from dataclasses import replace

from tests.bench.against import events
from tests.bench.against.by_hand import ByHand
from tests.bench.against.cost import host_cost
from tests.bench.against.phases import summary
from tests.bench.against.starved import starve_hosts
from tests.bench.against.systems import Appliance, Patroni
from tests.bench.clients import calm, storm
from tests.bench.result import Result, ratio

EVENTS = {"switchover": events.switchover, "postmaster-killed": events.postmaster_killed, "host-lost": events.host_lost}
LOADED = {"loaded": events.switchover, "host-lost-loaded": events.host_lost}
NAMES = (*EVENTS, *LOADED, "form", "cost")
ROWS = {
    "switchover": ("switchover, writes stop", 5.0, 3.0),
    "command": ("switchover, the command returns", 2.0, 2.0),
    "postmaster-killed": ("postmaster killed, writes stop", 8.0, 6.0),
    "host-lost": ("primary's host lost, writes stop", 12.0, 9.0),
    "host-returned": ("the lost host streams again", 2.0, 2.0),
    "switchover-loaded": ("switchover under pgbench, writes stop", 3.0, 2.5),
    "command-loaded": ("switchover under pgbench, the command returns", 2.0, 2.0),
    "host-lost-loaded": ("primary's host lost under pgbench, writes stop", 2.0, 2.0),
    "host-returned-loaded": ("the host that was lost under pgbench streams again", 2.0, 2.0),
    "form": ("empty hosts to two synchronous standbys", 2.0, None),
}
"""By row: its description, and how many times better than Patroni it should be with calm and storming clients."""
NEAR_THE_TOOLS = {"switchover": 1.5, "postmaster-killed": 1.5}
"""By row: how many times as long as PostgreSQL's tools it may take with calm clients."""
CLIENTS = {None: "no clients", calm: "calm clients", storm: "reconnect storm"}
SCALE = 50


def against_patroni(names, runs, *, brief=False, starve=False):
    if starve:
        for result in _times(names, runs, brief=True, starve=True):
            yield replace(result, name=f"starved-{result.name}", what=f"starved: {result.what}", goal=1.0)
        return
    yield from _times(names, runs, brief=brief, starve=False)
    if "cost" in names:
        yield from host_cost(runs)


def _times(names, runs, **variant):
    if wanted := [EVENTS[name] for name in names if name in EVENTS]:
        yield from _results(_take_turns(wanted, runs, **variant))
    if wanted := [LOADED[name] for name in names if name in LOADED]:
        yield from _results(_take_turns(wanted, runs, load=True, **variant))
    if "form" in names:
        yield from _results(_formations(runs, **variant))


def _kinds(*, brief):
    return [Appliance, Patroni] if brief else [Appliance, Patroni, ByHand]


def _take_turns(wanted, runs, *, brief, starve, load=False):
    parameters = {"shared_buffers": "1GB"} if load else {}
    with ExitStack() as stack:
        systems = [stack.enter_context(kind(parameters)) for kind in _kinds(brief=brief)]
        for system in systems:
            system.form()
            system.settle()
            if load:
                events.fill(system, SCALE)
            if starve:
                starve_hosts(system)
        for _ in range(runs):
            systems.reverse()
            for clients, event, system in itertools.product([calm] if brief else [calm, storm], wanted, systems):
                primary = {each: each.settle() for each in systems}[system]
                with events.loaded(system) if load else nullcontext():
                    rows = event(system, primary, "-loaded" * load, clients)
                    yield from ((system.label, (row, clients), *rest) for row, *rest in rows)


def _formations(runs, *, brief, starve):
    for kind in _kinds(brief=brief) * runs:
        with kind() as system:
            if starve:
                starve_hosts(system)
            yield from ((system.label, (row, None), *rest) for row, *rest in events.form(system))


def _results(measured):
    times, phases = defaultdict(lambda: defaultdict(list)), defaultdict(list)
    for label, row, seconds, split in measured:
        times[row][label].append(seconds)
        phases[row] += [split] if label == Appliance.label else []
    for row, by_system in times.items():
        result = _result(*row, by_system[Appliance.label], by_system[Patroni.label], "s", summary(phases[row]))
        by_hand = by_system[ByHand.label]
        bare = f"; {ByHand.label} alone {statistics.median(by_hand):.2f} s" if by_hand else ""
        yield replace(result, notes=result.notes + bare)
        name, clients = row
        if by_hand and clients is calm and name in NEAR_THE_TOOLS:
            what = f"{ROWS[name][0]}, against {ByHand.label}"
            yield ratio(f"{name}-tools", what, by_system[Appliance.label], by_hand, NEAR_THE_TOOLS[name])


def _result(row, clients, ours, theirs, unit, phases=""):
    what, goal = f"{ROWS[row][0]}, {CLIENTS[clients]}", ROWS[row][2 if clients is storm else 1]
    notes = f"{statistics.median(ours):.2f} {unit} against {statistics.median(theirs):.2f} {unit}"
    ratios = tuple(b / a for a, b in zip(ours, theirs, strict=True))
    return Result(row + "-storm" * (clients is storm), what, "x better", ratios, notes, goal=goal, phases=phases)
