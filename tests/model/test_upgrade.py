"""R22: a major upgrade in a walk with crashes, late commands, failures and rollbacks.

A converted directory has as many records as its source, all on timeline 1. At a change of generation the acknowledged
WAL is converted too, so the usual invariants say that whatever can be elected has every commit. The members here carry
any directory, and the commands are also proposed at wrong moments: only `apply` decides.
"""

from dataclasses import replace
from random import Random
from typing import NamedTuple

import pytest

from appliance.cluster.access.commands import RolesChecked
from appliance.cluster.commands import OpenElection
from appliance.cluster.records import Order
from appliance.cluster.state import ClusterState
from appliance.cluster.upgrade import generation
from appliance.cluster.upgrade.commands import (
    AdvanceUpgrade,
    BeginFinish,
    BeginRollback,
    BeginUpgrade,
    FailUpgrade,
    RestoreGeneration,
)
from appliance.cluster.upgrade.values import Built, Bundle, Stage, Stopped, UpgradePlan
from appliance.cluster.values import Position
from appliance.ha.agent import connection_gate
from appliance.ha.agent.upgrade import RunUpgradeStep
from appliance.ha.model.actions import (
    Clone,
    MendRoles,
    Rewind,
    StartPrimary,
    StartStandby,
    StopMode,
    StopPostgres,
)
from appliance.ha.model.upgrade import UpgradeRecord, UpgradeSeen, UpgradeStep
from tests.model.check import Checks
from tests.model.clauses import BOTH
from tests.model.model import Model, spend, with_node
from tests.model.play import event, proposes
from tests.model.search import walk
from tests.model.steps import Kind, Step
from tests.model.world import SYSTEM, Budget, agreed, running
from tests.suite.seeds import portions

SEEDS, STEPS = 60, 220
FAULTS = Budget(writes=8, elections=5, changes=6, crashes=3, cuts=2, late=3)
OLD, NEW = 15, 17
SYSTEMS = {OLD: SYSTEM, NEW: "new"}
CARRYING, OPENED = (Stage.CARRY, None), (Stage.OPEN, None)
LAGGING, GATED = (
    (Stage.SWITCHED, event("n1", Kind.RECEIVE)),
    (Stage.SWITCHED, proposes(AdvanceUpgrade, stage=Stage.SWITCHED)),
)
SITUATIONS = (
    OPENED,
    CARRYING,
    LAGGING,
    GATED,
    (Stage.PREPARE, None),
    (Stage.STOP, None),
    (Stage.CARRY, event("n2", Kind.RECEIVE)),
    (Stage.SWITCHED, None),
)
"""`Upgrading.faults_from` and `Upgrading.never`."""


class Files(NamedTuple):
    major: int = OLD
    record: UpgradeRecord | None = None
    clean: bool = False
    """the last record of its WAL is a shutdown checkpoint, and PostgreSQL has not run since"""
    built: int = 0
    """the number of records in the new directory"""


def with_files(world, i, **changes):
    return with_node(world, i, world.nodes[i]._replace(upgrade=world.nodes[i].upgrade._replace(**changes)))


