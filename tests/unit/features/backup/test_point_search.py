"""The search for a Citus point does not read every timeline that began after its target."""

from types import SimpleNamespace

import pytest

from appliance.cluster.backup.values import Target
from appliance.cluster.values import Position
from appliance.features.backup.jobs.archived_wal import Moment, UnreadableError
from appliance.features.backup.jobs.points import last_point, timelines_until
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


@pytest.mark.parametrize("ahead", [2, 3, 4, 5, 6, 8, 9])
def test_a_former_primary_whose_clock_ran_ahead_hides_no_point(ahead):
    def time_s(n):
        return 1000 * n + 86400 * (n == ahead)

    wal = SimpleNamespace(
        timelines={History(n, (Position(n - 1, n * SIZE),), SIZE): [n] for n in range(2, 10)},
        moments=lambda _, n: [Moment(n * SIZE + 100, time_s(n))],
        read_ahead=lambda _, segments: segments,
        records=lambda _, n, __: [(n * SIZE + 200, f"RESTORE_POINT citus-{time_s(n)}000 1 0 {n:X} {n * SIZE:X}")],
    )
    assert last_point(wal, [*wal.timelines][-1], Target("time", unix_s=7030.0)).unix_ms == 7_000_000
