"""R24: a cluster is demoted at any moment, and promoted again. Its source is unreachable."""

from dataclasses import replace
from random import Random

from appliance.cluster.standby import steps
from appliance.cluster.standby.commands import NameStandbyLeader
from appliance.cluster.standby.values import SOURCE
from appliance.ha.leader import standby_cluster as leader_rule
from appliance.ha.model.actions import (
    Follow,
    MendRoles,
    StartStandby,
)
from appliance.ha.model.linked.source import SourceReport, SourceSeen
from tests.model.check import Checks, has
from tests.model.clauses import BOTH
from tests.model.model import Model, spend
from tests.model.search import walk
from tests.model.steps import Kind
from tests.model.test_liveness import QUIET, _turn, healed, opened
from tests.model.world import Budget, agreed, running

FAULTY = Budget(writes=6, elections=4, changes=4, crashes=2, cuts=2, late=2)
SEEDS = range(12)


class StandbyModel(Model):
    source = SourceReport(drained=True)

    def _amended(self, node, seen):
        state = self.state(node.view)
        leads = state.standby_leader == seen.me.name
        source = SourceSeen(self.source) if leads else SourceSeen(may_copy=True)
        return replace(seen, source=source, checkpointed_operation=f"demotion in epoch {state.appointment.epoch}")

    def performed(self, world, i, action):
        if isinstance(action, Follow | StartStandby) and action.upstream == SOURCE:
            action = replace(action, upstream="")
        return world if isinstance(action, MendRoles) else super().performed(world, i, action)

    def _proposes(self, world, command):
        """The Raft leader replaces a standby leader only if it does not hear it, which counts as a cut."""
        if not isinstance(command, NameStandbyLeader) or self.state(world.log).standby_leader is None:
            yield from super()._proposes(world, command)
        elif world.left.cuts:
            yield from super()._proposes(spend(world, cuts=1), command)


def demotion(model, seed):
    """Return every world from the request to the first standby leader."""
    world = running(3, BOTH, left=Budget(writes=2))
    before = (world, *(each for _, each in walk(model, world, Random(seed), 5 + seed)))
    world = [each for each in before if model.state(each.log).primary][-1]
    document = {**model.state(world.log).config.document, "standby_cluster": {"host": "elsewhere"}}
    worlds = [model.configured(world, document)._replace(left=FAULTY)]
    for _, world in walk(model, worlds[0], Random(seed), 40):
        worlds.append(world)
        if model.state(world.log).standby_leader:
            return worlds
    for turn in (*model.names, Kind.APPLY_LATE, Kind.LEASE_EXPIRY, Kind.PROPOSE) * 40:
        worlds.append(_turn(model, worlds[-1]._replace(left=QUIET), turn))
        if model.state(worlds[-1].log).standby_leader:
            return worlds
    raise AssertionError(f"seed {seed}: no standby leader in {model.state(worlds[-1].log)}")


def standby_fault(model, named, seed):
    """Check the first standby leader, and what may happen under it and its successors."""
    if not has(named.nodes[model.names.index(model.state(named.log).standby_leader)], named.acked):
        return "the first standby leader lacks an acknowledged commit"
    for step, world in walk(model, named._replace(left=FAULTY), Random(seed), 80):
        if world.acked != named.acked or model.state(world.log).standby_leader is None:
            return f"a standby cluster has a primary after: {step}"
    return ""


def test_the_standby_leader_has_every_commit_and_none_is_added():
    model = StandbyModel(agreed(3, BOTH))
    checks = Checks(model)
    for seed in SEEDS:
        *before, named = demotion(model, seed)
        assert not any(map(checks.fault, before)), seed
        assert not standby_fault(model, named, seed), seed


def test_a_standby_leader_before_the_primary_has_stopped_is_detected(monkeypatch):
    for module in (steps, leader_rule):
        monkeypatch.setattr(module, "has_stopped", lambda _state: True)
    model = StandbyModel(agreed(3, BOTH))
    assert any(standby_fault(model, demotion(model, seed)[-1], seed) for seed in SEEDS)


def test_no_fault_completes_a_promotion_while_the_source_has_unreadable_wal():
    model = StandbyModel(agreed(3, BOTH))
    model.source, document = SourceReport(missing="the archive is down", stalled=True), model.state(0).config.document
    for seed in SEEDS[:6]:
        assert not standby_fault(model, model.configured(demotion(model, seed)[-1], document), seed), seed


def test_all_invariants_hold_again_after_a_promotion():
    model = StandbyModel(agreed(3, BOTH))
    checks, document = Checks(model), model.state(0).config.document
    for seed in SEEDS[:6]:
        world = healed(model, model.configured(demotion(model, seed)[-1], document)._replace(left=QUIET))
        assert opened(model, world), seed
        assert model.state(world.log).standby is None
        later = [each for _, each in walk(model, world._replace(left=FAULTY), Random(seed), 100)]
        assert not any(map(checks.fault, (world, *later))), seed
