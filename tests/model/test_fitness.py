"""R28: n1 is unfit. Every commit is kept, and n1 accepts no client while it holds the gate."""

from random import Random

import pytest

from appliance.cluster.commands import Requested
from appliance.frozen import replace
from tests.model.check import Checks
from tests.model.clauses import ONE
from tests.model.model import Model, with_node
from tests.model.search import walk
from tests.model.world import Budget, agreed, running
from tests.unit.ha.building import FIT, UNFIT


class WithUnfitMember(Model):
    def _amended(self, node, seen):
        state = self.state(node.view)
        operation = state.running_operation()
        health = replace(UNFIT, holds_gate=state.primary == "n1") if seen.me.name == "n1" else FIT
        return replace(seen, health=health, checkpointed_operation=operation.id if operation else "")


def walks(start, model, seeds):
    checks = Checks(model)
    for seed in seeds:
        for step, world in walk(model, start, Random(seed), 200):
            assert not checks.fault(world), seed
            assert not (world.nodes[1].running == "primary" and world.nodes[1].shown.admits), seed
            yield step, world


@pytest.mark.gate("R28")
def test_a_commit_that_only_the_unfit_member_has_reaches_the_fit_one_before_any_client():
    model, start = WithUnfitMember(agreed(3, ONE)), running(3, ONE, left=Budget(elections=3, changes=2, writes=1))
    start = model._ended(start, 0)
    start = with_node(start, 0, start.nodes[0]._replace(wal=(1, 1), up=False, dead=True))
    start = with_node(start, 1, start.nodes[1]._replace(wal=(1, 1)))._replace(acked=(1, 1))
    switched = False
    for step, world in walks(start, model, range(20)):
        switched |= isinstance(step.subject, Requested) and step.subject.receipt.kind == "switchover"
        if switched and world.nodes[2].running == "primary":
            assert world.nodes[2].wal[:2] == (1, 1)
            return
    pytest.fail("the fit member never took over")


@pytest.mark.parametrize("seeds", [range(2), pytest.param(range(2, 30), marks=pytest.mark.slow)], ids=str)
def test_all_invariants_hold_under_faults(seeds):
    start = running(3, ONE, left=Budget(writes=3, crashes=2, cuts=1, elections=4, changes=2, late=1))
    model = WithUnfitMember(agreed(3, ONE))
    assert len({model.state(world.log).epoch for _, world in walks(start, model, seeds)}) > 1
