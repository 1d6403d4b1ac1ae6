"""A client may interrupt any commit's wait. That loses commits only on a primary without the module (R5b)."""

import pytest

from tests.model.model import Model, read
from tests.model.search import every_state
from tests.model.world import Budget, agreed, running, sync_set


class Interrupted(Model):
    without_module = ""

    def acknowledged(self, world):
        world = super().acknowledged(world)
        for name, node in zip(self.names, world.nodes, strict=True):
            if node.running == "primary" and node.shown.admits and name in self.without_module.split():
                world = read(world, node.wal)
        return world


@pytest.mark.parametrize(("without", "loses"), [("", False), ("n1 n2", False), ("n0", True)])
def test_every_state(without, loses):
    standbys = sync_set(1, "n1", "n2")
    model = Interrupted(agreed(3, standbys))
    model.without_module = without
    found = every_state(model, running(3, standbys, left=Budget(writes=1, cuts=1)), limit=20_000)
    assert found.fault if loses else (found.fault, found.complete) == ("", True), found
