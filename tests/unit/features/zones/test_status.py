"""What `status` says about the loss of each zone."""

from dataclasses import replace

import pytest

from appliance.cluster.config import read_policy
from appliance.cluster.zones.commands import SetZoneOut
from appliance.features.zones.status import zone_findings, zone_notices, zone_views
from appliance.ha.model.observation import Durability
from appliance.ha.model.reports import ReportSeen
from appliance.status.current import CurrentStatus
from appliance.status.snapshot import ReplicaSeen
from tests.unit.api.building import published
from tests.unit.cluster.building import REST, member, sync, with_members
from tests.unit.cluster.zones import ACCEPTED, ZONES, after, stretched
from tests.unit.ha.building import report

ALL = sync(2, "pg2", "pg3", "pg4")
REMOTE = {"synchronous_cross_site": "prefer_remote"}


def present(state, down=(), verified=Durability(waits=True), age_s=0.0):
    own, base = report("pg1", durability=verified), published()
    reports = {name: ReportSeen(report(name), 0.3) for name in ZONES if name not in down}
    voters = {name: ReplicaSeen(address=each.raft, role="voter") for name, each in state.members.items()}
    raft = replace(base.raft, members=voters, peers={name: name not in down for name in ZONES})
    policy = read_policy(state.config.document)
    return CurrentStatus(replace(base, state=state, report=own, reports=reports, raft=raft, policy=policy), age_s)


@pytest.mark.parametrize(
    ("seen", "east", "west", "third"),
    [
        (present(stretched(ALL)), "lossless", "lossless", "lossless"),
        (present(stretched(sync(1, "pg2", "pg3", "pg4"))), "manual", "lossless", "lossless"),
        (present(stretched(settings=ACCEPTED)), "lossy", "lossless", "lossless"),
        (present(stretched(ALL), verified=Durability(True, "fsync = off")), "lossy", "lossless", "lossless"),
        (present(stretched(ALL, pause=REST)), "manual", "lossless", "lossless"),
        (present(stretched(ALL), down=["pg5"]), "no_quorum", "no_quorum", "lossless"),
        (present(stretched(ALL), age_s=7.0), "unknown", "unknown", "unknown"),
    ],
)
def test_the_outcome_comes_from_a_dry_run_of_the_election(seen, east, west, third):
    assert {view.name: view.if_lost for view in zone_views(seen)} == {"east": east, "west": west, "third": third}


def test_strict_mode_without_a_standby_left_needs_an_operator():
    state = stretched(sync(1, "pg3", "pg4"), settings={"synchronous_mode_strict": True})
    state = with_members(state, member("pg2", tags={"zone": "east", "nosync": True}))
    assert {view.name: view.if_lost for view in zone_views(present(state))}["west"] == "manual"


def codes(findings):
    return [finding.code for finding in findings]


def test_commits_that_stay_in_one_zone_are_reported_unless_the_other_zone_is_out():
    local = stretched(settings=REMOTE)
    assert codes(zone_findings(present(local))) == ["zone.commits_local"]
    assert codes(zone_findings(present(stretched(ALL, settings=REMOTE)))) == []
    assert codes(zone_findings(present(after(local, SetZoneOut("west", out=True))))) == []


def test_a_layout_without_a_third_zone_is_reported():
    assert codes(zone_notices(present(stretched()))) == []
    two = with_members(stretched(), replace(stretched().members["pg5"], tags={"zone": "east"}))
    assert [notice.message for notice in zone_notices(present(two))] == [
        "zone east has 3 of 5 Raft voters, so its loss would leave no quorum"
    ]
    assert codes(zone_notices(present(with_members(stretched(), member("pg4"))))) == ["zone.untagged"]
