"""An unknown protection is not shown as given."""

from appliance.features.sessions.status import view
from appliance.frozen import replace
from appliance.status.current import CurrentStatus
from tests.unit.api.building import published


def test_pooled_sessions_are_not_shown_as_protected_without_a_running_member():
    base = published("pg2")
    stopped = replace(base, reports={}, report=replace(base.report, in_recovery=None))
    assert view(CurrentStatus(stopped, 0)).routers_unprotected
