"""What each format of the log is: the shapes of its commands, and a log with what it came to.

`python -m tests.unit.cluster.recorded_formats` records the newest format. It refuses a released format: every later
change belongs to the next one (docs/decisions/0013). With `--shapes` it leaves the log alone, which is enough for a new
setting.
"""

import argparse
import json
import types
from dataclasses import MISSING, fields, is_dataclass, replace
from enum import StrEnum
from pathlib import Path
from random import Random
from typing import Literal, get_args, get_origin, get_type_hints

from appliance.cluster.codec import THIS, encode_command, encode_state
from appliance.cluster.commands import RaiseFormat
from appliance.cluster.config import SETTINGS
from appliance.cluster.records import PAGE_CHECKS, REPOSITORY_TASKS, JoinToken
from appliance.cluster.slots.values import LogicalSlots, SlotSpec
from appliance.cluster.state import FORMAT, ClusterState
from appliance.cluster.values import Appointment, Bootstrap, NodeRole, Position, Timeline
from appliance.features.integrity.rules import RepairPages
from appliance.ha.model import requests
from appliance.node.runtime.state_machine import ClusterMachine
from tests.compatibility.releases import RELEASES
from tests.unit.cluster import (
    adoptions,
    backups,
    citus,
    format_3,
    format_4,
    format_5,
    format_6,
    sites,
    standbys,
    upgrades,
    zones,
)
from tests.unit.cluster.building import (
    API_TOKEN,
    LSN,
    NAMES,
    REST,
    Tape,
    contested,
    next_command,
    state,
    sync,
    synchronous,
    turning,
    vacant,
    working,
)

DIRECTORY = Path(__file__).parent / "fixtures"
STARTS = (
    state(),
    synchronous(sync(1, "pg2"), sync(1, "pg2", "pg3", version=2)),
    contested(),
    vacant(),
    working(),
    replace(turning(), pause=REST, api_tokens=(API_TOKEN,)),
    ClusterState(members=state().members),
    ClusterState(members=state().members, bootstrap=Bootstrap("pg1")),
    state(
        epoch=5,
        appointment=Appointment(5, "pg2", "inc-pg2", 3, Position(2, LSN)),
        timelines=(*state().timelines, Timeline(3, 5, "pg2", 2)),
        tokens=tuple(JoinToken(f"t-{name}", "d", name, NodeRole.DATA, 1e9 + 3600) for name in NAMES),
    ),
    backups.enabled(),
    backups.staging(synchronous()),
    backups.stopped(),
    backups.restored(),
    state(logical_slots=LogicalSlots(adoptions=1, reset={"cdc": SlotSpec("app", "pgoutput")})),
)
STORED_REQUESTS = {
    requests.Switchover: 4,
    requests.Restart: 4,
    requests.Reinit: 4,
    RepairPages: 4,
    requests.Failover: 6,
}
"""`request_of` decodes them from an operation, from this format on."""
WALK_BYTES, SEEDS = 100, 4000
ADDED_IN = {
    "backup": 2,
    "drill": 2,
    "restore": 2,
    "upgrade": 2,
    **dict.fromkeys(sorted(REPOSITORY_TASKS | PAGE_CHECKS), 3),
}
"""The operation kinds that were added after format 1. A command of format 1 can name them,
but every release refuses it there (test_formats.py)."""


def shapes(number):
    """Of all commands up to this format, with every type in them, and of the configuration document."""
    found = {}
    for name, kind in THIS.commands.items():
        if THIS.format_of(name) <= number:
            _describe(kind, found)
    for kind in (kind for kind, since in STORED_REQUESTS.items() if since <= number):
        described = {}
        _describe(kind, described)
        found |= {f"{name} in a request": shape for name, shape in described.items()}
    found["OperationKind"] = [kind for kind in found["OperationKind"] if ADDED_IN.get(kind, 1) <= number]
    keys = sorted(key for key, setting in SETTINGS.items() if setting.since_format <= number)
    described = {"types": dict(sorted(found.items())), "configuration": keys}
    if number >= 7:  # the earlier recordings are frozen without this part
        later = {key: [each.since_format for each in setting.later] for key, setting in sorted(SETTINGS.items())}
        known = {key: [since for since in formats if since <= number] for key, formats in later.items()}
        described["later values"] = {key: formats for key, formats in known.items() if formats}
    return described


