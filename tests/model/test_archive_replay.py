"""R34: the winner of a forced failover replays the archive, and its vote is a fence all the same."""

from random import Random

import pytest

from appliance.cluster.archive_replay import sources
from appliance.cluster.archive_replay.commands import BeginReplay, EndReplay, NoteArchiveEnd
from appliance.cluster.archive_replay.values import ArchiveEnd
from appliance.cluster.commands import Depose
from appliance.cluster.records import Config
from appliance.cluster.values import Position
from appliance.frozen import replace
from appliance.ha.agent import decide, upstream
from appliance.ha.agent.failed_replay import DiscardFetchedWal, give_up_replay
from appliance.ha.leader import failover
from appliance.ha.model.actions import ApplySettings, Follow, StartStandby
from appliance.ha.model.observation import FailedStart
from tests.model.check import Checks
from tests.model.clauses import BOTH
from tests.model.model import Model, spend, with_node
from tests.model.search import walk
from tests.model.steps import Kind, Step
from tests.model.test_accepted_loss import accepting
from tests.model.world import Budget, agreed, running

ARCHIVE = (1, 1, 1)
"""The lost primary has archived two records that the survivor lacks."""
SURVIVOR = 2


class WithArchive(Model):
    def __init__(self, start):
        super().__init__(start)
        self._replaying_states = {}

    def _instance(self, world, i):
        instance = super()._instance(world, i)
        timeline = world.nodes[i].restores
        return replace(instance, upstream=f"{upstream.ARCHIVE}{timeline}") if timeline else instance

    def performed(self, world, i, action):
        node = world.nodes[i]
        if isinstance(action, DiscardFetchedWal):
            assert node.notes.pledge == self.state(node.view).archive_replay.election, "a vote may count that WAL"
            return with_node(world, i, node._replace(wal=node.wal[: action.lsn]))
        after = super().performed(world, i, action)
        if after is None or not isinstance(action, Follow | ApplySettings | StartStandby):
            return after
        node = after.nodes[i]
        timeline = sources.replayed_timeline(self.state(node.view), self.names[i], node.notes.pledge)
        return with_node(after, i, node._replace(restores=timeline or 0))

    def _postgres(self, world, i):
        yield from super()._postgres(world, i)
        node = world.nodes[i]
        if node.running == "standby" and node.restores and len(node.wal) < len(ARCHIVE):
            fetched = node._replace(wal=ARCHIVE[: len(node.wal) + 1])
            yield Step(Kind.FETCH, self.names[i]), with_node(world, i, fetched)

    def _leader(self, world):
        yield from super()._leader(world)
        replay = self.state(world.log).running_replay
        if replay is not None and replay.found is None:
            end = Position(1, len(ARCHIVE))
            found = ArchiveEnd(end, timeline=1) if replay.start < end else ArchiveEnd()
            yield self.requested(world, NoteArchiveEnd(replay.election, found))
        elif replay is not None:
            self._replaying_states[world.log] = replay.election

    def _proposes(self, world, command):
        if not (isinstance(command, EndReplay) and command.interrupted):
            yield from super()._proposes(world, command)
        elif world.left.cuts:
            yield from super()._proposes(spend(world, cuts=1), command)

    def _earlier(self, node):
        """A restarted node can see a replay that has long ended."""
        earlier = (state for state, election in self._replaying_states.items() if election < node.notes.pledge)
        return (*super()._earlier(node), *earlier)


class WithFailingRecord(WithArchive):
    """PostgreSQL stops at the last archived record, and does not start while that is in its WAL."""

    def _postgres(self, world, i):
        for step, after in super()._postgres(world, i):
            yield step, self._ended(after, i) if after.nodes[i].wal == ARCHIVE else after

    def _amended(self, node, seen):
        failed = FailedStart(100.0, 1, "it fails", record_lsn=len(ARCHIVE) - 1, in_recovery=True)
        return replace(seen, failed_start=failed) if node.wal == ARCHIVE else seen

    def performed(self, world, i, action):
        if isinstance(action, StartStandby) and world.nodes[i].wal == ARCHIVE:
            return None
        return super().performed(world, i, action)


def forced(kind=WithArchive):
    start = agreed(3, BOTH)
    document = {**start.config.document, "postgresql": {"recovery_conf": {"restore_command": "cp /archive/%f %p"}}}
    model = kind(replace(start, config=Config(1, document)))
    world = running(3, BOTH, left=Budget(elections=1, crashes=4, cuts=1, late=1))
    for lost in (0, 1):
        world = model._crashed(world, lost)
        world = with_node(world, lost, world.nodes[lost]._replace(dead=True))
    for command in (Depose(1, ""), accepting("n2", 1)):
        world = model._propose(world, command)
    return model, world


def fault_of(model, world):
    node = world.nodes[SURVIVOR]
    state = model.state(world.log)
    held = state.appointment
    vote = model.look(world, SURVIVOR).report.vote if node.up else None
    is_final = vote is not None and vote.election == state.epoch and state.running_replay is None
    if node.running and node.restores and (is_final or held.node == "n2"):
        return "reads the archive after its vote"
    if held.node == "n2" and held.start.lsn < len(ARCHIVE):
        return "is appointed without the archived WAL"
    return ""


def explore(seeds):
    """Return the first fault, and how many walks have replayed the archive and then promoted the survivor."""
    promoted = 0
    for seed in seeds:
        model, start = forced()
        checks = Checks(model)
        steps = []
        world = start
        for step, world in walk(model, start, Random(seed), 120):
            steps.append(step)
            if fault := fault_of(model, world) or checks.fault(world):
                return "\n".join((fault, *map(str, steps))), promoted
        has_replayed = any(isinstance(step.subject, BeginReplay) for step in steps)
        promoted += has_replayed and world.nodes[SURVIVOR].wal[: len(ARCHIVE) + 1] == (*ARCHIVE, 2)
    return "", promoted


@pytest.mark.gate("R34")
def test_r34_the_survivor_is_promoted_with_every_archived_record_despite_crashes():
    fault, promoted = explore(range(30))
    assert not fault, fault
    assert promoted >= 10


def test_r34_without_the_replay_archived_records_are_lost(monkeypatch):
    monkeypatch.setattr(failover, "begin_replay", lambda *_: None)
    assert explore(range(30))[0].startswith("is appointed without the archived WAL")


def test_r34_a_node_with_an_older_state_must_compare_its_pledge(monkeypatch):
    real = sources.replayed_timeline

    def ignoring_the_pledge(state, member, _pledge):
        return real(state, member, state.epoch)

    for module in (sources, upstream):
        monkeypatch.setattr(module, "replayed_timeline", ignoring_the_pledge)
    assert explore(range(100))[0].startswith("reads the archive after its vote")


def promoted_before_the_failing_record(seeds):
    count = 0
    for seed in seeds:
        model, start = forced(WithFailingRecord)
        checks = Checks(model)
        world = start
        for _, world in walk(model, start, Random(seed), 120):
            assert not checks.fault(world)
            assert len(world.nodes[SURVIVOR].wal) >= len(start.nodes[SURVIVOR].wal)
        count += world.nodes[SURVIVOR].wal[: len(ARCHIVE)] == (*ARCHIVE[:-1], 2)
    return count


def test_r34_a_record_that_fails_costs_only_the_wal_from_there_on(monkeypatch):
    assert promoted_before_the_failing_record(range(20)) >= 5
    monkeypatch.setattr(decide, "RULES", tuple(rule for rule in decide.RULES if rule is not give_up_replay))
    assert promoted_before_the_failing_record(range(20)) == 0
