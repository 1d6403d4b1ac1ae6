"""Slow work is ended only when it stands still, or when that brings writes back sooner and loses nothing."""

from dataclasses import replace

import pytest

from appliance.cluster.apply import apply
from appliance.cluster.records import OperationKind, Phase
from appliance.cluster.upgrade.values import Stage
from appliance.cluster.values import Position, Vote
from appliance.ha.agent.decide import decide
from appliance.ha.agent.stop import why_kill, with_peers
from appliance.ha.model.actions import Checkpoint, NoteFenced, StopMode, StopPostgres
from appliance.ha.model.activity import Activity, StopEstimate, Work
from appliance.ha.model.observation import PostmasterSeen
from appliance.node.instance.pending_actions import PendingActions
from tests.unit.cluster.building import LSN, state, synchronous, vacant
from tests.unit.ha.building import POLICY, heard, operation, primary, report, standby, turn, voter

from .test_decide import REMOVED, backups, standbys, upgrades

KILL, OLD, BOTH = StopPostgres(StopMode.KILL), PostmasterSeen(9e4, "old"), frozenset({"pg2", "pg3"})
SWITCHOVER = synchronous(operations=(operation(Phase.STOPPING),))
RESTART = turn(OperationKind.RESTART, "pg1", before=synchronous())
CALLERS = {
    "switchover": (SWITCHOVER, primary),
    "restart of the primary": (RESTART, primary),
    "restart of a standby": (turn(OperationKind.RESTART, "pg2"), standby),
    "restore": (backups.stopping(), primary),
    "upgrade of the primary": (upgrades.in_stage(Stage.STOP), primary),
    "upgrade of a standby": (upgrades.in_stage(Stage.CONVERT), standby),
    "demotion": (standbys.demoting(), primary),
    "removal": (REMOVED, standby),
    "cancelled operation": (synchronous(), primary),
}


def stopping(member, stalled_s=0.0, *, busy=False, **changes):
    activity = Activity(Work.SHUTDOWN, 7200.0, stalled_s, busy=busy)
    known = {"instance": None, "postmaster": OLD, "stopping_s": 7200.0, "answer_age_s": 7200.0, "successors": BOTH}
    return member(activity=activity, **known | changes)


@pytest.mark.parametrize(("present", "member"), CALLERS.values(), ids=CALLERS)
def test_every_caller_waits_for_a_shutdown_that_progresses_and_ends_one_that_hangs(present, member):
    assert decide(present, stopping(member), POLICY).actions == ()
    assert decide(present, stopping(member, 59.0, busy=True), POLICY).actions == ()
    assert decide(present, stopping(member, 61.0, busy=True), POLICY).actions == (KILL,)


@pytest.mark.parametrize(
    ("present", "member", "successors", "limit_s"),
    [(state(), standby, (), 5), (RESTART, primary, BOTH, 5), (state(), primary, BOTH, 60), (RESTART, primary, (), 60)],
)
def test_a_blocked_shutdown_is_ended_early_only_where_that_costs_nothing(present, member, successors, limit_s):
    assert not why_kill(present, stopping(member, limit_s, successors=successors), POLICY)
    assert f"for {limit_s} s" in why_kill(present, stopping(member, limit_s + 0.1, successors=successors), POLICY)


@pytest.mark.parametrize(("stalled_s", "busy", "killed"), [(5.1, False, True), (5.0, False, False), (5.1, True, False)])
def test_a_shutdown_does_not_wait_for_a_standby_that_cannot_connect(stalled_s, busy, killed):
    seen = stopping(primary, stalled_s, busy=busy, successors=())
    assert bool(why_kill(RESTART, replace(seen, activity=replace(seen.activity, lacks_standby=True)), POLICY)) == killed


def test_a_new_node_process_takes_over_the_shutdown_of_a_standby():
    assert decide(state(), stopping(standby, stopping_s=None), POLICY).actions == (StopPostgres(StopMode.FAST),)


def test_a_timeout_of_the_operator_ends_a_primary_that_progresses():
    policy = replace(POLICY, stop_timeout_set=True)
    assert "primary_stop_timeout" in why_kill(SWITCHOVER, stopping(primary), policy)
    assert not why_kill(state(), stopping(standby), policy)


