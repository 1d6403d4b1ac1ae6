"""The search for a Citus point does not read every timeline that began after its target."""

from types import SimpleNamespace

import pytest

from appliance.cluster.values import Position
from appliance.features.backup.jobs.archived_wal import Moment, UnreadableError
from appliance.features.backup.jobs.points import timelines_until
from appliance.features.backup.windows import History

SIZE = 1 << 24


@pytest.mark.parametrize(("unreadable", "last"), [((), 6), (range(6, 10), 10), (range(101), 100)])
def test_only_timelines_after_one_with_a_later_commit_are_left_out(unreadable, last):
    read = set()

    def moments(history, segment):
        read.add(history.timeline)
        if history.timeline in unreadable:
            raise UnreadableError("missing")
        return [Moment(segment * SIZE + 100, 1000.0 * history.timeline)]

    timelines = {History(n, (Position(n - 1, n * SIZE),), SIZE): [n] for n in range(100, 1, -1)}
    found = timelines_until(SimpleNamespace(timelines=timelines, moments=moments), 5500.0)
    assert [each.timeline for each in found] == list(range(2, last + 1))
    assert len(read) <= 7
