"""The Raft leader waits for work that progresses, limits the write stop, and names a kill."""

from dataclasses import replace

import pytest

from appliance.cluster.apply import apply
from appliance.cluster.commands import Release
from appliance.cluster.records import OperationKind, Phase, RestartWish
from appliance.cluster.upgrade.values import Stage
from appliance.cluster.values import Position
from appliance.ha.leader import restore
from appliance.ha.leader.operations import take_turns
from appliance.ha.leader.plan import plan
from appliance.ha.leader.switchover import advance_operation
from appliance.ha.leader.upgrade import advance_upgrade
from appliance.ha.model.activity import Activity, StopEstimate, Work
from appliance.ha.model.upgrade import UpgradeRecord, UpgradeSeen, UpgradeStep
from appliance.ha.model.waiting import ProgressClock
from appliance.ha.model.write_stop import refuse_restart
from tests.unit.cluster import backups, upgrades
from tests.unit.cluster.building import LSN, state, vote
from tests.unit.ha.building import ALL, heard, operation, report, situation, turn

LONG_S = 1000
REQUESTED = state(operations=(operation(),))
RESTARTING = turn(OperationKind.RESTART, "pg1")
STOPPING = upgrades.in_stage(Stage.STOP)


def first_step(rule, present, reports_at):
    """Run a rule every five virtual seconds. Return the time of its first command, and that command."""
    clock = ProgressClock()
    for now_s in range(0, 2 * LONG_S, 5):
        reports = ALL | heard(*reports_at(now_s))
        clock = clock.after(present, reports, now_s)
        waits_s = {each.id: now_s for each in present.operations}
        now = situation(present, reports, phase_s=now_s, waits_s=waits_s, idle_s=clock.idle_s(now_s))
        if (found := rule(now)) and found.commands:
            return now_s, found.commands[0]
    pytest.fail("the wait does not end")


def working_until_it_hangs(work, node="pg1"):
    return lambda now_s: [report(node, activity=Activity(work, now_s, max(0, now_s - LONG_S)))]


@pytest.mark.parametrize(
    ("rule", "present", "work"),
    [
        (advance_operation, REQUESTED, Work.CHECKPOINT),
        (take_turns, RESTARTING, Work.SHUTDOWN),
        (take_turns, RESTARTING, Work.RECOVERY),
        (advance_upgrade, STOPPING, Work.SHUTDOWN),
        (lambda now: restore.advance(now, now.state.restore_in(Phase.STOPPING)), backups.stopping(), Work.SHUTDOWN),
    ],
)
def test_a_limit_counts_from_the_last_progress(rule, present, work):
    without_activity_s, _ = first_step(rule, present, lambda _: [])
    ended_s, _ = first_step(rule, present, working_until_it_hangs(work))

    assert without_activity_s < LONG_S < ended_s <= LONG_S + max(65, without_activity_s)


def test_a_limit_of_the_operator_is_a_deadline():
    restart = replace(RESTARTING, operations=(replace(RESTARTING.operations[0], wish=RestartWish(timeout_s=30)),))
    limited = replace(STOPPING.upgrade.plan, max_stop_s=30, awaits_statistics=True)
    upgrade = replace(STOPPING, upgrade=replace(STOPPING.upgrade, plan=limited))

    assert first_step(take_turns, restart, working_until_it_hangs(Work.SHUTDOWN))[0] == 35
    assert first_step(advance_upgrade, upgrade, working_until_it_hangs(Work.SHUTDOWN))[0] == 35


def test_neither_another_member_nor_a_crash_loop_prolongs_a_restart():
    def looping(now_s):
        return [report("pg1", activity=Activity(Work.RECOVERY, now_s % 20))]

    assert first_step(take_turns, RESTARTING, working_until_it_hangs(Work.RECOVERY, "pg2"))[0] == 65
    assert first_step(take_turns, RESTARTING, looping)[0] < 200


@pytest.mark.parametrize(("gain", "expected"), [(1, (195, Phase.STOPPING)), (0, (15, Phase.FAILED))])
def test_a_switchover_waits_only_for_replay_that_gains(gain, expected):
    def reports_at(now_s):
        lsn = LSN + ((200 + now_s) << 20)
        replayed_lsn = lsn - ((200 - gain * now_s) << 20)
        return [
            report("pg1", lsn=lsn, checkpointed_operation="op1", activity=Activity(Work.CHECKPOINT, now_s)),
            report("pg2", lsn=lsn, replayed_lsn=replayed_lsn, activity=Activity(Work.REPLAY, now_s)),
        ]

    now_s, command = first_step(advance_operation, REQUESTED, reports_at)

    assert (now_s, command.phase) == expected


def test_an_upgrade_stops_after_the_checkpoints_of_every_member():
    present = upgrades.in_stage(Stage.PREPARE)
    own = {"upgrade": UpgradeSeen(UpgradeRecord(1, done=frozenset({UpgradeStep.PREPARE}))), "config_version": 1}
    done = {"checkpointed_operation": present.upgrade.operation}

    def reports_at(now_s):
        last = done if now_s >= LONG_S else {"activity": Activity(Work.CHECKPOINT, now_s)}
        return [report("pg1", **own, **done), report("pg2", **own, **done), report("pg3", **own, **last)]

    now_s, command = first_step(advance_upgrade, present, reports_at)

    assert (now_s, command.detail) == (LONG_S, "stopping PostgreSQL on all members")


@pytest.mark.parametrize(
    ("estimate", "fits"), [(StopEstimate(99, 4), True), (StopEstimate(0, 5), False), (None, False)]
)
def test_max_stop_is_checked_after_the_checkpoints(estimate, fits):
    limited = operation(request={"max_stop_s": 5, "whose": {}})
    primary = report("pg1", checkpointed_operation="op1", stop_estimate=estimate)

    _, command = first_step(advance_operation, state(operations=(limited,)), lambda _: [primary])

    assert command.detail.startswith("checkpoint complete" if fits else "operation.stop")
    assert (refuse_restart(limited, estimate) is None) == fits


@pytest.mark.parametrize(
    ("end", "phase"), [(Position(2, LSN), Phase.DONE), (Position(2, LSN + 99), Phase.FAILED), (None, Phase.FAILED)]
)
def test_a_kill_is_named_and_fails_a_switchover_without_the_last_wal(end, phase):
    release = Release(4, "pg1", "pg1 stopped; PostgreSQL was killed because it hung", end)
    present = apply(state(operations=(operation(Phase.STOPPING),)), release).state
    votes = heard(*(report(name, vote=vote(name, LSN + 1), streaming=False) for name in ("pg2", "pg3")))
    for _ in range(3):
        present = apply(present, plan(situation(present, votes, election_s=2.0)).commands[0]).state
    present = replace(present, appointment=replace(present.appointment, opened=True))

    (result,) = advance_operation(situation(present)).commands

    assert result.phase is phase
    for text in (result.detail, present.history[-1].reason):
        assert "PostgreSQL on pg1 was killed because it hung" in text
        assert ("asynchronous commits may be lost" in text) == (phase is Phase.FAILED)


def test_a_restart_names_a_kill():
    present, back = RESTARTING, ALL | heard(report("pg1", postmaster_start="new", killed="it hung"))
    for _ in range(2):
        present = apply(present, take_turns(situation(present, back)).commands[0]).state

    assert present.operations[0].message == "restarted: pg1; warning: PostgreSQL on pg1 was killed because it hung"
