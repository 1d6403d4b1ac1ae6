"""R25 and R26: one writable site while statements are true, and no rule can be left out."""

import pytest

from tests.model.sites import Sites, search

LINKED, WITH_ARBITER = {"arbiter": False, "faults": 1, "terms": 3}, {"arbiter": True, "faults": 1, "terms": 2}
LONGER, FAULTIER = WITH_ARBITER | {"terms": 3}, WITH_ARBITER | {"faults": 2}


def slow(*values):
    return pytest.param(*values, marks=(pytest.mark.slow, pytest.mark.timeout(900)))


@pytest.mark.parametrize(
    "size", [LINKED, WITH_ARBITER, slow(LINKED | {"faults": 2, "terms": 4}), slow(LONGER), slow(FAULTIER)]
)
@pytest.mark.gate("R25", "R26")
def test_no_state_has_two_writable_sites_or_a_lossy_switchover(size):
    found = search(Sites(**size))
    assert (found.fault, found.complete) == ("", True), found
    assert found.states > 10_000


@pytest.mark.parametrize(
    ("rule", "size"),
    [
        ("statements are true", LINKED),
        ("the new site reaches the end", LINKED),
        ("a statement needs silence", LINKED),
        ("a statement expires", LINKED),
        ("a site counts from its start", LINKED),
        ("a cold start asks the peer", LINKED),
        ("a confirmation counts from the question", LINKED),
        ("a promotion waits for a peer that answers", WITH_ARBITER),
        ("a primary needs a site lease", WITH_ARBITER),
        ("a grant waits for the site's own silence", WITH_ARBITER),
        ("the arbiter waits", WITH_ARBITER),
        ("an arbiter counts from its start", WITH_ARBITER),
        ("a start asks the peer before the arbiter", WITH_ARBITER),
        slow("the arbiter confirms one site at a time", FAULTIER),
        slow("the primary stops before the handover", LONGER),
        slow("a higher term stops the primary", LONGER),
        slow("silence counts only if the peer needs a site lease", LONGER),
    ],
)
def test_a_rule_that_is_left_out_is_noticed(rule, size):
    assert search(Sites(**size, without=rule)).fault
