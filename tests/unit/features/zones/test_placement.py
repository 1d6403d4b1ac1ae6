"""Synchronous standbys, ties, relays, copies and Raft roles in a stretched cluster."""

from dataclasses import replace
from itertools import combinations, product

import pytest

from appliance.cluster import synchronous
from appliance.cluster.apply import apply
from appliance.cluster.commands import SetConfig, SetMaintenance
from appliance.cluster.config import read_policy
from appliance.cluster.config_input import problems
from appliance.cluster.values import SyncVersion
from appliance.cluster.zones.commands import SetZoneOut
from appliance.ha.election.candidates import successor
from appliance.ha.election.cascade import donor, zone_relay
from appliance.ha.election.sync_selection import wanted_next, wanted_now
from appliance.ha.leader.raft_leadership import BRIDGE_S, LeadershipSeen, heir, may_hand_over
from appliance.ha.leader.raft_membership import ChangeRole, next_change
from appliance.ha.model.replicas import Replicas
from tests.unit.cluster.building import LSN, REST, member, sync, with_members
from tests.unit.cluster.building import synchronous as plain
from tests.unit.cluster.zones import ZONES, after, east_lost, stretched
from tests.unit.ha.building import heard, report, senders, situation

STANDBYS = ("pg2", "pg3", "pg4")
REMOTE, LOCAL = ({"synchronous_cross_site": f"prefer_{where}"} for where in ("remote", "local"))
ANY = {"synchronous_cross_site": "any"}


def policy_of(present):
    return read_policy(present.config.document)


def streaming(*names, **own):
    return heard(report("pg1", senders=senders(*names)), *(report(n, upstream="pg1", **own.get(n, {})) for n in names))


def wanted(settings, *names, **own):
    present = stretched(settings=settings)
    found = wanted_now(present, policy_of(present), streaming(*names, **own), situation().leader)
    return found.k, sorted(found.members)


@pytest.mark.parametrize(
    ("settings", "up", "expected"),
    [
        ({"synchronous_cross_site": "any"}, STANDBYS, (1, ["pg2", "pg3", "pg4"])),
        ({}, STANDBYS, (2, ["pg2", "pg3", "pg4"])),
        (REMOTE, STANDBYS, (2, ["pg2", "pg3", "pg4"])),
        (REMOTE, ("pg2", "pg3"), (2, ["pg2", "pg3"])),
        (REMOTE, ("pg3", "pg4"), (1, ["pg3", "pg4"])),
        (REMOTE, ("pg2",), (1, ["pg2"])),
        (REMOTE | {"synchronous_mode": "on", "synchronous_node_count": 2}, STANDBYS, (2, ["pg3", "pg4"])),
        (LOCAL, STANDBYS, (1, ["pg2"])),
        (LOCAL, ("pg3", "pg4"), (1, ["pg3", "pg4"])),
        (LOCAL | {"synchronous_mode": "on"}, STANDBYS, (1, ["pg2"])),
        (LOCAL | {"synchronous_node_count": 2}, STANDBYS, (2, ["pg2", "pg3", "pg4"])),
    ],
)
def test_the_synchronous_set_follows_the_preference(settings, up, expected):
    assert wanted(settings, *up) == expected


def test_the_only_remote_standby_stays_synchronous_although_it_is_a_poor_candidate():
    assert wanted(REMOTE, "pg2", "pg3", pg3={"unfit": "why"}) == (2, ["pg2", "pg3"])
    assert wanted({}, "pg2", "pg3", pg3={"unfit": "why"}) == (2, ["pg2", "pg3"])
    assert wanted(ANY, "pg2", "pg3", pg3={"unfit": "why"}) == (1, ["pg2"])


