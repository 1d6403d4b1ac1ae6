"""The stages of a standby cluster in the cluster state, and the Raft leader's rule (R24)."""

from dataclasses import replace
from random import Random
from typing import get_args

import pytest

from appliance.cluster.apply import apply
from appliance.cluster.commands import OpenElection, Release
from appliance.cluster.config import read_policy
from appliance.cluster.elections import eligible
from appliance.cluster.standby.commands import AdoptHistory, ElectAfterDrain, NameStandbyLeader, StandbyCommand
from appliance.cluster.standby.values import StandbyStage
from appliance.cluster.values import LeaseStatus, Position
from appliance.ha.leader.plan import plan
from appliance.ha.model.linked.source import SourceReport
from appliance.ha.model.reports import ReportSeen
from tests.unit.cluster import standbys
from tests.unit.cluster.building import LSN, NAMES, REST, Tape, vacant, vote
from tests.unit.cluster.standbys import ANCESTORS, SECTION, configure, demoting, draining, electing, following
from tests.unit.cluster.zones import after
from tests.unit.ha.building import heard, report, situation

CRASHED = after(demoting(), Release(4, "pg1", "PostgreSQL ended"))


@pytest.mark.parametrize(
    ("present", "command", "code"),
    [
        (standbys.writable(), NameStandbyLeader(4, "pg2"), "standby.none"),
        (demoting(), NameStandbyLeader(4, "pg1"), "standby.stage"),
        (CRASHED, NameStandbyLeader(4, "pg1"), "standby.stage"),
        (following(), NameStandbyLeader(4, "pg2"), "epoch.moved"),
        (following(), NameStandbyLeader(5, "pg9"), "candidate.no_data"),
        (following(), OpenElection(6, 5, "why"), "cluster.standby"),
        (standbys.stopped(), OpenElection(5, 4, "why"), "cluster.standby"),
        (following(), ElectAfterDrain(5), "standby.stage"),
        (following(), AdoptHistory(5, 1, 3, ANCESTORS), "standby.stage"),
        (following(), AdoptHistory(5, 2, 1, ()), "source.behind"),
        (following(), AdoptHistory(5, 2, 2, ANCESTORS), "timeline.parent"),
        (vacant(), configure(vacant(), SECTION), "cluster.no_primary"),
        (replace(standbys.writable(), pause=REST), configure(vacant(), SECTION), "cluster.paused"),
        (replace(following(), reclone=frozenset(NAMES)), configure(following(), None), "candidate.no_data"),
    ],
)
def test_a_command_out_of_turn_is_refused(present, command, code):
    assert apply(present, command).refused.startswith(f"{code}: ")


def test_a_crash_during_a_demotion_is_followed_by_one_more_election():
    assert after(CRASHED, OpenElection(5, 4, "why")).standby.stage is StandbyStage.DEMOTING


def test_a_demotion_and_a_promotion_can_be_cancelled():
    assert after(demoting(), configure(demoting(), None)).standby is None
    assert after(draining(), configure(draining(), SECTION)).standby.stage is StandbyStage.FOLLOWING


def test_an_abandoned_timeline_number_stays_reserved():
    other = after(following(), configure(following(), {"host": "far3"}))
    adopted = after(other, AdoptHistory(5, 3, 1, ()))
    assert (adopted.appointment.timeline, adopted.highest_timeline) == (1, 2)


def test_a_member_with_foreign_wal_has_no_vote():
    ballot = replace(vote("pg2"), election=6)
    assert eligible(electing(), ballot) is None
    assert eligible(replace(electing(), reclone=frozenset({"pg2"})), ballot).startswith("candidate.no_data")


def test_the_first_primary_counts_alone():
    elected = after(electing(), standbys.elect(electing()))
    assert (elected.standby, elected.primary, elected.appointment.ends_standby) == (None, "pg2", True)
    assert [grounds.node for grounds in elected.appointment.before] == ["pg2"]


def test_random_walks_apply_every_command_and_never_give_a_standby_cluster_a_lease():
    kinds = set()
    for seed, start in enumerate(standbys.phases() * 60):
        present, tape = start, Tape(Random(seed).randbytes(300))
        while tape.left > 0:
            command = standbys.next_step(present, tape)
            applied = apply(present, command)
            kinds |= {type(command)} if applied.refused is None else set()
            assert applied.state.highest_timeline >= present.highest_timeline
            present = applied.state
            if present.standby is not None and present.standby.stage is not StandbyStage.DEMOTING:
                assert (present.primary, present.lease) == (None, LeaseStatus.NONE), (seed, command)
    assert kinds >= set(get_args(StandbyCommand))


def planned(present, leader, **times):
    others = heard(report("pg2", lsn=LSN - 8), report("pg3", lsn=LSN))
    return plan(situation(present, others | {"pg1": leader}, read_policy(present.config.document), **times)).commands


def leading(age_s=0.1, **changes):
    return ReportSeen(report("pg1", **{"in_recovery": True, "source": SourceReport(), **changes}), age_s)


@pytest.mark.parametrize("leader", [leading(age_s=30.0), leading(ending=True), leading(running=False)])
def test_the_member_with_the_most_wal_replaces_a_failed_standby_leader(leader):
    (command,) = planned(following(), leader, epoch_s=60.0)
    assert (type(command), command.node) == (NameStandbyLeader, "pg3")
    assert not planned(replace(following(), pause=REST), leader)


def test_a_standby_leader_that_announced_a_restart_gets_the_ttl():
    ttl_s = read_policy(following().config.document).ttl_s
    assert planned(following(), leading(ttl_s))
    assert not planned(following(), leading(ttl_s, restarting=True))
    assert planned(following(), leading(ttl_s + 0.1, restarting=True))


def test_an_unreachable_source_changes_no_leader():
    assert not planned(following(), leading(streaming=False))


def test_the_election_waits_until_the_source_is_drained():
    assert not planned(draining(), leading())
    assert [type(each) for each in planned(draining(), leading(source=SourceReport(drained=True)))] == [ElectAfterDrain]


def test_the_last_primary_is_the_first_standby_leader():
    (command,) = planned(standbys.stopped(), leading(status="stopped"))
    assert after(standbys.stopped(), command).standby.end == Position(2, LSN)
    assert command.node == "pg1"
