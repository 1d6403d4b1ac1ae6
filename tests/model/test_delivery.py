"""A commit that the primary may send to a consumer counts as acknowledged, and no election loses it (R21)."""

from dataclasses import replace
from random import Random

import pytest

from appliance.cluster.config import Policy
from appliance.cluster.names import slot_name
from appliance.cluster.slots.values import KeptSlot, LogicalSlots, SlotSpec
from appliance.ha.agent import connection_gate, hold_back
from appliance.ha.model.logical_slots import LogicalSeen
from appliance.ha.model.observation import SenderSeen
from appliance.ha.slots import physical
from tests.model.check import Checks
from tests.model.model import Model, read
from tests.model.search import every_state, walk
from tests.model.world import Budget, agreed, running, sync_set

BOTH, ONE = sync_set(1, "n1", "n2"), sync_set(1, "n1")


class WithConsumer(Model):
    """The primary has a logical walsender, which sends WAL as soon as every listed slot has reached it."""

    def wanted(self, world, i, *, admits):
        node = world.nodes[i]
        state, names = self.state(node.view), self.names
        senders = [SenderSeen(s.standby, self.flushed(world, i, s), streaming=True) for s in node.senders]
        before = [name for name in names if slot_name(name) in (node.file.holds or ())]
        chosen = hold_back.choose(state, before, senders, len(node.wal))
        listed = hold_back.listed(state, names[i], chosen, in_recovery=node.signal)
        return super().wanted(world, i, admits=admits)._replace(holds=listed)

    def acknowledged(self, world):
        world = super().acknowledged(world)
        for i, node in enumerate(world.nodes):
            if node.running == "primary" and node.shown.admits:
                positions = (self._position(world, i, slot) for slot in node.shown.holds)
                world = read(world, node.wal[: min(positions, default=len(node.wal))])
        return world

    def _position(self, world, i, slot):
        """A slot without a walsender may be dropped. If the node creates it again, it starts at the end of WAL."""
        node = world.nodes[i]
        flushed = [self.flushed(world, i, sender) for sender in node.senders if slot_name(sender.standby) == slot]
        if flushed:
            return flushed[0]
        seen = self.observe(world, i)
        dropped = replace(seen.instance, slots=seen.instance.slots - {slot})
        seen = replace(seen, instance=dropped, logical=LogicalSeen(listed=frozenset(node.shown.holds)))
        return len(node.wal) if slot in physical.to_make(self.state(node.view), seen, Policy()) else 0


def begin(count, *listed, left, wanted_k=1):
    model, world = WithConsumer(agreed(count, *listed, wanted_k=wanted_k)), running(count, *listed, left=left)
    nodes = []
    for i, node in enumerate(world.nodes):
        loaded = model.wanted(world, i, admits=True)
        nodes.append(
            node._replace(file=loaded, shown=loaded, senders=tuple(s._replace(setting=loaded) for s in node.senders))
        )
    return model, world._replace(nodes=tuple(nodes))


WORLDS = {
    "a standby is lost": lambda: begin(3, BOTH, left=Budget(writes=1, cuts=1)),
    "one member": lambda: begin(3, ONE, left=Budget(writes=1, cuts=1)),
    "two of three": lambda: begin(4, sync_set(2, "n1", "n2", "n3"), left=Budget(writes=1), wanted_k=2),
    "the set changes": lambda: begin(3, BOTH, ONE, left=Budget(writes=1)),
}


@pytest.mark.parametrize("name", WORLDS)
def test_every_state(name):
    found = every_state(*WORLDS[name](), limit=20_000)
    assert (found.fault, found.complete) == ("", True), found


@pytest.mark.parametrize("seed", range(10))
def test_walks_with_elections(seed):
    model, start = begin(3, BOTH, left=Budget(writes=6, elections=3, changes=3, crashes=3, cuts=3, late=1))
    checks = Checks(model)
    assert [fault for _, world in walk(model, start, Random(seed), 150) if (fault := checks.fault(world))] == []


class WithStandbyConsumer(Model):
    """A consumer reads on a synchronous standby or a former primary. R21 does not cover other standbys."""

    def _amended(self, node, seen):
        return replace(seen, logical=LogicalSeen(standby_decodes=True))

    def acknowledged(self, world):
        world = super().acknowledged(world)
        state = self.state(world.log)
        for name, node in zip(self.names, world.nodes, strict=True):
            listed = all(name in version.wanted.members for version in state.sync)
            former = any(t.node == name and (t.number,) == node.wal[-1:] for t in state.timelines)
            if node.running == "standby" and node.shown.admits and (listed or former):
                world = read(world, node.wal)
        return world


@pytest.mark.parametrize(("kept", "has_gate"), [(True, True), (False, True), (False, False)])
def test_a_former_primary_shows_no_lost_commit(kept, has_gate, monkeypatch):
    """R5a also keeps readers from it."""
    if not has_gate:
        monkeypatch.setattr(connection_gate, "_hides_commits", lambda *_: False)
    slots = LogicalSlots({"s": KeptSlot("s", "id", SlotSpec("app", "pgoutput"), 1)} if kept else {})
    model = WithStandbyConsumer(replace(agreed(3, BOTH), logical_slots=slots))
    checks, start = Checks(model), running(3, BOTH, left=Budget(writes=3, elections=1, crashes=2, cuts=2))
    worlds = (world for seed in range(20) for _, world in walk(model, start, Random(seed), 100))
    fault = next(filter(None, map(checks.fault, worlds)), "")
    assert bool(fault) is not has_gate, fault


def one_too_few(listed):
    return lambda *given, **role: listed(*given, **role)[:1]


def empty_without_a_standby(listed):
    return lambda *given, **role: tuple(slot for slot in listed(*given, **role) if slot != hold_back.NO_SLOT)


def any_standby(_):
    return lambda *_, **__: (slot_name("n2"),)


def even_if_listed(to_make):
    return lambda state, seen, policy: to_make(state, replace(seen, logical=LogicalSeen()), policy)


@pytest.mark.parametrize(
    ("module", "function", "without", "world"),
    [
        (hold_back, "listed", one_too_few, "two of three"),
        (hold_back, "listed", empty_without_a_standby, "one member"),
        (hold_back, "listed", any_standby, "one member"),
        (physical, "to_make", even_if_listed, "a standby is lost"),
    ],
)
def test_leaving_out_a_clause_is_noticed(monkeypatch, module, function, without, world):
    monkeypatch.setattr(module, function, without(getattr(module, function)))
    assert every_state(*WORLDS[world](), limit=20_000).fault.startswith("next: ")
