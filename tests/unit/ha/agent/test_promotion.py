"""R5: the elected standby is promoted only with the WAL of its vote, with or without SQL."""

from dataclasses import replace

from appliance.cluster.values import Position
from appliance.ha.agent import promotion
from appliance.ha.model.actions import ApplySettings, ForgetIncarnation, FreeReplay, Promote, StopMode, StopPostgres
from appliance.ha.model.activity import Activity, Work
from appliance.ha.model.observation import LeaseSeen
from tests.unit.cluster.building import LSN
from tests.unit.ha.building import APPOINTED, POLICY, directory, instance, voter


def elected(replayed_lsn=LSN, **changes):
    seen = voter(lease=LeaseSeen(5, 5.0))
    shown = replace(seen.instance, sync_version=APPOINTED.sync_now.version, replayed_lsn=replayed_lsn)
    return replace(seen, **{"instance": shown, **changes})


def actions(seen):
    return promotion.promote(APPOINTED, seen, POLICY).actions


def test_the_promotion_waits_for_replay_and_restarts_a_stuck_one():
    assert actions(elected()) == (Promote(5, 3),)
    assert actions(elected(LSN - 8)) == (FreeReplay(),)
    assert actions(elected(LSN - 8, replay_still_s=promotion.REPLAY_STUCK_S)) == (StopPostgres(StopMode.KILL),)


def test_replay_that_waits_for_a_disk_gets_the_longer_limit():
    for stalled_s, action in ((59.0, FreeReplay()), (61.0, StopPostgres(StopMode.KILL))):
        activity = Activity(Work.REPLAY, 99.0, stalled_s, busy=True)
        assert actions(elected(LSN - 8, replay_still_s=stalled_s, activity=activity)) == (action,)


def test_a_promotion_without_sql_needs_the_wal_of_the_vote_and_a_closed_gate():
    seen = elected(instance=None, wal_end=Position(2, LSN), told_admits=False, replay_still_s=1.0)
    assert actions(seen) == (Promote(5, 3),)
    assert actions(replace(seen, replay_still_s=0.0)) == ()
    assert actions(replace(seen, wal_end=Position(2, LSN - 8))) == ()
    assert actions(replace(seen, told_admits=True)) == (ApplySettings(),)
    assert actions(replace(seen, told_admits=None)) == (ApplySettings(),)


def test_a_reverted_directory_releases_the_lease():
    noted, proposed = actions(elected(directory=directory("pg2", reverted=True)))
    assert noted.epoch == proposed.command.epoch == 5
    assert type(proposed.command).__name__ == "Release"


def test_a_recovery_that_ended_before_the_vote_loses_the_incarnation():
    seen = elected(instance=instance(primary=True, timeline=3), switch={3: Position(2, LSN - 8)})
    decision = promotion.record_promotion(APPOINTED, seen, POLICY)
    assert decision.actions == (ForgetIncarnation(), StopPostgres(StopMode.IMMEDIATE))
