"""R6: a standby votes without waiting for replay, and from its WAL files without SQL."""

from dataclasses import replace

import pytest

from appliance.cluster.values import Position
from appliance.ha.agent import votes
from appliance.ha.model.actions import StopMode, StopPostgres
from tests.unit.cluster.building import LSN, state, vacant, vote
from tests.unit.ha.building import POLICY, stopped, voter

FROM_FILES = Position(2, LSN + 8)


def replaying(electing_s=votes.REPLAY_GRACE_S, **changes):
    seen = voter(electing_s=electing_s)
    return replace(seen, instance=replace(seen.instance, replayed_lsn=LSN - 800, replay_waits=False, **changes))


def silent(**changes):
    return replace(voter(), instance=None, **changes)


def test_a_standby_that_is_replaying_votes_its_flushed_position_after_the_grace_period():
    assert votes.cast_vote(vacant(), replaying(0.1, received_whole=True)) is None
    assert votes.cast_vote(vacant(), replaying(received_whole=True)) == vote("pg2")
    assert votes.replay_pending(replaying())
    assert not votes.replay_pending(voter())


@pytest.mark.parametrize("seen", [replaying(), silent(), stopped(voter())])
def test_an_unverified_position_comes_from_the_files(seen):
    assert votes.cast_vote(vacant(format=2), seen) is None
    assert votes.cast_vote(vacant(), replace(seen, wal_end=FROM_FILES)) == vote("pg2", FROM_FILES.lsn)


@pytest.mark.parametrize("field", ["receiver_running", "upstream", "other_source", "moving"])
def test_a_standby_that_may_still_receive_wal_does_not_vote(field):
    seen = replace(replaying(received_whole=True, **{field: True}), wal_end=FROM_FILES)
    assert votes.cast_vote(vacant(), seen) is None


def test_a_voter_without_sql_can_win_once_its_replay_is_idle():
    assert "not running" in votes.not_promotable(stopped(voter()))
    assert "still in recovery" in votes.not_promotable(silent())
    assert votes.not_promotable(silent(replay_still_s=votes.REPLAY_IDLE_S)) == ""


def test_a_silent_standby_with_an_upstream_is_restarted_during_an_election():
    seen = silent(electing_s=votes.NO_SQL_S, unseen_s=votes.NO_SQL_S)
    assert votes.restart_detached(vacant(), seen, POLICY).actions == (StopPostgres(StopMode.KILL),)
    assert votes.restart_detached(state(), seen, POLICY) is None
    for change in ({"started_detached": True}, {"electing_s": 1.0}, {"unseen_s": 1.0}):
        assert votes.restart_detached(vacant(), replace(seen, **change), POLICY) is None
