"""Status and routers take the primary's word on whether commits pass."""

from dataclasses import replace

import pytest

from appliance.cluster.config import Policy
from appliance.cluster.values import Election, LeaseStatus, SyncSet, SyncVersion
from appliance.features.router.messages import Place
from appliance.features.router.rules.routing import Heard, best_informed
from appliance.features.router.view import view_of
from appliance.ha.model.observation import Durability, SenderSeen
from appliance.node.runtime.counters import known_reports, writable_age_s
from appliance.status import commits
from appliance.status.cluster import cluster_view
from appliance.status.current import CurrentStatus
from tests.unit.api.building import LSN, TAKEN_S, published, report, seen, state
from tests.unit.cluster.building import REST

BOTH = SyncSet(1, frozenset({"pg2", "pg3"}))
STRICT = Policy(synchronous_mode_strict=True)
PRIMARY = state().members["pg1"].postgres


def sending(*members, wanted=BOTH, blocked=False, **changes):
    senders = tuple(SenderSeen(member, LSN, True) for member in members)
    own = report("pg1", primary=True, senders=senders, durability=Durability(waits=True, blocked=blocked))
    return published(state=state(sync=(SyncVersion(1, 4, wanted),)), report=own, **changes)


@pytest.mark.parametrize(
    ("value", "blocked"),
    [
        (sending(policy=STRICT), True),
        (sending("pg2", "pg3", blocked=True), True),
        (sending("pg2", policy=STRICT, reports={}), False),
        (replace(sending(policy=STRICT, reports={}), report=report("pg1", primary=True, in_recovery=None)), False),
    ],
    ids=["standbys claim to stream", "no confirmations", "standbys' nodes are down", "a missed poll"],
)
def test_only_the_primary_decides_whether_commits_are_blocked(value, blocked):
    view = cluster_view(value, TAKEN_S)
    assert ("sync.blocked" in {problem.code for problem in view.problems}) == blocked
    assert view.summary.endswith("commits are blocked") == blocked


def test_the_last_connected_standby_may_not_stop():
    assert [member.may_stop for member in cluster_view(sending("pg2"), TAKEN_S).members] == [False, False, True]


@pytest.mark.parametrize(("blocked", "age_s"), [(False, 0.0), (True, None)])
def test_the_outage_counter_follows_a_failsafe_primary(blocked, age_s):
    value = seen(sending("pg2", blocked=blocked, reports={}), vouched_by=frozenset({"pg2"}))
    assert writable_age_s(value.state, value.policy, known_reports(value)) == age_s


@pytest.mark.parametrize(
    ("failsafe", "lost", "continues"), [(True, "pg3", True), (True, "pg2", False), (False, "pg3", False)]
)
def test_failsafe_mode_needs_its_standbys_but_no_quorum(failsafe, lost, continues):
    value = sending("pg2", wanted=SyncSet(1, frozenset({"pg2"}), failsafe=failsafe))
    assert commits.continue_without_quorum(CurrentStatus(value, 0), frozenset({lost})) == continues


def route(*values):
    heard = [Heard("shop", each.node, Place(""), view_of(CurrentStatus(each, 0), 0, 0), 0) for each in values]
    best = best_informed(heard, "shop")
    return best and best.view.primary


@pytest.mark.parametrize(("lease", "address"), [(LeaseStatus.CONTESTED, ""), (LeaseStatus.EXPIRED, PRIMARY)])
def test_a_primary_that_outlives_its_lease_outranks_an_open_election(lease, address):
    voter = published("pg3", state=state(epoch=5, lease=lease, election=Election(5, "pg1 is unreachable")))
    assert route(published(), voter) == address
    assert route(published(), seen(voter, electing_s=3)) == PRIMARY
    assert route(voter) == ""


def test_a_standby_without_a_quorum_names_a_primary_that_needs_none():
    alone = seen(published("pg2", last_renewal_s=60, reports={}, report=report("pg2", upstream="pg1")), contact_s=60)
    paused = replace(alone, state=state(pause=REST))
    assert route(paused) == route(seen(alone, promised_left_s=3)) == PRIMARY
    assert route(alone) is route(replace(paused, report=report("pg2", streaming=False))) is None