@pytest.mark.parametrize(("mode", "count"), list(product(("quorum", "on"), (1, 2, 3))))
def test_with_prefer_remote_the_other_zones_satisfy_the_election_in_every_layout(mode, count):
    for layout in product(("east", "west", "third", ""), repeat=4):
        others = [member(f"pg{n}", tags={"zone": zone} if zone else {}) for n, zone in enumerate(layout, 2)]
        settings = REMOTE | {"synchronous_mode": mode, "synchronous_node_count": count}
        present = with_members(stretched(settings=settings), *others)
        chosen = wanted_next(present, policy_of(present), "pg1", present.members)
        remote = {each.name for each in others if each.tags.get("zone", "east") != "east"}
        assert synchronous.sync_set_refused(present, policy_of(present), chosen, "pg1") is None
        assert synchronous.meets([SyncVersion(1, 4, chosen)], remote) is bool(remote)
        assert not remote or all(remote & set(quorum) for quorum in combinations(chosen.members, chosen.k))


def test_the_last_primarys_zone_wins_only_a_tie():
    present = stretched(sync(2, *STANDBYS))
    present = with_members(present, member("pg2", tags={"zone": "west"}), member("pg4", tags={"zone": "east"}))
    assert successor(present, streaming(*STANDBYS), policy_of(present)) == "pg4"
    assert successor(present, streaming(*STANDBYS, pg3={"lsn": LSN + 8}), policy_of(present)) == "pg3"
    preferred = with_members(present, member("pg3", tags={"zone": "west", "failover_priority": 2}))
    assert successor(preferred, streaming(*STANDBYS), policy_of(present)) == "pg3"


@pytest.mark.parametrize(
    ("settings", "listed", "relays"),
    [
        (LOCAL, sync(1, "pg2"), {"pg4": "pg3"}),
        (LOCAL, sync(1, "pg3"), {}),
        ({}, sync(1, "pg2", "pg3"), {}),
        (REMOTE, sync(2, "pg2", "pg3"), {}),
        ({"synchronous_mode": "on"}, sync(1, "pg4"), {"pg3": "pg4"}),
        (REMOTE | {"synchronous_mode": "on"}, sync(1, "pg2"), {}),
        ({"synchronous_mode": "off"}, sync(0), {"pg4": "pg3"}),
    ],
)
def test_a_remote_standby_uses_a_relay_only_if_commits_would_not_wait_for_it(settings, listed, relays):
    present = stretched(listed, settings=settings)
    found = {name: zone_relay(present, streaming(*STANDBYS), policy_of(present), name) for name in STANDBYS}
    assert {name: relay for name, relay in found.items() if relay} == relays


def test_a_relay_must_stream_from_the_primary_itself():
    present = stretched(settings=LOCAL)
    assert zone_relay(present, heard(report("pg3", upstream="pg4")), policy_of(present), "pg4") == ""
    assert zone_relay(present, streaming("pg2", "pg4"), policy_of(present), "pg4") == ""


def test_a_copy_comes_from_the_members_own_zone():
    present = stretched()
    assert [donor(present, streaming(*STANDBYS), policy_of(present), name) for name in STANDBYS] == ["", "pg4", "pg3"]
    tagged = with_members(present, member("pg2", tags={"zone": "east", "clonefrom": True}))
    assert donor(tagged, streaming(*STANDBYS), policy_of(present), "pg4") == "pg3"
    assert donor(tagged, streaming("pg2"), policy_of(present), "pg4") == "pg2"


def replicas(leader, up=ZONES, **roles):
    return Replicas(leader, dict.fromkeys(ZONES, "voter") | roles, frozenset(up))


def test_a_witness_that_is_alone_in_its_zone_becomes_the_raft_leader_once_it_reaches_every_member():
    connected = heard(report("pg5", peers=frozenset(ZONES) - {"pg5"}))
    assert heir(stretched(), replicas("pg3"), ZONES, connected) == "pg5"
    assert heir(stretched(), replicas("pg5"), ZONES, connected) is None
    assert heir(stretched(), replicas("pg3"), ZONES, heard(report("pg5", peers=frozenset({"pg3", "pg4"})))) is None
    shared = with_members(stretched(), member("pg4", tags={"zone": "third"}))
    assert heir(shared, replicas("pg3"), ZONES, connected) is None


