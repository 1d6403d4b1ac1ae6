"""R12a: two standbys lack the space for a second copy, and decide at once on reports of any age."""

import pytest

from appliance.cluster.values import Position
from appliance.frozen import replace
from appliance.ha.agent import replacement
from appliance.ha.model.actions import Clone
from appliance.ha.model.disk.copies import sound_members
from appliance.ha.model.disk.rebuild import RebuildSeen
from appliance.ha.model.reports import ReportSeen
from appliance.ha.model.timeline_position import Standing
from tests.model.model import Model, with_node
from tests.model.search import every_state
from tests.model.steps import Kind, Step
from tests.model.world import Budget, agreed, running, sync_set

ALONE = sync_set(0)
DECIDING = (1, 2)


class NoSpace(Model):
    """No copy is ever finished, and every report is from before the trouble."""

    def __init__(self, count, *, reads_log=True):
        super().__init__(agreed(count, ALONE, mode="off", fencing="lease"))
        self.start, self.reports, self.reads_log = running(count, ALONE, left=Budget(late=1)), {}, reads_log
        self.reports = {name: ReportSeen(self.look(self.start, i).report, 0.0) for i, name in enumerate(self.names)}
        self.given_up = set()
        for i in DECIDING:
            node = self.start.nodes[i]
            notes = replace(node.notes, needs_clone=True, lacks_space="full")
            self.start = with_node(self.start, i, node._replace(notes=notes))

    def _amended(self, node, seen):
        copies = sound_members(self.state(node.view if self.reads_log else 0), self.reports, seen.me.name)
        end = Position(node.wal[-1], len(node.wal)) if node.wal else None
        return replace(seen, rebuild=RebuildSeen(copies, end, seconds=99.0))

    def _every(self, world):
        for i in DECIDING:
            yield from self._agent(world, i)
        for command in world.late:
            yield Step(Kind.APPLY_LATE, "", command), self._propose(world._replace(late=()), command)

    def performed(self, world, i, action):
        if not isinstance(action, Clone):
            return super().performed(world, i, action)
        if not action.in_place:
            return None
        wal, world = world.nodes[i].wal, with_node(world, i, world.nodes[i]._replace(wal=()))
        self.given_up.add(frozenset(n for n in DECIDING if not world.nodes[n].wal))
        left = sum(node.wal[: len(wal)] == wal for node in world.nodes)
        return world if left >= 2 else world._replace(fault=f"R12a: copies left: {left}")


@pytest.mark.parametrize(("count", "outcomes"), [(3, [{1}, {2}]), (4, [{1}, {2}, {1, 2}])])
def test_two_copies_remain_in_every_order(count, outcomes):
    model = NoSpace(count)
    found = every_state(model, model.start)
    assert found.complete, found
    assert model.given_up == set(map(frozenset, outcomes))


def test_counting_by_reports_alone_is_detected():
    model = NoSpace(3, reads_log=False)
    assert every_state(model, model.start).fault == "R12a: copies left: 1"


def test_a_directory_with_other_wal_stays(monkeypatch):
    def fault():
        model = NoSpace(4)
        model.reports = {n: replace(seen, report=replace(seen.report, lsn=9)) for n, seen in model.reports.items()}
        start = model._ended(model.start, 2)
        return every_state(model, with_node(start, 2, start.nodes[2]._replace(wal=(1, 2)))).fault

    assert fault() == ""
    monkeypatch.setattr(replacement, "standing", lambda *_: Standing.SAME)
    assert fault() == "R12a: copies left: 0"
