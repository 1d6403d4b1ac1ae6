"""A port pools by transaction only with the session module and PgBouncer 1.24, or with `pooled_sessions: off`."""

import pytest

from appliance.cluster.config import Policy
from appliance.cluster.records import RouterToken
from appliance.features.router.messages import View
from appliance.features.router.process.config import Route, process_at_start
from appliance.features.router.rules.offers import for_server, offer_in
from appliance.features.router.view import view_of
from appliance.frozen import replace
from appliance.ha.election.eligibility import switchover_checks
from appliance.ha.model.checks import refusal
from appliance.ha.model.health import Health
from appliance.ha.model.pooling.session_module import SessionModuleSeen
from appliance.ha.model.pooling.session_protection import members_need_module, with_missing_module
from appliance.node.routing.sessions import Sessions
from appliance.status.current import CurrentStatus
from tests.unit.api.building import published
from tests.unit.cluster.building import state
from tests.unit.ha.building import ALL, POLICY, heard, report

LOADED, MISSING = SessionModuleSeen(loaded=True, revision=3), SessionModuleSeen()
OLD = SessionModuleSeen(loaded=True, revision=2)
PROTECTED = Sessions("report", has_module=True)


@pytest.mark.parametrize(
    ("version", "offered", "pools"),
    [
        ((1, 24, 0), PROTECTED, True),
        ((1, 26, 1), Sessions("refuse", has_module=True), True),
        ((1, 23, 1), PROTECTED, False),
        ((1, 18, 0), PROTECTED, False),
        ((), PROTECTED, False),
        ((1, 26, 1), Sessions("report"), False),
        ((1, 26, 1), Sessions(), False),
        ((1, 18, 0), Sessions("off"), True),
    ],
)
def test_the_pool_mode_of_a_router(version, offered, pools):
    route = Route("10.0.0.1:5432", "", {}, sessions=offered)
    modes = {name: process_at_start(name, version, route, "").is_pooled for name in ("writes", "reads", "sessions")}
    assert modes == {"writes": pools, "reads": pools, "sessions": False}


@pytest.mark.parametrize(("module", "offers"), [(LOADED, True), (OLD, False), (MISSING, False)])
def test_only_a_module_that_pins_is_offered_and_a_router_of_0_6_0_is_told_to_require_it(module, offers):
    base = published("pg1")
    own = replace(base.report, session_module=module)
    offered = view_of(CurrentStatus(replace(base, report=own), 0), 0, 10).sessions
    assert (offered.has_module, offered.required) == (offers, True)


def test_the_claim_of_a_member_of_0_6_0_is_corrected():
    assert not offer_in(View(sessions=PROTECTED, lacks_module=True)).has_module


@pytest.mark.parametrize(
    ("own", "cluster", "last", "expected"),
    [
        (None, None, Sessions(), Sessions()),
        (None, None, PROTECTED, PROTECTED),
        (None, PROTECTED, Sessions(), Sessions()),
        (Sessions(), PROTECTED, PROTECTED, Sessions()),
        (Sessions("off"), Sessions(), Sessions("off"), Sessions()),
    ],
)
def test_an_unknown_server_is_taken_for_the_last_primary_and_the_cluster_decides_the_mode(own, cluster, last, expected):
    assert for_server(own, cluster, last) == expected


def test_a_member_needs_the_module_only_if_a_pooled_port_could_use_it_elsewhere():
    with_router = state(router_tokens=(RouterToken("id", "name", "digest", ("app",)),))
    mixed = heard(report("pg1", session_module=LOADED), report("pg2", session_module=MISSING))
    assert members_need_module(with_router, POLICY, mixed)
    assert not members_need_module(state(), POLICY, mixed)
    assert not members_need_module(with_router, Policy(pooled_sessions="off"), mixed)
    assert not members_need_module(with_router, POLICY, heard(report("pg1", session_module=MISSING)))
    unfit = [bool(with_missing_module(Health(), "pg2", each, is_needed=True).faults) for each in (None, LOADED, OLD)]
    assert unfit == [False, False, True]


def test_no_switchover_chooses_a_member_without_the_module():
    def refused(target, *lacking):
        unfit = with_missing_module(Health(), "", MISSING, is_needed=True)
        reports = ALL | heard(*(replace(ALL[name].report, health=unfit) for name in lacking))
        check = refusal(switchover_checks(state(format=7), reports, POLICY, target))
        return check and check.code

    assert refused("pg2", "pg2") == refused("", "pg2", "pg3") == "candidate.unfit"
    assert refused("", "pg2") is refused("pg2", "pg1", "pg2") is None
