"""With the defaults, every acknowledged commit is on two disks (R7c)."""

from dataclasses import replace
from random import Random

import pytest

from appliance.cluster.records import Config
from tests.model.check import Checks, has
from tests.model.model import Model
from tests.model.search import walk
from tests.model.world import Budget, agreed, running, sync_set

BOTH = sync_set(1, "n1", "n2")


@pytest.mark.parametrize(("document", "is_on_one_disk"), [({}, False), ({"synchronous_mode_strict": False}, True)])
def test_walks_with_lost_standbys_and_elections(document, is_on_one_disk):
    model = Model(replace(agreed(3, BOTH), config=Config(1, document)))
    start = running(3, BOTH, left=Budget(writes=3, elections=2, changes=4, crashes=2, cuts=3))
    worlds = [world for seed in range(30) for _, world in walk(model, start, Random(seed), 100)]
    assert not any(map(Checks(model).fault, worlds))
    assert any(len(world.acked) > 1 for world in worlds)
    assert any(sum(has(node, world.acked) for node in world.nodes) < 2 for world in worlds) is is_on_one_disk
