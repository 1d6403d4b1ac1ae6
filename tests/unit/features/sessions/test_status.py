"""An unknown protection is not shown as given."""

import pytest

from appliance.cluster.config import Policy
from appliance.features.sessions.status import checks, notices, view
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
