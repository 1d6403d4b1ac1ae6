"""Whose choice lets an unfit member open."""

from types import SimpleNamespace

import pytest

from appliance.cluster.records import Phase
from appliance.frozen import replace
from appliance.node.health.checker import Result
from appliance.node.health.watch import HealthWatch
from tests.unit.ha.building import APPOINTED, FIT, POLICY, UNFIT, heard, operation, report, standby


@pytest.mark.parametrize(("requester", "holds"), [("uid 0", False), ("zone_failover", True)])
def test_only_an_operators_choice_opens_an_unfit_winner(requester, holds):
    state = replace(APPOINTED, operations=(operation(Phase.PROMOTING, "pg2", requester=requester),))
    watch = HealthWatch(SimpleNamespace(result=Result(1, UNFIT)), pytest.fail)
    seen = watch.observe(standby("pg2"), state, POLICY, heard(report("pg3", health=FIT)), 1, 15)
    assert seen.health.holds_gate is holds
