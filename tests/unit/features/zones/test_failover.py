"""`zone_failover` acts only if all of its conditions hold, and the WAL that it gives up is kept (R23)."""

import os
from dataclasses import replace

import pytest

from appliance.cluster.apply import apply
from appliance.cluster.commands import Appoint, Promoted
from appliance.cluster.config import read_policy
from appliance.cluster.values import LeaseStatus, Position
from appliance.cluster.zones.commands import BeginZoneFailover, DropLost
from appliance.cluster.zones.values import ZoneLoss, Zones
from appliance.ha.agent.decide import discard_lost
from appliance.ha.agent.startup import automatic_loss
from appliance.ha.leader.plan import plan
from appliance.ha.model.observation import LostSeen
from appliance.ha.model.reports import ReportSeen
from appliance.postgres.datadir import lost, swap
from tests.unit.cluster.building import LSN, REST, member, sync, vote, with_members
from tests.unit.cluster.zones import ACCEPTED, BEGIN, BEHIND, ELECT, after, east_lost, stretched
from tests.unit.ha.building import heard, primary, report, situation, stopped

FORK = Position(2, BEHIND)


def lost_for(present=None, lsn=BEHIND, more=(), **leader):
    present = present or east_lost()
    voted = heard(*(report(name, lsn=lsn, streaming=False, vote=vote(name, lsn)) for name in ("pg3", "pg4")))
    silent = {name: ReportSeen(report(name), 31.0) for name in ("pg1", "pg2")}
    times = {"confirmed_s": 31.0, "election_s": 24.0} | leader
    return situation(present, silent | voted | dict(more), read_policy(present.config.document), **times)


def test_the_loss_is_accepted_and_recorded_like_an_operators():
    (begin,) = plan(lost_for()).commands
    assert replace(begin, id="z1", reason="why") == BEGIN
    present = after(east_lost(), begin)
    while not isinstance(command := plan(lost_for(present)).commands[0], Appoint):
        present = after(present, command)
    elected = after(present, command)
    recorded = elected.history[-1].lost
    assert (elected.primary, recorded.requester, recorded.bytes, recorded.stopped) == ("pg3", "zone_failover", 104, "")
    assert elected.zones.unreviewed == ZoneLoss(begin.id, "east", FORK, 3)


def unguarded():
    return east_lost(appointment=replace(east_lost().appointment, unguarded=True))


def nofailover():
    return with_members(east_lost(), *(member(n, tags={"zone": "west", "nofailover": True}) for n in ("pg3", "pg4")))


BROKEN = {
    "not configured": lost_for(east_lost({})),
    "the lease is held": lost_for(stretched(settings=ACCEPTED), confirmed_s=1.0),
    "a member has every commit": lost_for(east_lost(sync=(sync(1, "pg3"),))),
    "one member of the zone reported": lost_for(more={"pg2": ReportSeen(report("pg2"), 29.0)}),
    "a member is still connected to the zone": lost_for(more=heard(report("pg5", peers=frozenset({"pg2"})))),
    "a new Raft leader": lost_for(leading_s=29.0),
    "too much would be lost": lost_for(lsn=LSN - 1032),
    "paused": lost_for(east_lost(pause=REST)),
    "no deadline since a pause": lost_for(unguarded()),
    "failsafe mode is still listed": lost_for(east_lost(sync=(sync(1, "pg2", failsafe=True),))),
    "an earlier loss is kept": lost_for(east_lost(zones=Zones(loss=ZoneLoss("z0", "west", FORK, 2)))),
    "the primary has no zone": lost_for(with_members(east_lost(), member("pg1"))),
    "no eligible member": lost_for(nofailover()),
    "a vote is still missing": lost_for(more=heard(report("pg4"))),
}


@pytest.mark.parametrize("condition", BROKEN)
def test_each_condition_alone_prevents_it(condition):
    assert not any(isinstance(command, BeginZoneFailover) for command in plan(BROKEN[condition]).commands)


def test_the_reason_for_waiting_is_shown():
    assert "no zone_failover: 1032 bytes of WAL would be lost" in plan(BROKEN["too much would be lost"]).because


@pytest.mark.parametrize(
    ("condition", "code"),
    [
        ("not configured", "zone.failover_off"),
        ("the lease is held", "lease.held"),
        ("paused", "cluster.paused"),
        ("no deadline since a pause", "cluster.paused"),
        ("failsafe mode is still listed", "failsafe.votes_missing"),
        ("an earlier loss is kept", "zone.lost_kept"),
    ],
)
def test_a_late_command_is_checked_again(condition, code):
    assert apply(BROKEN[condition].state, BEGIN).refused.startswith(f"{code}:")


def test_no_member_is_elected_before_the_lease_has_ended():
    assert apply(after(east_lost(lease=LeaseStatus.CONTESTED), BEGIN), ELECT).refused.startswith("lease.held:")


def test_nothing_is_kept_if_the_zone_returns_in_time():
    returned = replace(ELECT, node="pg2", votes=(vote("pg2"), *ELECT.votes))
    assert after(east_lost(), BEGIN, returned).zones.unreviewed is None


def test_a_member_keeps_its_directory_until_the_log_has_the_operators_command():
    present = after(east_lost(), BEGIN, ELECT, Promoted(5, "pg3", 3, 2, BEHIND))
    old = stopped(primary())
    assert automatic_loss(present, old) == present.zones.loss
    assert automatic_loss(present, stopped(primary(), timeline=3)) is None
    keeps, policy = replace(old, lost=LostSeen("z1", "/data.lost", FORK, None)), read_policy({})
    assert discard_lost(present, keeps, policy) is None
    assert discard_lost(stretched(), keeps, policy) is None
    dropped = after(present, DropLost(("z1",)))
    assert discard_lost(dropped, keeps, policy) is not None
    assert automatic_loss(dropped, old) is None


def install(data_dir, name):
    copy = swap.begin_copy(data_dir)
    copy.mkdir()
    (copy / "name").write_text(name)
    swap.install_copy(data_dir, keep_present=True)


def test_later_copies_leave_the_kept_directory_alone(tmp_path):
    data_dir, record = tmp_path / "data", lost.LostRecord("z1", FORK, Position(2, LSN))
    install(data_dir, "first")
    install(data_dir, "given up")
    lost.write_record(data_dir, record)
    assert swap.surplus_copy(data_dir, keep_present=False) is None  # not even to free disk space
    for name in ("second", "third", "fourth"):
        install(data_dir, name)
    swap.discard_replaced(data_dir)
    assert (lost.lost(data_dir) / "name").read_text() == "given up"
    assert lost.read_record(data_dir) == record
    swap.discard_lost(data_dir)
    assert [path.name for path in tmp_path.iterdir()] == ["data"]


@pytest.mark.parametrize("text", ["", "[]", '{"operation": "z1"}', '{"operation": "z1", "fork": 1, "end": null}'])
def test_a_damaged_record_still_keeps_the_directory(tmp_path, text):
    lost.record_file(tmp_path / "data").write_text(text)
    first = lost.read_record(tmp_path / "data").operation
    assert first.startswith("unknown-")
    os.utime(lost.record_file(tmp_path / "data"), (1, 1))
    assert lost.read_record(tmp_path / "data").operation != first  # one `lost drop` does not cover two records
    assert lost.is_claimed(tmp_path / "data")
