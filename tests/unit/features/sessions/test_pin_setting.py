"""`pooled_sessions: pin` reaches no replica, router or module that does not know the word."""

from appliance.cluster.apply import apply
from appliance.cluster.commands import SetConfig
from appliance.cluster.config import Policy
from appliance.features.router.view import view_of
from appliance.frozen import replace
from appliance.ha.model.pooling.session_module import SessionModuleSeen
from appliance.ha.model.reports import ReportSeen
from appliance.node.routing.sessions import PoolOptions, connect_option, tracked_parameters
from appliance.node.routing.targets import destination
from appliance.status.current import CurrentStatus
from tests.unit.api.building import published
from tests.unit.cluster.building import state


def test_pin_needs_state_format_6():
    def refusal(state_format):
        present = state(format=state_format)
        return apply(present, SetConfig(present.config.version, {"pooled_sessions": "pin"})).refused

    assert "needs state format 6" in refusal(5)
    assert not refusal(6)


def test_routers_and_the_module_get_pin_as_report():
    base = published("pg1")
    own = replace(
        base.report, timeline=base.state.appointment.timeline, session_module=SessionModuleSeen(loaded=True, revision=3)
    )
    policy = Policy(pooled_sessions="pin")
    present = CurrentStatus(replace(base, reports={"pg1": ReportSeen(own, 0)}, report=own, policy=policy), 0)
    for offered in (view_of(present, 0, 10).sessions, destination(present).sessions):
        assert offered.mode == "report"
        assert "= ''report " in connect_option(
            (1, 24), tracked_parameters((1, 24), has_module=True), offered, PoolOptions()
        )
