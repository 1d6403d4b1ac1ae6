"""An unknown protection is not shown as given."""

import pytest

from appliance.cluster.config import Policy
from appliance.features.sessions.status import checks, findings, notices, view
from appliance.frozen import replace
from appliance.ha.model.session_module import SessionModuleSeen
from appliance.status.current import CurrentStatus
from tests.unit.api.building import published


def test_pooled_sessions_are_not_shown_as_protected_without_a_running_member():
    base = published("pg2")
    stopped = replace(base, reports={}, report=replace(base.report, in_recovery=None))
    assert view(CurrentStatus(stopped, 0)).routers_unprotected


def test_an_outdated_module_is_reported_with_its_remedy():
    def hints(*, outdated):
        base = published("pg2")
        own = replace(base.report, has_pooler=True, session_module=SessionModuleSeen(loaded=True, outdated=outdated))
        found = notices(CurrentStatus(replace(base, reports={}, report=own), 0))
        return [each.hint for each in found if "outdated on pg2" in each.message]

    assert hints(outdated=False) == []
    [hint] = hints(outdated=True)
    assert "commit-wait build" in hint


@pytest.mark.parametrize(
    ("mode", "revision", "passes"),
    [("pin", 3, True), ("report", 3, True), ("report", 2, False), ("pin", 0, False), ("refuse", 2, True)],
)
def test_doctor_passes_with_report_once_the_module_pins(mode, revision, passes):
    base = published("pg1")
    own = replace(base.report, has_pooler=True, session_module=SessionModuleSeen(loaded=True, revision=revision))
    present = CurrentStatus(replace(base, reports={}, report=own, policy=Policy(pooled_sessions=mode)), 0)
    assert [check[:2] for check in checks(present)] == [("sessions.protected", passes)]


def with_pooler(**fields):
    base = published("pg1")
    own = replace(base.report, has_pooler=True, session_module=SessionModuleSeen(loaded=True, revision=3), **fields)
    return CurrentStatus(replace(base, reports={}, report=own, policy=Policy(pooled_sessions="pin")), 0)


@pytest.mark.parametrize(
    ("reason", "remedy"),
    [
        (
            "PgBouncer has mixed pool modes (user tracker)",
            "remove the user's pool_mode from pgbouncer.ini, and restart",
        ),
        ("PgBouncer lacks tracked parameters", "restore track_extra_parameters"),
        ("PgBouncer is older than 1.21", "run PgBouncer 1.21 or later"),
        ("pgbouncer.ini has its own * entry", "remove the * entry"),
    ],
)
def test_a_closed_pgbouncer_gets_the_remedy_for_its_reason(reason, remedy):
    [found] = findings(with_pooler(pooler_closed=reason))
    assert found.hint.startswith(remedy)


def test_a_named_entry_is_reported_with_its_remedy():
    present = with_pooler(pooler_limit="pgbouncer.ini has its own entry for alias")
    [found] = notices(present)
    assert (found.code, "connect_query" in found.hint) == ("sessions.unprotected", True)
    assert view(present).poolers_unprotected == ("on pg1, pgbouncer.ini has its own entry for alias",)