def _describe(kind, found):
    """The name of a type; what it consists of goes into `found`."""
    if isinstance(kind, types.UnionType):
        return " | ".join(_describe(each, found) for each in get_args(kind))
    if get_origin(kind) is Literal:
        return " | ".join(map(repr, get_args(kind)))
    if get_origin(kind) is not None:
        inner = ", ".join("..." if each is ... else _describe(each, found) for each in get_args(kind))
        return f"{get_origin(kind).__name__}[{inner}]"
    if is_dataclass(kind) and kind.__name__ not in found:
        found[kind.__name__] = entry = {}
        hints = get_type_hints(kind)
        for field in fields(kind):
            optional = field.default is not MISSING or field.default_factory is not MISSING
            entry[field.name] = _describe(hints[field.name], found) + (", or left out" if optional else "")
    elif issubclass(kind, StrEnum):
        found[kind.__name__] = [str(each) for each in kind]
    return kind.__name__


def walks():
    """Logs that mostly fit the state they meet, each as where it begins, its entries, and where it ends.

    Only those that try something that none before them tried, in this log or in that of an earlier format.
    """
    tried = tried_before()
    ordinary = ((seed, STARTS[seed % len(STARTS)], next_command) for seed in range(SEEDS))
    features = (adoptions, upgrades, zones, standbys, sites, citus, format_3, format_4, format_5, format_6)
    special = ((seed, start, each.next_step) for each in features for seed, start in enumerate(each.phases() * 30))
    for seed, start, choose in (*ordinary, *special):
        walk, news = _walk(replace(start, format=FORMAT), Tape(Random(seed).randbytes(WALK_BYTES)), choose)
        if not news <= tried:
            tried |= news
            yield walk


def _walk(start, tape, choose):
    machine, present, steps, tried = ClusterMachine(), start, [], set()
    while tape.left > 0:
        command = choose(present, tape)
        if isinstance(command, RaiseFormat) and command.format > FORMAT:
            continue
        entry = encode_command(command)
        present, verdict, trial = _try(machine, present, entry)
        steps.append([entry.decode(), verdict.refused is None])
        tried.add(trial)
    return {"begin": encode_state(start).decode(), "steps": steps, "end": encode_state(present).decode()}, tried


def tried_before():
    """What the logs of the earlier formats try."""
    return {trial for number in range(1, FORMAT) for walk in read(number, "log") for trial in trials_of(walk)}


def trials_of(walk):
    """What a recorded walk tries."""
    machine, tried = ClusterMachine(), set()
    present = machine.load(walk["begin"].encode())
    for entry, _ in walk["steps"]:
        present, _, trial = _try(machine, present, entry.encode())
        tried.add(trial)
    return tried


def _try(machine, before, entry):
    """The next state, the verdict, and what was tried: the command, its outcome, and whether that is new."""
    name = json.loads(entry)["type"]
    after, verdict = machine.apply(before, entry)
    by_reason = after.reached or THIS.format_of(name) > 1
    outcome = (verdict.refused or "").partition(":")[0] if by_reason else verdict.refused is None
    # A condition that checks `state.format` can change an old command's effect without a new outcome.
    changed = False
    if before.format == FORMAT and THIS.format_of(name) < FORMAT:
        formerly, former_verdict = machine.apply(replace(before, format=FORMAT - 1), entry)
        changed = (replace(formerly, format=FORMAT), former_verdict.refused) != (after, verdict.refused)
    return after, verdict, (name, outcome, changed)


def write(number=FORMAT, *, with_log=True):
    if released := [release.version for release in RELEASES if release.state_format >= number]:
        raise SystemExit(f"format {number} was released with {released[0]} and is frozen; raise FORMAT first")
    DIRECTORY.mkdir(exist_ok=True)
    (DIRECTORY / f"format_{number}_shapes.json").write_text(json.dumps(shapes(number), indent=1) + "\n")
    if with_log:
        (DIRECTORY / f"format_{number}_log.json").write_text(json.dumps(list(walks()), indent=0) + "\n")


def read(number, what):
    return json.loads((DIRECTORY / f"format_{number}_{what}.json").read_text())


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description="Record the newest state format.")
    parser.add_argument("--shapes", action="store_true", help="leave the log alone")
    write(with_log=not parser.parse_args().shapes)
