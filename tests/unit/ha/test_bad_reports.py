"""A step that moves the primary role, kills a primary or gives up a copy stands back on bad reports of the standbys."""

import pytest

from appliance.cluster.commands import StartOperation
from appliance.cluster.zones.commands import BeginZoneFailover
from appliance.frozen import replace
from appliance.ha.leader.plan import plan, relieve
from appliance.ha.leader.sites.takeover import takes_over
from appliance.ha.leader.unfit_primary import leave_unfit_primary
from appliance.ha.model.disk.copies import sound_members
from appliance.ha.model.disk.storage import successors
from tests.unit.cluster.building import REST, state, synchronous, with_members
from tests.unit.features.sites.building import STANDBYS, linked, lost
from tests.unit.features.sites.test_rules import STANDING_BY
from tests.unit.features.zones.test_failover import lost_for
from tests.unit.ha.building import ALL, FIT, POLICY, UNFIT, heard, report, situation

FAULTS = ("damaged", "foreign", "stale", "slow", "absent")


def spoiled(reports, fault, names=("pg2", "pg3")):
    found = {name: seen for name, seen in reports.items() if name not in names}
    for name in reports.keys() & names if fault != "absent" else ():
        found[name] = _spoiled(reports[name], fault)
    return found


def _spoiled(seen, fault):
    own = seen.report
    if fault == "stale":
        return replace(seen, age_s=600.0)
    if fault == "foreign":
        vote = own.vote and replace(own.vote, incarnation="another")
        return replace(seen, report=replace(own, incarnation="another", vote=vote))
    # Neither a damaged directory nor a server that does not answer yields a position or a vote.
    silent = replace(own, in_recovery=None, streaming=False, vote=None, timeline=0, lsn=0, silent_s=60.0)
    return replace(seen, report=replace(silent, running=False, damaged=True) if fault == "damaged" else silent)


@pytest.mark.parametrize("fault", FAULTS)
def test_no_primary_is_killed_for_such_a_successor(fault):
    assert successors(synchronous(), ALL, POLICY, "pg1")
    assert not successors(synchronous(), spoiled(ALL, fault), POLICY, "pg1")


@pytest.mark.parametrize("fault", FAULTS)
def test_no_directory_is_given_up_for_such_a_copy(fault):
    assert "pg2" in sound_members(state(), ALL, "pg3")
    assert "pg2" not in sound_members(state(), spoiled(ALL, fault), "pg3")


@pytest.mark.parametrize("fault", FAULTS)
def test_an_unfit_primary_keeps_its_role(fault):
    unfit = report("pg1", health=replace(UNFIT, wants_switchover=True))
    reports = heard(unfit, report("pg2", health=FIT), report("pg3", health=FIT))

    assert leave_unfit_primary(situation(state(), reports)) is not None
    assert leave_unfit_primary(situation(state(), spoiled(reports, fault))) is None


@pytest.mark.parametrize("fault", FAULTS)
def test_a_primary_in_maintenance_keeps_its_role(fault):
    present = with_members(state(), replace(state().members["pg1"], maintenance=REST))

    assert isinstance(relieve(situation(present, ALL)).commands[0], StartOperation)
    assert relieve(situation(present, spoiled(ALL, fault))) is None


@pytest.mark.parametrize("fault", FAULTS)
def test_no_zone_takes_over(fault):
    def begins(now):
        return any(isinstance(command, BeginZoneFailover) for command in plan(now).commands)

    now = lost_for()
    assert begins(now)
    assert not begins(replace(now, reports=spoiled(now.reports, fault, ("pg3", "pg4"))))


@pytest.mark.parametrize(("silent_s", "winners"), [(0.0, ["pg3"]), (20.0, []), (31.0, ["pg4"])])
def test_a_zones_best_member_is_awaited_while_it_is_silent_and_then_passed_over(silent_s, winners):
    now = lost_for()
    now = replace(now, reports={**now.reports, "pg3": replace(now.reports["pg3"], age_s=silent_s)})

    assert [each.target for each in plan(now).commands if isinstance(each, BeginZoneFailover)] == winners


@pytest.mark.parametrize("fault", FAULTS)
def test_no_site_takes_over(fault):
    silent = linked(STANDING_BY, **lost())

    assert takes_over(STANDING_BY, STANDBYS, silent)
    assert not takes_over(STANDING_BY, spoiled(STANDBYS, fault, tuple(STANDBYS)), silent)
