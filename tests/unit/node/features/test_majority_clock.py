"""One member's wrong clock brings no deletion forward."""

from dataclasses import replace

import pytest

from appliance.ha.model.reports import ClockSeen
from appliance.node.features.majority_clock import CONFIRM_S, MajorityClock
from appliance.status.snapshot import ReplicaSeen
from tests.unit.api.building import published

MONTH_S = 30 * 86400
NOW_S = published().wall_time


def with_clocks(snapshot, own_s, *measured_s, later_s=0.0):
    """pg1's clock is `own_s` ahead of the true time. The Raft leader has measured `measured_s` for pg1, pg2 and pg3."""
    clocks = {f"pg{number}": ClockSeen(each) for number, each in enumerate(measured_s, 1) if each is not None}
    reports = {name: replace(seen, clock=clocks.get(name)) for name, seen in snapshot.reports.items()}
    return replace(snapshot, reports=reports, wall_time=NOW_S + own_s + later_s, taken_s=snapshot.taken_s + later_s)


@pytest.mark.parametrize(
    ("own_s", "measured_s", "expected_s"),
    [
        (0, (0, 0, 0), NOW_S),
        (MONTH_S, (MONTH_S, 0, 0), NOW_S),
        (-MONTH_S, (-MONTH_S, 0, 0), NOW_S),
        (0, (0, MONTH_S, 0), NOW_S),
        (0, (0, -MONTH_S, 0), NOW_S),
        (MONTH_S, (0, -MONTH_S), NOW_S),  # of two members, the Raft leader takes itself as the reference
        (MONTH_S, (0,), None),
        (MONTH_S, (None, 0, 0), None),
    ],
)
def test_the_time_is_the_one_that_most_members_have_reached(own_s, measured_s, expected_s):
    assert MajorityClock().now_s(with_clocks(published(), own_s, *measured_s)) == expected_s


def test_a_jump_counts_only_once_a_new_comparison_could_have_arrived():
    clock = MajorityClock()
    assert clock.now_s(with_clocks(published(), 0, 0, 0, 0)) == NOW_S
    assert clock.now_s(with_clocks(published(), MONTH_S, 0, 0, 0, later_s=1)) == NOW_S + 1
    assert clock.now_s(with_clocks(published(), MONTH_S, later_s=2)) == NOW_S + 2
    all_were_set = with_clocks(published(), MONTH_S, 0, 0, 0, later_s=1 + CONFIRM_S)
    assert clock.now_s(all_were_set) == all_were_set.wall_time


@pytest.mark.parametrize(("measured_s", "expected_s"), [((), NOW_S + MONTH_S), ((0, -MONTH_S), NOW_S)])
def test_the_only_voter_uses_its_own_clock_while_its_learner_is_away(measured_s, expected_s):
    snapshot = with_clocks(published(), MONTH_S, *measured_s)
    raft = replace(snapshot.raft, members={"pg1": ReplicaSeen("voter", ""), "pg2": ReplicaSeen("learner", "")})
    assert MajorityClock().now_s(replace(snapshot, raft=raft)) == expected_s
