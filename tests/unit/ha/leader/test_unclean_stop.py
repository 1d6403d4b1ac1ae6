"""A switchover's result follows from facts, and is the same when they must be read from an old entry's text."""

from dataclasses import replace

import pytest

from appliance.cluster import old_texts
from appliance.cluster.causes import PrimaryStop, StopCause
from appliance.cluster.commands import Depose, ReleaseWithCause
from appliance.cluster.records import Phase, PhaseMark
from appliance.cluster.values import Position
from appliance.ha.agent.fencing import crashed, release_after_stop
from appliance.ha.leader.failover import appoint
from appliance.ha.leader.operations import take_turns
from appliance.ha.leader.unclean_stop import primary_stop, result_of_move
from appliance.node.instance.watches.upkeep import CrashWatch
from tests.unit.cluster.building import AT, LSN, state, synchronous, vote
from tests.unit.ha.building import ALL, POLICY, heard, operation, primary, report, situation, stopped
from tests.unit.ha.leader.test_history_reasons import applied, electing, seen, switching
from tests.unit.ha.leader.test_waiting import RESTARTING

END = Position(2, LSN)
MISLEADING = "; no data lost; no acknowledged commit lost; warning: asynchronous commits may be lost"


def release(present, killed="", end=None):
    down = replace(stopped(primary(), shut_down=end is not None), killed=killed)
    command = release_after_stop(present, down, present.appointment, "switchover op1").actions[-1].command
    return replace(command, position=end)


def elect(present, lsn=LSN + 120, names=("pg2", "pg3"), reports=()):
    now = seen(present, *(vote(name, lsn, election=present.epoch) for name in names))
    (command,) = appoint(replace(now, reports=now.reports | heard(*reports))).commands
    return applied(present, command)


def result(present):
    return result_of_move(present, present.operations[0], "moved")


@pytest.mark.parametrize("has_facts", [True, False], ids=["facts", "stored before format 5"])
@pytest.mark.parametrize("why", ["", MISLEADING], ids=["no reason", "misleading reason"])
@pytest.mark.parametrize(
    ("base", "killed", "end", "phase"),
    [
        (state, "", END, Phase.DONE),
        (state, "it hung", END, Phase.DONE),
        (state, "", None, Phase.FAILED),
        (state, "it hung", None, Phase.FAILED),
        (synchronous, "it hung", END, Phase.DONE),
        (synchronous, "", None, Phase.DONE),
        (synchronous, "it hung", None, Phase.FAILED),
    ],
)
def test_the_result_of_a_switchover(has_facts, why, base, killed, end, phase):
    present = switching(base(), why=why)
    present = elect(electing(present, release(present, killed, end)))
    if not has_facts:
        present = replace(present, history=tuple(replace(entry, facts=None) for entry in present.history))

    found, message = result(present)

    assert found is phase
    assert ("PostgreSQL on pg1 was killed because it hung" in message) == bool(killed)
    assert ("asynchronous commits may be lost" in message) == (end is None)


@pytest.mark.parametrize(("end", "phase"), [(END, Phase.DONE), (None, Phase.FAILED)])
def test_no_text_changes_the_result(end, phase):
    present = switching(synchronous())
    present = elect(electing(present, replace(release(present, MISLEADING, end), reason="reworded")))
    assert result(replace(present, history=(replace(present.history[-1], reason="reworded"),)))[0] is phase


@pytest.mark.parametrize(("end", "phase"), [(END, Phase.DONE), (None, Phase.FAILED)])
def test_the_report_proves_the_checkpoint_if_the_lease_was_not_released(end, phase):
    stopping = operation(Phase.STOPPING, "pg2", marks=(PhaseMark(Phase.STOPPING, AT),))
    present = electing(state(operations=(stopping,)), Depose(4, "expired"))
    assert result(elect(present, reports=[report("pg1", killed="it hung", killed_after=end)]))[0] is phase


@pytest.mark.parametrize(("lsn", "phase"), [(LSN + 120, Phase.DONE), (LSN - 8, Phase.FAILED)])
def test_a_second_winner_needs_the_last_wal_too(lsn, phase):
    present = switching(state(), target="")
    present = elect(electing(present, release(present, end=END)))
    present = elect(electing(present, Depose(5, "pg2 is lost")), lsn, names=["pg3"])
    assert result(present)[0] is phase


def test_a_crash_is_counted():
    present = synchronous()
    command = crashed(present, stopped(primary(), shut_down=False), POLICY).actions[-1].command
    present = elect(electing(present, replace(command, reason="reworded")))
    watch = CrashWatch()
    earlier = replace(present, history=(replace(present.history[-1], epoch=4),))
    assert [watch.count(each, 0.0, primary_runs=False, stopping=False) for each in (earlier, present)] == [0, 1]


def test_a_recorded_cause_overrides_the_text():
    text = "upgrade: pg1 stopped cleanly"
    assert old_texts.primary_stop(text).cause is StopCause.UPGRADE
    assert primary_stop(applied(state(), ReleaseWithCause(4, "pg1", text))) == PrimaryStop()


def test_a_restart_keeps_a_kill_in_its_step():
    back = ALL | heard(report("pg1", postmaster_start="new", killed="it hung"))
    present = applied(RESTARTING, replace(take_turns(situation(RESTARTING, back)).commands[0], detail="reworded"))
    assert take_turns(situation(present, back)).commands[0].detail.endswith("on pg1 was killed because it hung")


def test_a_slow_disk_is_named_if_the_primary_was_replaced_before_a_kill():
    present = switching(synchronous())
    present = elect(electing(present, release(present)))
    _, message = result_of_move(present, present.operations[0], "moved", "a write has waited")
    assert "the last WAL of pg1 is not confirmed (a write has waited)" in message