class Upgrading(Model):
    faults_from = Stage.PREPARE
    """Earlier faults would end most upgrades before they get there."""
    never = None
    """These steps do not happen, so that a walk stays in a rare situation."""

    def _every(self, world):
        state = self.state(world.log)
        upgrade, order = state.upgrade, tuple(Stage)
        calm = upgrade is not None and order.index(upgrade.stage) < order.index(self.faults_from)
        calm |= (self.faults_from, self.never) == GATED and state.generation.number == 1 and self._starts(world)
        for step, after in super()._every(world):
            harmful = after.expired != world.expired or isinstance(step.subject, FailUpgrade | BeginRollback)
            if self._excludes(step) or (calm and after.left.writes < FAULTS.writes // 2):
                continue
            if calm and (harmful or after.left._replace(writes=0) != world.left._replace(writes=0)):
                continue
            if not harmful or world.left.crashes:
                yield step, spend(after, crashes=1) if harmful else after
        if state.access.unchecked_epoch and any(node.running == "primary" for node in world.nodes):
            yield self.requested(world, RolesChecked(state.access.unchecked_epoch, "", ""))
        if upgrade is None or calm:
            return
        if upgrade.stage is Stage.UNFINISHED and not world.left.writes:
            yield self.requested(world, BeginFinish("f", 1, Order()))
        if (kept := generation.way_back(state)) is not None:
            yield self.requested(world, RestoreGeneration(1, kept))
        for command in (FailUpgrade(1, upgrade.stage, ""), BeginRollback("r", 1, upgrade.opened, Order())):
            if world.left.cuts:
                yield self.requested(spend(world, cuts=1), command)
        if upgrade.stage.frozen and world.left.cuts:
            election = OpenElection(state.epoch + 1, state.appointment.epoch, "")
            if (after := self._propose(world, election)) != world:
                yield Step(Kind.APPLY_LATE, "", election), after._replace(fault="R22: an election opens while frozen")

    def _excludes(self, step):
        timely = step._replace(kind=Kind.PROPOSE) if step.kind is Kind.PROPOSE_LATE else step
        return self.never is not None and self.never.matches(timely)

    def _starts(self, world):
        """Before the first fault, let the standby connect, and let clients write if they can."""
        unharmed, writes = world.left._replace(writes=FAULTS.writes) == FAULTS, world.left.writes > FAULTS.writes // 2
        return unharmed and (not world.nodes[1].source or (writes and world.nodes[0].shown.admits))

    def _propose(self, world, command):
        after = super()._propose(world, command)
        before, state = self.state(world.log), self.state(after.log)
        if state.generation.number == before.generation.number:
            return after
        if state.generation.major == NEW:
            return after._replace(acked=(1,) * len(world.acked), opened=())
        wal = world.nodes[self.names.index(state.appointment.node)].wal
        lost = len(world.acked) > len(wal) and not before.upgrade.opened
        fault = world.fault or "R22: a rollback loses commits that no operator has given up" * lost
        return after._replace(acked=wal, acked_epoch=state.epoch, opened=(), fault=fault)

    def _amended(self, node, seen):
        files, directory = node.upgrade, seen.directory
        directory = replace(directory, system_identifier=SYSTEMS[files.major] if node.wal else "")
        if files.clean:
            directory = replace(directory, shut_down=True, checkpoint_lsn=len(node.wal) - 1)
        upgrade = files.record and UpgradeSeen(files.record, files.major if node.wal else 0)
        return replace(seen, directory=directory, upgrade=upgrade)

    def _postgres(self, world, i):
        """Only clients write, and they cannot while the gate is closed. A standby may be stopped too early."""
        node = world.nodes[i]
        yield from (step for step in super()._postgres(world, i) if node.shown.admits or step[0].kind is not Kind.WRITE)
        if node.running == "standby" and world.left.cuts:
            stopped = self.performed(world, i, StopPostgres(StopMode.FAST))
            stuck = self._excludes(Step(Kind.RECEIVE, self.names[i])) and self.state(node.view).frozen
            yield Step(Kind.SHUTDOWN, self.names[i]), stopped if stuck else spend(stopped, cuts=1)

    def _connected(self, world, i):
        source = world.nodes[self.names.index(world.nodes[i].upstream)]
        return super()._connected(world, i) if source.upgrade.major == world.nodes[i].upgrade.major else None

    def _planned_by(self, state, heard, silent_s, away_s):
        current = tuple(report for report in heard if report.generation == state.generation.number)
        return super()._planned_by(state, current, silent_s, away_s)

    def performed(self, world, i, action):
        node = world.nodes[i]
        match action:
            case RunUpgradeStep(step):
                return self._step(world, i, step)
            case MendRoles():
                return world
            case StopPostgres(StopMode.FAST):
                return with_files(super().performed(self._shutting_down(world, i), i, action), i, clean=True)
            case StartPrimary() | StartStandby() if node.upgrade.built and node.upgrade.major == OLD:
                return world._replace(fault="R22: a linked old directory starts")
        after = super().performed(world, i, action)
        if after is None or not isinstance(action, StartPrimary | StartStandby | Clone | Rewind):
            return after
        source = world.nodes[self.names.index(action.source)] if isinstance(action, Clone | Rewind) else node
        return with_files(after, i, clean=False, major=source.upgrade.major)

    def _shutting_down(self, world, i):
        """A primary writes a shutdown checkpoint, and sends it to the standbys that are connected."""
        if world.nodes[i].running != "primary":
            return world
        wal = (*world.nodes[i].wal, world.nodes[i].wal[-1])
        receive = {
            at for at, n in enumerate(world.nodes) if n.source == self.names[i] and self.never != f"n{at} receives"
        }
        nodes = (n._replace(wal=wal) if at in {i, *receive} else n for at, n in enumerate(world.nodes))
        return world._replace(nodes=tuple(nodes))

    def _step(self, world, i, step):
        node, name = world.nodes[i], self.names[i]
        state, files = self.state(node.view), node.upgrade
        if step is UpgradeStep.DISCARD:
            gone = files.major != state.generation.major
            world = with_node(world, i, node._replace(wal=(), incarnation="", was_primary=False) if gone else node)
            return with_files(world, i, record=None, built=0, clean=files.clean and not gone)
        record = files.record or UpgradeRecord(state.upgrades)
        record = replace(record, begun=record.begun | {step}, done=record.done | {step})
        if step in {UpgradeStep.CONVERT, UpgradeStep.CARRY}:
            source = Stopped(node.incarnation, Position(node.wal[-1], len(node.wal) - 1))
            converted = state.upgrade.converted
            bundle = converted.bundle if converted else Bundle("", 0, SYSTEMS[NEW], len(node.wal) - 1)
            record = replace(record, built=Built(name, f"{name}-new", source, bundle))
            world = with_files(world, i, built=len(node.wal))
        elif step is UpgradeStep.INSTALL:
            standby = name != state.upgrade.plan.primary
            new = node._replace(wal=(1,) * files.built, incarnation=f"{name}-new", signal=standby, was_primary=True)
            world = with_files(with_node(world, i, new), i, major=NEW, clean=True, built=0)
        return with_files(world, i, record=record)


def walks(seeds, situations=SITUATIONS):
    """Yield for each walk its first fault with the way to it, and the generations on which a primary was open."""
    start = agreed(3, BOTH, fencing="lease")
    model = Upgrading(start)
    checks, first = Checks(model), running(3, BOTH, left=FAULTS)
    first = first._replace(nodes=tuple(node._replace(upgrade=Files()) for node in first.nodes))
    for seed in seeds:
        rng, story, fault, served = Random(seed), [], "", set()
        model.faults_from, model.never = situations[seed % len(situations)]
        plan = UpgradePlan(OLD, NEW, "n0", rng.choice(("n2", "n2", "")), 1000.0, start.config.document)
        for step, world in walk(model, model._propose(first, BeginUpgrade("u", plan, 1, 1, Order())), rng, STEPS):
            story.append(str(step))
            served |= {model.state(n.view).generation.number for n in world.nodes if n.epoch and n.shown.admits}
            if fault := checks.fault(world):
                fault = "\n".join((f"seed {seed}: {fault}", *story))
                break
        yield fault, served


@pytest.mark.parametrize("seeds", portions(SEEDS))
def test_a_walk_with_an_upgrade_is_safe(seeds):
    for fault, _ in walks(seeds):
        assert not fault, fault


def test_walks_serve_on_the_new_version_and_after_a_rollback():
    assert any(served >= {1, 2} for _, served in walks(range(SEEDS), (OPENED,)))


def without_the_freeze(patch):
    patch.setattr(ClusterState, "frozen", False)


def without_checking_the_checkpoint(patch):
    patch.setattr(generation, "stopped_with_primary", lambda *_: True)


def without_the_closed_gate(patch):
    patch.setattr(connection_gate, "_awaits_upgrade", lambda *_: False)


def without_waiting_for_the_lease(patch):
    patch.setattr(generation, "UNENDED", frozenset())


def without_holding_a_linked_directory(patch):
    patch.setattr(UpgradeRecord, "linked", False)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("omit", "situation", "harm"),
    [
        (without_the_freeze, CARRYING, "an election opens while frozen"),
        (without_checking_the_checkpoint, LAGGING, "lacks"),
        (without_the_closed_gate, GATED, "a rollback loses commits"),
        (without_waiting_for_the_lease, OPENED, "acknowledges"),
        (without_holding_a_linked_directory, CARRYING, "a linked old directory starts"),
    ],
    ids=lambda value: getattr(value, "__name__", ""),
)
def test_omitting_a_clause_is_detected(monkeypatch, omit, situation, harm):
    omit(monkeypatch)
    assert any(harm in fault.partition("\n")[0] for fault, _ in walks(range(SEEDS), (situation,)))
