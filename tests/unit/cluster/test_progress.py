"""R13b: the logged WAL positions, and when a vote counts as reverted."""

from dataclasses import replace

import pytest

from appliance.cluster import progress
from appliance.cluster.commands import NoteProgress
from appliance.cluster.values import Position, Reached
from tests.unit.cluster.building import LSN, state, vote

END = LSN + 40
"""The end of a record; LSN itself is a page boundary."""


def logged(**lsns):
    return state(format=2, reached={name: Reached(f"inc-{name}", lsn) for name, lsn in lsns.items()})


@pytest.mark.parametrize(("lsn", "expected"), [(END, True), (LSN, False), (LSN + 1024, False), (0, False)])
def test_a_page_boundary_is_not_taken_for_the_end_of_a_record(lsn, expected):
    assert progress.is_record_end(lsn) is expected


def test_a_position_belongs_to_one_incarnation():
    assert progress.reached_lsn(logged(pg2=END), "pg2", "inc-pg2") == END
    assert progress.reached_lsn(logged(pg2=END), "pg2", "rebuilt") == 0


@pytest.mark.parametrize(
    ("last_known", "expected"), [(Position(2, END), END), (Position(2, LSN), 0), (Position(1, END), 0), (None, 0)]
)
def test_the_last_known_position_counts_for_the_primary_that_wrote_it(last_known, expected):
    present = state(format=2, last_known=last_known)
    assert progress.reached_lsn(present, "pg1", "inc-pg1") == expected
    assert progress.reached_lsn(present, "pg2", "inc-pg2") == 0


def test_a_vote_below_the_logged_position_is_reverted_from_format_2_on():
    present = logged(pg2=END)
    assert progress.reverted(present, vote("pg2", END - 8))
    assert not progress.reverted(present, vote("pg2", END))
    assert not progress.reverted(replace(present, format=1), vote("pg2", END - 8))


def test_noted_positions_never_decrease_and_drop_unknown_directories():
    reported = {"pg1": Reached("replaced", END), "pg2": Reached("inc-pg2", END - 8), "pg3": Reached("inc-pg3", END + 8)}
    command = NoteProgress(4, Position(2, END), {**reported, "removed": Reached("inc-removed", END)})
    assert progress.noted(logged(pg2=END, pg3=END), command) == logged(pg2=END, pg3=END + 8).reached


def test_an_appointment_caps_positions_at_the_winning_vote():
    capped = progress.at_appointment(logged(pg1=END + 80, pg3=END - 8), vote("pg2", END))
    assert capped == logged(pg1=END, pg2=END, pg3=END - 8).reached


def test_a_winning_vote_on_a_page_boundary_is_not_logged():
    capped = progress.at_appointment(logged(pg1=END, pg3=LSN - 8), vote("pg2", LSN))
    assert capped == logged(pg3=LSN - 8).reached


def test_an_appointment_logs_nothing_in_format_1():
    assert progress.at_appointment(state(format=1), vote("pg2", END)) == {}
