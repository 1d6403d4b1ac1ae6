"""The checks of restores and of the archive fail for each defect that they are meant to find."""

from dataclasses import replace
from random import Random

import pytest

from tests.chaos.checks import ACCOUNTS, BALANCE, Contents
from tests.chaos.ledger import Kind, Operation, Outcome
from tests.chaos.restore_checks import check_archive, check_restored, moments, steady_spans

MOMENT_S = 10.0
BEFORE, ACROSS, AFTER, GIVEN_UP = 1, 2, 3, 4
LEDGER = [
    Operation("c", Kind.INSERT, id_, begun_s, ended_s, Outcome.ACKNOWLEDGED)
    for id_, begun_s, ended_s in ((BEFORE, 8, 9), (ACROSS, 9, 11), (AFTER, 11, 12), (GIVEN_UP, 5, 6))
]
RUN = (100.0, 200.0)


def holding(*ids, **more):
    return replace(Contents(frozenset(ids), {}, dict.fromkeys(range(ACCOUNTS), BALANCE), {}), **more)


FINAL = holding(BEFORE, ACROSS, AFTER, lists={"l": (7, 8)})


@pytest.mark.parametrize("restored", [holding(BEFORE), holding(BEFORE, ACROSS, lists={"l": (7,)})])
def test_a_write_in_progress_at_the_moment_may_be_present_or_absent(restored):
    assert check_restored(LEDGER, FINAL, restored, MOMENT_S) == []


@pytest.mark.parametrize(
    ("restored", "words"),
    [
        (None, "not restored: 1"),
        (holding(ACROSS), "not restored: 1"),
        (holding(BEFORE, AFTER), "sent after the moment"),
        (holding(BEFORE, GIVEN_UP), "not in the cluster's history"),
        (holding(BEFORE, lists={"l": (8,)}), "not the beginning"),
        (holding(BEFORE, balances={0: 1}), "double spend"),
    ],
)
def test_a_wrong_restore_is_a_violation(restored, words):
    (violation,) = check_restored(LEDGER, FINAL, restored, MOMENT_S)
    assert words in violation


def test_tables_that_were_created_after_the_moment_may_be_absent():
    assert check_restored(LEDGER, FINAL, None, 1.0) == []


def window(start_s, end_s, end_lsn=90):
    return {"start_s": start_s, "end_s": end_s, "end_lsn": end_lsn}


SPLIT, GAPS = [window(99, 120, 10), window(150, 201)], [{"start_lsn": 10, "end_lsn": 30}]


@pytest.mark.parametrize(
    ("windows", "gaps", "dropped", "words"),
    [
        ([window(99, 201)], [], [], ""),
        (SPLIT, GAPS, [(20, 40), (0, 20)], ""),
        (SPLIT, GAPS, [], "no full disk explains"),
        (SPLIT, GAPS, [(10, 15), (20, 30)], "no full disk explains"),
        (SPLIT, [], [(10, 30)], "split without a gap"),
        ([window(101, 201)], [], [], "do not cover"),
        ([window(99, 199)], [], [], "do not cover"),
        ([], [], [], "do not cover"),
    ],
)
def test_the_windows_must_cover_the_run_except_for_dropped_wal(windows, gaps, dropped, words):
    found = list(check_archive(windows, gaps, dropped, RUN))
    assert [words in violation for violation in found] == ([True] if words else [])


@pytest.mark.parametrize("seed", range(10))
def test_moments_are_spread_over_the_restorable_part_of_the_run(seed):
    first, second, third = moments(Random(seed), [(0, 50), (90, 120), (160, 300)], RUN, 3)
    assert 100 <= first < 120
    assert 160 <= second < 180 <= third < 200


def test_no_moment_lies_in_a_step_of_the_clock():
    offsets = [(0, 0), (10, 0), (16, 5), (50, 5), (48, 2), (90, 2)]
    assert steady_spans([(0, 100)], offsets) == [(0, 10), (16, 47), (51, 100)]
