"""R12, R13: n2 is reinitialized from a damaged source. The request fails, and only a usable directory returns."""

from random import Random

import pytest

from appliance.cluster.causes import Failure
from appliance.cluster.commands import Depose, EndStep
from appliance.cluster.records import OperationKind
from appliance.frozen import replace
from appliance.ha.agent import damaged_copy, startup
from appliance.ha.model.actions import Clone, NoteNeedsClone, RenewIncarnation
from appliance.ha.model.disk.damage import DAMAGED_PAGES
from tests.model.check import Checks
from tests.model.clauses import ONE
from tests.model.model import Model, with_node
from tests.model.search import walk
from tests.model.world import Budget, agreed, running
from tests.unit.ha.building import turn

SEEDS, STEPS = range(6), 60
FAULTS = Budget(writes=2, crashes=1, cuts=1, late=1)


class DamagedSource(Model):
    def _proposes(self, world, command):
        """The primary stays. Without one, any directory may return (R13), as in the other walks."""
        if isinstance(command, EndStep):
            world = world._replace(fault="the old directory counts as the new copy")
        return () if isinstance(command, Depose) else super()._proposes(world, command)

    def _faults(self, world, i):
        return super()._faults(world, i) if i else ()

    def performed(self, world, i, action):
        node = world.nodes[i]
        match action:
            case Clone(source):
                notes = damaged_copy.after_failure(node.notes, source, DAMAGED_PAGES, cause=Failure.DAMAGED_PAGES)
            case NoteNeedsClone(needed):
                notes = damaged_copy.marked(node.notes, self.state(node.view), self.observe(world, i), needed=needed)
            case RenewIncarnation() if world.nodes[0].wal[: len(node.wal)] != node.wal:
                return world._replace(fault="a diverged directory returns")
            case _:
                return super().performed(world, i, action)
        return with_node(world, i, node._replace(notes=notes))


def walks(*, usable):
    """Yield for each world its fault, and whether n2 streams with a new data directory ID."""
    state = turn(OperationKind.REINIT, "n2", "n2-0", agreed(3, ONE))
    model = DamagedSource(replace(state, operations=(replace(state.operations[0], epoch=1, source="n0"),)))
    start, checks = running(3, ONE, left=FAULTS), Checks(model)
    if not usable:
        start = model._ended(start, 2)
        start = with_node(start, 2, start.nodes[2]._replace(wal=(1, 2), was_primary=True))
    for seed in SEEDS:
        for _, world in walk(model, start, Random(seed), STEPS):
            yield checks.fault(world), bool(world.nodes[2].made and world.nodes[2].source)


@pytest.mark.parametrize("usable", [True, False])
def test_only_a_usable_directory_returns_and_never_as_a_success(usable):
    faults, returned = zip(*walks(usable=usable), strict=True)
    assert (set(faults), any(returned)) == ({""}, usable)


def test_returning_before_the_request_has_failed_is_detected(monkeypatch):
    rule = damaged_copy.instead_of_clone
    monkeypatch.setattr(startup, "instead_of_clone", lambda state, *rest: rule(replace(state, operations=()), *rest))
    assert any("counts as the new copy" in fault for fault, _ in walks(usable=True))


def test_returning_to_any_directory_is_detected(monkeypatch):
    monkeypatch.setattr(damaged_copy, "needs_rebuild", lambda *_: None)
    assert any("diverged directory returns" in fault for fault, _ in walks(usable=False))
