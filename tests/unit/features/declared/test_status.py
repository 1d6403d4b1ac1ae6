"""The status says `current` only of what the present primary has read back for the present configuration."""

from dataclasses import replace

import pytest

from appliance.cluster.declared.values import Database, Role
from appliance.ha.model.declared import DeclaredReport, Failure
from appliance.status.cluster import cluster_view
from tests.unit.api.building import TAKEN_S, published
from tests.unit.cluster import standbys


def shown(age_s=0, **changes):
    value = published()
    result = replace(DeclaredReport(value.state.epoch, value.state.config.version, 0, ()), **changes)
    policy = replace(value.policy, roles={"shop": Role()})
    return cluster_view(replace(value, policy=policy, report=replace(value.report, declared=result)), TAKEN_S + age_s)


def test_a_verified_result_is_current():
    assert (shown().declared.state, shown().verdict) == ("current", "healthy")
    assert cluster_view(published(), TAKEN_S).declared is None


@pytest.mark.parametrize("other", [{"epoch": 99}, {"config_version": 99}, {"age_s": 60}])
def test_any_other_result_is_pending(other):
    view = shown(**other)
    assert view.declared.state == "pending"
    assert "declared.pending" in [each.code for each in view.notices]


def test_failures_degrade_the_cluster_and_are_all_counted():
    view = shown(failed=3, failures=(Failure("roles.shop", "because"),))
    assert (view.declared.state, view.verdict) == ("failed", "degraded")
    assert {each.message for each in view.problems} == {"roles.shop: because", "2 more declarations have failed"}


def test_a_standby_cluster_applies_nothing():
    value = published()
    policy = replace(value.policy, databases={"shop": Database(absent=True)})
    view = cluster_view(replace(value, policy=policy, state=standbys.following()), TAKEN_S)
    assert view.declared.state == "suspended"
