"""R18: what statements about the archive prove for the current history."""

import pytest

from appliance.cluster.values import Timeline
from appliance.ha.model.backup.archiving import Archived, combined

TIMELINES = (Timeline(1, 1, "pg1", 0, 0), Timeline(2, 2, "pg2", 1, 400), Timeline(3, 3, "pg3", 1, 500))


@pytest.mark.parametrize(
    ("statements", "expected"),
    [
        pytest.param([], None, id="no statement"),
        pytest.param([Archived(1, 300, 1)], Archived(3, 300, 1), id="before the switch point"),
        pytest.param([Archived(1, 900, 1)], Archived(3, 500, 1), id="capped at the switch point"),
        pytest.param([Archived(2, 900, 2)], None, id="abandoned timeline"),
        pytest.param([Archived(3, 700, 1), Archived(3, 600, 3)], Archived(3, 700, 3), id="maximum of each field"),
    ],
)
def test_combined(statements, expected):
    assert combined(TIMELINES, 3, statements) == expected


def test_a_statement_is_not_carried_over_an_unknown_switch_point():
    assert combined((TIMELINES[0], Timeline(2, 2, "pg2", 1)), 2, [Archived(1, 300)]) is None