def test_an_election_moves_raft_leadership_to_a_voter_that_still_reaches_the_last_primary():
    cut = replicas("pg5", ("pg3", "pg4", "pg5"))
    west = heard(report("pg3", peers=frozenset({"pg4", "pg5"})), report("pg4", peers=frozenset(ZONES) - {"pg4"}))
    assert heir(east_lost(), cut, ZONES, west) == "pg4"
    assert heir(east_lost(), cut, ZONES, {"pg3": west["pg3"]}) is None
    assert heir(east_lost(), replicas("pg5"), ZONES, west) is None
    seen = LeadershipSeen(leading_s=9.0, opened_s=90.0, suited_s=BRIDGE_S, electing=True)
    assert may_hand_over(seen)
    assert not may_hand_over(replace(seen, suited_s=BRIDGE_S - 0.1))


def test_a_zone_that_is_out_loses_its_votes_one_at_a_time_and_gets_them_back():
    out, up = after(stretched(), SetZoneOut("west", out=True)), ("pg1", "pg2", "pg5")
    assert next_change(out, replicas("pg5", up), {}, 0).step == ChangeRole("pg3", "learner")
    assert next_change(out, replicas("pg5", up, pg3="learner"), {}, 0).step == ChangeRole("pg4", "learner")
    learners = replicas("pg5", up, pg3="learner", pg4="learner")
    assert next_change(out, learners, {}, 0) is None
    assert next_change(after(out, SetZoneOut("west", out=False)), learners, {}, 0).step == ChangeRole("pg3", "joining")


def test_zones_in_ends_only_the_maintenance_that_zones_out_started():
    out = after(stretched(), SetMaintenance("pg4", REST), SetZoneOut("west", out=True))
    assert {name for name, each in out.members.items() if each.maintenance} == {"pg3", "pg4"}
    back = after(out, SetZoneOut("west", out=False))
    assert {name: each.maintenance for name, each in back.members.items() if each.maintenance} == {"pg4": REST}


@pytest.mark.parametrize(
    ("command", "code"),
    [
        (SetZoneOut("north", out=True), "zone.unknown"),
        (SetZoneOut("", out=True), "zone.unknown"),
        (SetZoneOut("west", out=True), "zone.out"),
        (SetZoneOut("east", out=True), "zone.last"),
        (SetZoneOut("east", out=False), "zone.not_out"),
    ],
)
def test_a_change_of_a_zone_is_refused(command, code):
    assert apply(after(stretched(), SetZoneOut("west", out=True)), command).refused.startswith(f"{code}:")


@pytest.mark.parametrize(
    ("settings", "problem"),
    [
        ({"synchronous_cross_site": "remote"}, "prefer_remote"),
        (REMOTE | {"zones": ["east"]}, "needs at least two zones"),
        (REMOTE | {"synchronous_mode": "off"}, "synchronous_mode is off"),
        ({"zone_failover": True}, "expected a section"),
        ({"zone_failover": {"after": "2s"}}, "less than ttl"),
        ({"zone_failover": {"maximum_los": "1MB"}}, "did you mean zone_failover.maximum_loss"),
        ({"zone_failover": {"after": "30s"}, "failsafe_mode": True}, "conflicts with failsafe_mode"),
    ],
)
def test_an_invalid_setting_is_refused_with_its_cause(settings, problem):
    (found,) = problems({"zones": ["east", "west"], **settings})
    assert problem in found


@pytest.mark.parametrize("settings", [REMOTE, {"zone_failover": {"after": "30s"}}])
def test_the_settings_wait_for_state_format_2(settings):
    command = SetConfig(1, {"zones": ["east", "west"], **settings})
    assert "needs state format 2" in apply(replace(plain(), format=1), command).refused
    assert apply(plain(), command).refused is None
