"""Which silences and disk waits are recorded: those that a running primary has outlived."""

from dataclasses import replace

import pytest

from appliance.cluster.config import Policy
from appliance.ha.model.disk.stalls import Stalls
from appliance.ha.model.observation import PlaceSeen, StorageSeen
from appliance.node.diagnostics.stall_watch import StallWatch
from appliance.node.runtime.rpc import ReportAnswer
from tests.unit.cluster.building import state
from tests.unit.ha.building import APPOINTED, heard, operation, report

RENEWS = report("pg1", renew_epoch=4, postmaster_start="at noon")


class Member:
    def __init__(self):
        self.recorded = []
        self.watch = StallWatch(self.recorded.append)

    def renews(self, at_s, sent=RENEWS, *, confirmed=True, term=3, present=None):
        answer = ReportAnswer(True, sent.renew_epoch if confirmed else None, term=term)
        self.watch.observe_answer(present or state(), Policy(), sent, answer, at_s, at_s)

    def hears(self, age_s, primary=RENEWS, *, term=3, present=None, at_s=0.0):
        answer = ReportAnswer(True, reports=heard(primary, age_s=age_s), term=term)
        self.watch.observe_answer(present or state(), Policy(), report("pg3"), answer, at_s, at_s)


@pytest.fixture
def member():
    return Member()


def test_the_primary_records_the_time_between_confirmed_renewals_if_one_was_late(member):
    for at_s in (0.0, 0.5, 1.0):
        member.renews(at_s)
    member.renews(2.0, confirmed=False)
    member.renews(2.75)

    assert member.recorded == [Stalls(silences_s=(1.75,))]


def test_the_primary_records_a_pause_that_has_cost_its_lease(member):
    member.renews(0.0)
    member.renews(3.0, report("pg1"), confirmed=False, present=APPOINTED)

    assert member.recorded == [Stalls(silences_s=(3.0,))]


def test_a_crash_a_switchover_and_a_raft_election_are_no_silence_of_the_primary(member):
    member.renews(0.0)
    member.renews(0.5, replace(RENEWS, running=False), confirmed=False)
    member.renews(9.0)
    member.renews(9.5, present=state(operations=(operation(),)))
    member.renews(14.0, report("pg1"), confirmed=False, present=APPOINTED)
    member.renews(20.0)
    member.renews(21.5, term=4)

    assert member.recorded == []


def test_another_member_records_a_silence_once_the_primary_is_heard_again(member):
    for age_s in (0.1, 0.4, 0.2, 0.7, 1.2, 1.7):
        member.hears(age_s)
    assert member.recorded == []

    member.hears(0.1)
    assert member.recorded == [Stalls(silences_s=(1.7,))]


def test_another_member_does_not_blame_the_primary_for_its_own_pause(member):
    member.hears(0.4)
    member.hears(0.1, at_s=20.0)

    assert member.recorded == []


@pytest.mark.parametrize(
    "afterwards",
    [
        {"primary": report("pg2", renew_epoch=5), "present": APPOINTED},
        {"primary": replace(RENEWS, postmaster_start="after a reboot")},
        {"primary": replace(RENEWS, running=False)},
        {"primary": replace(RENEWS, restarting=True)},
        {"term": 4},
    ],
    ids=["failover", "reboot", "crash", "restarted node", "another Raft leader"],
)
def test_a_silence_that_the_primary_did_not_outlive_is_not_recorded(member, afterwards):
    member.hears(1.9)
    member.hears(0.1, **afterwards)
    member.hears(0.0)

    assert member.recorded == []


def test_an_announced_restart_is_not_recorded(member):
    member.hears(1.9, replace(RENEWS, restarting=True))
    member.hears(0.1)

    assert member.recorded == []


def test_a_disk_wait_is_recorded_when_it_ends_unless_the_disk_has_failed(member):
    for place in (PlaceSeen(stalled_s=1.0), PlaceSeen(stalled_s=2.0, queued_s=1.0), PlaceSeen()):
        member.watch.observe_disks(StorageSeen(PlaceSeen(), wal=place), 0.01)
    for place in (PlaceSeen(stalled_s=9.0, error="Input/output error"), PlaceSeen()):
        member.watch.observe_disks(StorageSeen(place), 0.01)
    member.watch.observe_disks(None, 0.8)

    assert member.recorded == [Stalls(fsyncs_s=(3.0,)), Stalls(fsyncs_s=(0.8,))]
