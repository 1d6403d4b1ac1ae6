"""R19: a restore at any moment of a walk, with crashes, late commands and cancellations.

From `Restored` on, the restored WAL counts as acknowledged. The usual invariants then say that no other data can be
elected, and that the old primary acknowledges nothing more. A restore relies on the lease, so these worlds do too.
"""

from dataclasses import replace
from random import Random

import pytest

from appliance.cluster.access.commands import RolesChecked
from appliance.cluster.backup import restore
from appliance.cluster.backup.commands import BeginTask, Restored, RestoreStaged
from appliance.cluster.backup.values import Backups, Staged, Task
from appliance.cluster.commands import (
    CancelOperation,
)
from appliance.cluster.records import Config, OperationKind, Order, Phase
from appliance.cluster.values import Position
from appliance.ha.leader import restore as leader
from appliance.ha.model.backup.restore_actions import InstallRestored
from tests.model.check import Checks
from tests.model.clauses import BOTH
from tests.model.model import Model, spend, with_node
from tests.model.search import walk
from tests.model.world import Budget, agreed, running
from tests.suite.seeds import portions
from tests.unit.cluster.building import PLAN

SEEDS, STEPS = 40, 120
FAULTS = Budget(writes=6, elections=5, changes=6, crashes=3, losses=1, cuts=2, late=3)
RESTORES = 2


class Restoring(Model):
    """The ID of a restored directory spells out its WAL. `Restored` is proposed at any time: only `apply` decides."""

    def _every(self, world):
        for step, after in super()._every(world):
            if after.expired == world.expired:
                yield step, after
            elif world.left.crashes:  # as a free step it would end most epochs before a restore gets anywhere
                yield step, spend(after, crashes=1)
        state = self.state(world.log)
        if state.access.unchecked_epoch and any(node.running == "primary" for node in on_restored_data(state, world)):
            yield self.requested(world, RolesChecked(state.access.unchecked_epoch, "", ""))
        operation = state.running_task()
        if operation is None:
            yield from self._begins(world) if len(state.operations) < RESTORES else ()
            return
        if operation.phase is Phase.RUNNING and world.left.writes:
            yield from self._stages(spend(world, writes=1), operation)
        yield self.requested(world, Restored(operation.id))
        if world.left.cuts and operation.phase is Phase.STOPPING:
            yield self.requested(spend(world, cuts=1), CancelOperation(operation.id, "", ""))

    def _begins(self, world):
        state = self.state(world.log)
        for member in self.names:
            task = Task(member, plan=PLAN, timeline=state.highest_timeline + 1)
            begin = BeginTask(f"r{len(state.operations)}", OperationKind.RESTORE, task, Order())
            yield self.requested(world, begin)

    def _stages(self, world, operation):
        timeline = operation.task.timeline
        for wal in (world.acked[:length] for length in range(1, len(world.acked) + 1)):
            name = f"{operation.id}:{','.join(map(str, (*wal, timeline)))}"
            ready = Staged(name, Position(timeline, len(wal) + 1), Position(wal[-1], len(wal)))
            yield self.requested(world, RestoreStaged(operation.id, ready))

    def _propose(self, world, command):
        after = super()._propose(world, command)
        if not isinstance(command, Restored) or after.log == world.log:
            return after
        held = self.state(after.log).appointment
        used = held.timeline <= self.state(world.log).highest_timeline
        return after._replace(
            acked=wal_of(held.incarnation),
            acked_epoch=held.epoch,
            opened=(*world.opened, (held.timeline, held.epoch)),
            fault=world.fault or f"R14: timeline {held.timeline} is used again" * used,
        )

    def performed(self, world, i, action):
        if not isinstance(action, InstallRestored):
            return super().performed(world, i, action)
        node, wal = world.nodes[i], wal_of(action.incarnation)
        assert not node.running
        return with_node(
            world, i, node._replace(wal=wal, incarnation=action.incarnation, signal=False, was_primary=True)
        )


def on_restored_data(state, world):
    return [node for node in world.nodes if node.running and state.backups.restored_timeline in node.wal]


def opens_unchecked(state, world, since_before):
    """A standby that has run since before the restore can follow it only from behind, so its roles do not go back."""
    started = (node for i, node in enumerate(world.nodes) if i not in since_before)
    is_open = any(node.shown.admits for node in started if node in on_restored_data(state, world))
    return "R33: clients reach restored roles before their check" if is_open and state.access.unchecked_epoch else ""


def wal_of(incarnation):
    return tuple(map(int, incarnation.partition(":")[2].split(",")))


def walks(seeds):
    """Yield for each walk its first fault with the way to it, and whether a primary runs on restored data."""
    start = agreed(3, BOTH, fencing="lease")
    document = {**start.config.document, "backup": {"enabled": True}}
    model = Restoring(replace(start, config=Config(1, document), backups=Backups(PLAN.stanza)))
    checks, first = Checks(model), running(3, BOTH, left=FAULTS)
    first = first._replace(nodes=tuple(node._replace(wal=(1, 1)) for node in first.nodes), acked=(1, 1))
    for seed in seeds:
        since_before = set()
        story, fault, serves = [], "", False
        for step, world in walk(model, first, Random(seed), STEPS):
            story.append(str(step))
            timeline = model.state(world.log).backups.restored_timeline
            serves |= any(node.running == "primary" and timeline in node.wal for node in world.nodes)
            state = model.state(world.log)
            are_running = {i for i, node in enumerate(world.nodes) if node.running}
            since_before = are_running & since_before if state.access.unchecked_epoch else are_running
            if fault := checks.fault(world) or opens_unchecked(state, world, since_before):
                fault = "\n".join((f"seed {seed}: {fault}", *story))
                break
        yield fault, serves


@pytest.mark.parametrize("seeds", portions(SEEDS))
def test_a_walk_with_restores_is_safe(seeds):
    for fault, _ in walks(seeds):
        assert not fault, fault


def test_walks_reach_a_primary_on_the_restored_data():
    assert any(serves for _, serves in walks(range(SEEDS)))


def without_waiting_for_the_lease(patch):
    patch.setattr(restore, "UNENDED", frozenset())


def without_a_free_timeline(patch):
    """The Raft leader also ends such a restore, so its check is omitted too."""
    for module in (restore, leader):
        patch.setattr(module, "unusable", lambda *_: None)


def without_voiding_the_old_data(patch):
    """Either one excludes the old data: the voided IDs, or the new synchronous set."""
    continued = restore._continued

    def careless(state, operation, ready, at):
        new = continued(state, operation, ready, at)
        return replace(new, members={**state.members, operation.target: new.members[operation.target]}, sync=state.sync)

    patch.setattr(restore, "_continued", careless)


@pytest.mark.parametrize(
    ("omit", "harm"),
    [
        (without_waiting_for_the_lease, "acknowledges without what was acknowledged before"),
        pytest.param(without_a_free_timeline, "is used again", marks=pytest.mark.slow),
        (without_voiding_the_old_data, "may be appointed next"),
    ],
    ids=lambda value: getattr(value, "__name__", ""),
)
def test_omitting_a_clause_is_detected(monkeypatch, omit, harm):
    omit(monkeypatch)
    assert any(harm in fault.partition("\n")[0] for fault, _ in walks(range(SEEDS)))