def test_the_last_wal_is_sent_until_the_target_has_it():
    sending = stopping(primary, shut_down_s=90.0)
    reports = heard(report("pg2", lsn=LSN - 100), report("pg3"))
    assert not why_kill(SWITCHOVER, with_peers(sending, SWITCHOVER, reports, 0), POLICY)
    assert why_kill(SWITCHOVER, with_peers(sending, SWITCHOVER, heard(report("pg2")), 0), POLICY)
    assert why_kill(SWITCHOVER, stopping(primary, 5.1, shut_down_s=90.0), POLICY)


def test_a_restart_fails_over_when_a_process_is_stuck_in_the_kernel():
    stuck = stopping(primary, killed_s=3.1)
    assert decide(RESTART, stuck, POLICY).actions == (KILL, NoteFenced(4))
    assert NoteFenced(4) not in decide(RESTART, replace(stuck, successors=frozenset()), POLICY).actions


@pytest.mark.parametrize(
    ("present", "successors", "stalled_s", "timeout_set", "ends"),
    [
        (synchronous(), (), 0, True, False),
        (state(), BOTH, 0, False, False),
        (state(), BOTH, 0, True, True),
        (synchronous(), BOTH, 0, False, True),
        (state(), (), 61, False, True),
    ],
    ids=["the only copy", "a failover would lose commits", "the operator's timeout", "a lossless failover", "it hangs"],
)
def test_a_long_crash_recovery(present, successors, stalled_s, timeout_set, ends):
    activity = Activity(Work.RECOVERY, 7200.0, stalled_s)
    seen = primary(instance=None, answer_age_s=7200.0, activity=activity, successors=successors)
    actions = decide(present, seen, replace(POLICY, start_timeout_set=timeout_set)).actions
    assert actions == ((StopPostgres(StopMode.IMMEDIATE), NoteFenced(4)) if ends else ())


@pytest.mark.parametrize(
    ("lsn", "promotable", "killed"), [(LSN, True, True), (LSN - 1, True, False), (LSN, False, False)]
)
def test_a_recovering_standby_is_restarted_for_its_vote_only_if_another_member_can_win(lsn, promotable, killed):
    seen = replace(voter(electing_s=9.0, unseen_s=99.0, activity=Activity(Work.RECOVERY, 99.0)), instance=None)
    other = report("pg3", vote=Vote(5, "pg3", "inc-pg3", Position(2, lsn)), not_promotable="" if promotable else "no")
    assert (KILL in decide(vacant(), with_peers(seen, vacant(), heard(other), LSN), POLICY).actions) is killed


@pytest.mark.parametrize("durations", [[0.2], [180, 45, 11, 3, 0.7], [180, 170], [20, 180]])
def test_checkpoints_are_repeated_until_one_is_short_or_they_stop_shrinking(durations):
    pending, now_s = PendingActions(), 0.0

    def observed():
        return pending.with_stop(primary(postmaster=OLD, checkpointed_operation=pending.checkpointed_operation), now_s)

    for took_s in durations:
        (action,) = decide(RESTART, observed(), POLICY).actions
        assert action == Checkpoint("r1", repeat=True)
        pending.checkpoint_began(action, now_s)
        pending.checkpoint_ended(now_s := now_s + took_s)
    (stopping,) = decide(RESTART, observed(), POLICY).actions
    assert decide(apply(RESTART, stopping.command).state, observed(), POLICY).actions == (StopPostgres(StopMode.FAST),)
    assert observed().stop_estimate == StopEstimate(0.0, durations[-1])


def test_a_hung_recovery_is_restarted_once_and_not_while_it_waits_for_wal():
    hung = standby(instance=None, activity=Activity(Work.RECOVERY, 99.0, 61.0))
    (kill,) = decide(state(), hung, POLICY).actions
    assert KILL not in decide(state(), replace(hung, killed_in=kill.interrupts), POLICY).actions
    assert KILL not in decide(state(), replace(hung, activity=replace(hung.activity, awaits_wal=True)), POLICY).actions
