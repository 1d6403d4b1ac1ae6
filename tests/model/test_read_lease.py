"""R9a: no primary answers beside its successor, and no rule can be left out."""

import pytest

from tests.model.read_lease import ReadLease
from tests.model.sites import search


def test_no_state_has_a_stale_read():
    found = search(ReadLease())
    assert (found.fault, found.complete) == ("", True), found
    assert found.states > 1000


@pytest.mark.parametrize(
    "rule",
    [
        "a statement waits",
        "a grant counts from the request",
        "the silence is checked again",
        "no confirmation follows the proposal",
        "a new Raft leader waits",
        "a manual failover stops the grants",
        "a longer grant is waited for",
        "the holder shortens its read lease before a set is final",
    ],
)
def test_a_rule_that_is_left_out_is_noticed(rule):
    assert search(ReadLease(without=rule)).fault
