"""Who has an address for how long, and where a pooler is led."""

from dataclasses import replace

import pytest

from appliance.cluster.config import Policy
from appliance.cluster.records import Phase
from appliance.cluster.values import LeaseStatus
from appliance.ha.model.observation import Backlog, Lag, LeaseSeen
from appliance.ha.model.reports import ReportSeen
from appliance.node.routing import targets
from appliance.status.current import CurrentStatus
from tests.unit.api import building
from tests.unit.api.building import member, report, seen, state
from tests.unit.ha.building import operation

CURRENT = Lag(Backlog(), Backlog(), stale_s=0.0)


def published(me="pg1", **changes):
    """Every standby has measured that it is current."""
    value = building.published(me, **changes)
    reports = {name: replace(each, report=replace(each.report, lag=CURRENT)) for name, each in value.reports.items()}
    return replace(value, report=replace(value.report, lag=CURRENT), reports=reports)


RENEWED = seen(published(), lease=LeaseSeen(4, Policy().lease_s))
VIP = "10.0.0.9"


def told(value, name, age_s=0.3, **changes):
    said = replace(report(name, primary=name == "pg1", lag=CURRENT), **changes)
    return replace(value, reports={**value.reports, name: ReportSeen(said, age_s)})


@pytest.mark.parametrize(
    ("value", "age_s", "expected_s"),
    [
        (RENEWED, 0, 2),
        (RENEWED, 1.5, 0.5),
        (RENEWED, 2.5, 0),
        (replace(RENEWED, policy=Policy(fencing="lease")), 0, 5.44),
        (replace(RENEWED, report=report("pg1", primary=True, restarting=True)), 0, 5.44),
        (seen(RENEWED, vouched_by=("pg2",)), 3, 2.44),
        (seen(RENEWED, admitted=False), 0, 0),
        (seen(RENEWED, stopping_s=0.0), 0, 0),
        (seen(RENEWED, lease=None), 0, 0),
        (published("pg2"), 0, 0),
    ],
)
def test_the_primary_has_its_address_until_an_election_could_open(value, age_s, expected_s):
    assert max(0, targets.primary_address_s(CurrentStatus(value, age_s))) == pytest.approx(expected_s, abs=0.01)


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        (published(), "pg2"),
        (told(published(), "pg3", addresses=(VIP,), streaming=False), "pg3"),
        (told(published(), "pg2", streaming=False), "pg3"),
        (told(published(), "pg2", 3.0, addresses=(VIP,)), "pg3"),
        (
            published(state=state(members={**state().members, "pg2": member("pg2", tags={"noloadbalance": True})})),
            "pg3",
        ),
        (told(told(published(), "pg2", ending=True), "pg3", in_recovery=None), "pg1"),
    ],
)
def test_who_is_read_from(value, expected):
    assert targets.reader(CurrentStatus(value, 0), VIP) == expected


def test_the_address_for_reads_needs_a_quorum():
    assert targets.replica_address_s(CurrentStatus(published("pg2"), 0), VIP) == pytest.approx(1.8)
    assert targets.replica_address_s(CurrentStatus(published("pg2"), 1.9), VIP) <= 0
    assert targets.replica_address_s(CurrentStatus(published("pg3"), 0), VIP) == 0


def test_a_pooler_is_led_only_to_a_primary_that_lets_clients_in_and_stays():
    well = published("pg2")
    expected = targets.Destination(4, state().members["pg1"].postgres)
    assert targets.destination(CurrentStatus(well, 0)) == expected
    for value in (
        told(well, "pg1", gate="waits"),
        told(well, "pg1", in_recovery=True),
        told(well, "pg1", timeline=1),
        told(well, "pg1", 3.0),
        replace(well, state=state(lease=LeaseStatus.RELEASED)),
        replace(well, state=state(operations=(operation(Phase.STOPPING),))),
    ):
        assert targets.destination(CurrentStatus(value, 0)) is None


def test_the_settings_version_changes_with_a_reload_or_restart_of_the_primary_only():
    well = published("pg2")
    values = (well, told(well, "pg1", conf_load_time="later"), told(well, "pg1", postmaster_start="later"))
    versions = [targets.settings_version(CurrentStatus(value, 0)) for value in values]
    assert len(set(versions)) == 3
    assert targets.settings_version(CurrentStatus(told(well, "pg3", conf_load_time="later"), 0)) == versions[0]


def test_clients_are_sent_on_by_who_has_heard_no_quorum_for_a_lease():
    well = published("pg2")
    new = seen(replace(well, last_renewal_s=None), contact_s=None)
    assert [targets.is_cut_off(CurrentStatus(well, age_s), 100) for age_s in (5, 7)] == [False, True]
    assert [targets.is_cut_off(CurrentStatus(new, 0), uptime_s) for uptime_s in (5, 7)] == [False, True]
    assert not targets.is_cut_off(CurrentStatus(seen(well, promised_left_s=3.0), 7), 100)
