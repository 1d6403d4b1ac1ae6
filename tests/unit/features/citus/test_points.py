"""The record of a consistent point in the names of restore points."""

import random

import pytest

from appliance.cluster.citus.points import ConsistentPoint, GroupPosition, recorded_points
from appliance.cluster.citus.policy import HIGHEST_GROUP


@pytest.mark.parametrize("seed", range(20))
def test_only_a_complete_record_is_a_point(seed):
    draw = random.Random(seed)
    numbers = sorted(draw.sample(range(HIGHEST_GROUP + 1), draw.randint(1, 33)))
    groups = tuple(GroupPosition(n, draw.getrandbits(32), draw.getrandbits(64)) for n in numbers)
    point = ConsistentPoint(draw.randrange(10**13), groups)
    entries, noise = point.entries(), [point.name, "", "citus-1 2 0 1 1", "".join(draw.choices("citus-0 F\n٣", k=30))]
    assert max(map(len, entries)) < 64
    assert list(recorded_points(draw.sample(entries + noise, len(entries + noise)))) == [point]
    assert list(recorded_points(entries[1:] * 2 + noise)) == []
