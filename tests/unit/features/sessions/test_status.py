"""`status` says why a port does not pool by transaction, or is closed."""

from appliance.cluster.config import Policy
from appliance.features.sessions.status import findings, notices, view
from appliance.frozen import replace
from appliance.ha.model.pooling.session_module import SessionModuleSeen
from appliance.ha.model.reports import RoutersSeen
from appliance.status.current import CurrentStatus
from tests.unit.api.building import published

LOADED = SessionModuleSeen(loaded=True, revision=3)


def primary(mode="pin", **fields):
    base = published("pg1")
    own = replace(base.report, **{"has_pooler": True, "session_module": LOADED, **fields})
    return CurrentStatus(replace(base, reports={}, report=own, policy=Policy(pooled_sessions=mode)), 0)


def test_a_port_that_pools_has_no_notice():
    assert [*notices(primary()), *findings(primary())] == []


def test_a_missing_module_is_named_once_with_the_command_that_builds_it():
    present = primary(session_module=SessionModuleSeen(), pooler_limit="a cause", routers=RoutersSeen(2, not_pooled=2))
    [found] = notices(present)
    assert (found.code, "pg1 runs without the session module" in found.message) == ("sessions.not_pooled", True)
    assert "commit-wait build" in found.hint


def test_an_old_pgbouncer_is_named():
    [found] = notices(primary(pooler_limit="PgBouncer 1.18 is older than 1.24"))
    assert (found.code, found.member, found.message.endswith("older than 1.24")) == ("sessions.not_pooled", "pg1", True)


def test_a_closed_pgbouncer_degrades_the_cluster():
    [found] = findings(primary(pooler_closed="pgbouncer.ini pools its own entry for alias by transaction"))
    assert (found.code, found.severity, "alias" in found.message) == ("sessions.pooler_closed", "degraded", True)


def test_clients_share_their_sessions_only_by_choice_or_behind_an_old_router():
    assert view(primary(session_module=SessionModuleSeen())).poolers_unprotected == ()
    assert view(primary("off")).poolers_unprotected == ("pooled_sessions is off",)
    old_router = primary(routers=RoutersSeen(1, unprotected=1))
    assert view(old_router).routers_unprotected == ("1 router of an earlier release",)
    assert [each.code for each in notices(old_router)] == ["sessions.unprotected"]
