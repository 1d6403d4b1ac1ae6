"""Each check of the session state behind a router must be able to fail."""

import json
from dataclasses import replace

import pytest

from tests.chaos import state_checks
from tests.chaos.__main__ import _line, _report
from tests.chaos.campaign import Campaign, Plan
from tests.chaos.holders import KINDS
from tests.chaos.session_state import LISTEN, STATES, listed
from tests.chaos.state_checks import (
    HolderTally,
    Session,
    check_contents,
    check_coverage,
    check_error,
    check_notifications,
    check_pin,
    check_session,
)
from tests.harness.sweeper import REPOSITORY

HELD = Session("n1/100", listed(STATES, 7))
COMPLETE = HolderTally(taken=3, checked=50, released=2, ended=1)


def test_own_state_on_the_same_backend_breaks_nothing():
    assert not list(check_session(HELD, HELD))


def test_a_pooled_client_without_state_may_get_any_backend():
    assert not list(check_session(Session(), Session("n2/200")))


@pytest.mark.parametrize("state", STATES, ids=lambda state: state.reason)
def test_lost_state_is_reported(state):
    (violation,) = check_session(HELD, replace(HELD, objects=HELD.objects - listed((state,), 7)))
    assert f"lost ['{state.reason} held_7']" in violation


@pytest.mark.parametrize("backend", ["n2/100", "n1/101"], ids=["another member", "another process"])
@pytest.mark.parametrize("expected", [HELD, Session("n1/100")], ids=["with state", "a session without"])
def test_another_backend_is_reported(expected, backend):
    (violation,) = check_session(expected, replace(expected, backend=backend))
    assert f"moved from backend n1/100 to {backend}" in violation


@pytest.mark.parametrize("expected", [HELD, Session()], ids=["a holder", "a client without state"])
def test_the_state_of_another_client_is_reported(expected):
    (violation,) = check_session(expected, Session("n1/100", expected.objects | listed((LISTEN,), 8)))
    assert "found ['listen held_8']" in violation


@pytest.mark.parametrize(
    ("expected", "reported"),
    [("listen", ""), ("", "prepare"), ("listen", "hidden_state")],
    ids=["not pinned", "still pinned", "another reason"],
)
def test_a_wrong_pin_is_reported(expected, reported):
    assert list(check_pin(expected, reported))
    assert not list(check_pin(expected, expected))


@pytest.mark.parametrize("rows", [[], [(8,)], [(7,), (8,)]])
def test_wrong_contents_are_reported(rows):
    assert list(check_contents("held_cursor", 7, rows))
    assert not list(check_contents("held_cursor", 7, [(7,)]))


@pytest.mark.parametrize(
    ("expected", "received"),
    [(["held_7"], []), ([], ["held_8"]), (["held_7"], ["held_7", "held_7"])],
    ids=["missing", "of another client", "twice"],
)
def test_wrong_notifications_are_reported(expected, received):
    assert list(check_notifications(expected, received))
    assert not list(check_notifications(expected, expected))


@pytest.mark.parametrize("sqlstate", ["42P01", "34000", "26000"])
def test_an_error_does_not_excuse_state_that_does_not_exist(sqlstate):
    assert list(check_error(sqlstate, "held_7 does not exist"))


@pytest.mark.parametrize("sqlstate", [None, "57P01", "53100", "25006"])
def test_the_errors_of_faults_break_nothing(sqlstate):
    assert not list(check_error(sqlstate, "a fault"))


@pytest.mark.parametrize("kind", KINDS)
def test_each_kind_of_client_must_complete_its_cycle(kind):
    others = {other: COMPLETE for other in KINDS if other != kind}
    assert not list(check_coverage(list(KINDS), others | {kind: COMPLETE}))
    for own, text in [
        ({}, "was ever checked"),
        ({kind: replace(COMPLETE, checked=0)}, "was ever checked"),
        ({kind: replace(COMPLETE, released=0)}, "ever released"),
    ]:
        (violation,) = check_coverage(list(KINDS), others | own)
        assert f"{kind} {text}" in violation


def test_the_record_and_the_summary_have_the_counts():
    campaign = Campaign(Plan(1, nodes=3, mode="quorum", limit_s=0, router=True))
    campaign.directory.rmdir()
    campaign.tally.sessions.holders["session"] = COMPLETE
    report = json.loads(json.dumps(_report(campaign, "commit", "", 1.0)))
    counts = {"session": {"taken": 3, "checked": 50, "released": 2, "ended": 1}}
    assert report["sessions"]["holders"] == counts
    assert str(counts) in _line(report)


def test_a_lost_pin_in_a_servers_log_is_a_violation():
    source = (REPOSITORY / "appliance/features/sessions/module/carrier.c").read_text()
    assert f'errmsg("{state_checks.LOST_PIN}")' in source
    assert list(state_checks.check_server_log("n1", f"LOG:  checkpoint starting\nFATAL:  {state_checks.LOST_PIN}\n"))
    assert not list(state_checks.check_server_log("n1", "FATAL:  the database system is starting up\n"))


def test_an_unnamed_statement_that_the_module_has_expired_is_a_violation():
    assert state_checks.LOST_UNNAMED in (REPOSITORY / "appliance/features/sessions/module/statements.c").read_text()
    assert list(check_error("0A000", f"{state_checks.LOST_UNNAMED} on a pooled connection"))
