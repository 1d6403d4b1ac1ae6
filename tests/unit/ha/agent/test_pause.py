"""R17: in a pause nodes do what people ask for, and what keeps a second primary from running; nothing else."""

from dataclasses import replace

import pytest

from appliance.cluster.commands import SetGuarded, SetPause, StartOperation
from appliance.cluster.records import OperationKind, Order, Phase
from appliance.cluster.values import Rest
from appliance.ha.agent import fencing
from appliance.ha.agent.decide import decide
from appliance.ha.leader.plan import plan
from appliance.ha.model.actions import Arm, Disarm, EndStray, Propose, StartPrimary, StopMode, StopPostgres
from appliance.ha.model.observation import LeaseSeen, Notes
from tests.unit.cluster.building import AT, new_state, state, synchronous, with_members
from tests.unit.ha.agent.test_decide import CASES
from tests.unit.ha.building import POLICY, WAITING, operation, primary, situation, standby, stopped, streaming, turn

REST = Rest("anna", "SAN move", AT)
PAUSED = state(pause=REST)
FREE = state(pause=REST, appointment=replace(state().appointment, unguarded=True))
"""The log says that pg1 may run without a deadline."""
RESUMED = replace(FREE, pause=None)


def actions(present, seen, policy=POLICY):
    return list(decide(present, seen, policy).actions)


def test_the_log_says_so_before_the_deadline_goes_and_after_there_is_one_again():
    assert actions(PAUSED, primary()) == [Propose(SetGuarded(4, guarded=False))]
    assert actions(FREE, primary()) == [Disarm(4)]
    assert actions(FREE, primary(guarded=False)) == []
    assert actions(RESUMED, primary(guarded=False)) == [Arm(4)]
    assert actions(RESUMED, primary()) == [Propose(SetGuarded(4, guarded=True))]
    assert actions(RESUMED, primary(guarded=None)) == [], "a guard that does not answer has proved nothing"


def test_without_a_deadline_the_end_of_the_lease_is_no_end():
    late = LeaseSeen(4, -60.0)
    assert actions(FREE, primary(lease=late, contact_s=None, guarded=False)) == []
    assert actions(RESUMED, primary(lease=late, contact_s=None, guarded=False)) == [], "it has not heard of anybody"
    assert actions(PAUSED, primary(lease=late))[0] == StopPostgres(StopMode.IMMEDIATE), "the log does not say it yet"


def test_a_node_process_that_has_not_read_its_log_yet_knows_it_by_its_notes():
    """It begins with the state of its last snapshot, and would end the primary that was to outlive it."""
    begun = primary(lease=None, contact_s=None, guarded=False, notes=Notes(4, 4, unguarded_epoch=4))
    assert actions(state(), begun) == []
    earlier = replace(begun, notes=Notes(4, 4, unguarded_epoch=3))
    assert actions(state(), earlier)[0] == StopPostgres(StopMode.IMMEDIATE)
    assert actions(state(), replace(begun, guarded=True))[0] == StopPostgres(StopMode.IMMEDIATE)


@pytest.mark.parametrize(
    ("present", "seen"),
    [
        (PAUSED, stopped(standby())),
        (PAUSED, stopped(primary())),
        (synchronous(pause=REST), stopped(primary())),
        (FREE, stopped(primary(), stray_pid=4711)),
        (PAUSED, stopped(standby(), stray_pid=4711)),
        (PAUSED, standby(stopping_s=9.0)),
    ],
    ids=[
        "standby ended",
        "primary ended",
        "synchronous primary ended",
        "primary started by hand",
        "standby started by hand",
        "being stopped",
    ],
)
def test_what_people_do_to_postgresql_is_left_alone(present, seen):
    decision = decide(present, seen, POLICY)
    assert decision.actions == ()
    assert decision.because.startswith("postponed while the cluster is paused: ")


@pytest.mark.parametrize(
    ("present", "seen"),
    [
        (FREE, stopped(standby(), stray_pid=4711, standby_signal=False)),
        (PAUSED, stopped(primary(), stray_pid=4711)),
        (FREE, stopped(primary(), stray_pid=4711, reverted=True)),
    ],
    ids=["promoted standby", "primary that could be deposed", "reverted primary"],
)
def test_r17_a_server_that_was_started_by_hand_is_stopped_if_it_could_be_a_second_primary(present, seen):
    assert actions(present, seen) == [EndStray(4711)]


@pytest.mark.parametrize(
    "rule", ["stop_strange", "fence_newer_epoch", "fence_without_lease", "give_back_after_fence", "retire"]
)
def test_a_pause_does_not_suspend_fencing(rule):
    present, seen, _ = CASES[rule]
    unpaused = decide(present, seen, POLICY)
    assert unpaused.actions
    assert decide(replace(present, pause=REST), seen, POLICY) == unpaused


def test_a_renamed_fence_stays_active_in_a_pause(monkeypatch):
    monkeypatch.setattr(fencing.fence_without_lease, "__name__", "renamed")
    decision = decide(PAUSED, primary(lease=LeaseSeen(4, -60.0)), POLICY)
    assert (decision.rule, decision.actions[0]) == ("renamed", StopPostgres(StopMode.IMMEDIATE))


def test_what_people_ask_for_is_done():
    down = stopped(primary(), shut_down=True)
    assert actions(replace(turn(OperationKind.RESTART, "pg1"), pause=REST), down) == [StartPrimary(4)]
    moving = state(pause=REST, operations=(operation(Phase.STOPPING),))
    assert actions(moving, primary()) == [StopPostgres(StopMode.FAST)]


def test_a_pause_ends_when_its_time_is_over():
    now = situation(state(pause=replace(REST, until_unix_s=1e9)))
    assert plan(replace(now, wall_s=1e9 - 1)).commands == ()
    assert plan(replace(now, wall_s=1e9)).commands == (SetPause(None, Order(at=now.wall_time)),)


def test_r17_nobody_is_suspected_or_deposed_who_has_no_deadline():
    silent = {"confirmed_s": 1e6}
    assert plan(situation(RESUMED, {}, **silent)).commands == ()
    held = replace(synchronous().appointment, unguarded=True)
    assert plan(situation(synchronous(appointment=held), streaming("pg2", "pg3"), WAITING, **silent)).commands == ()


def test_a_primary_whose_host_is_worked_on_tries_three_times_to_hand_over():
    resting = with_members(state(), replace(state().members["pg1"], maintenance=REST))
    (command,) = plan(situation(resting)).commands
    assert isinstance(command, StartOperation)
    assert (command.kind, command.requester, command.reason) == (
        OperationKind.SWITCHOVER,
        "anna",
        "maintenance of pg1: SAN move",
    )
    cancelled = replace(operation(Phase.CANCELLED), id=command.id)
    assert plan(situation(replace(resting, operations=(cancelled,)))).commands == ()
    for _ in range(3):
        (command,) = plan(situation(resting)).commands
        resting = replace(resting, operations=(*resting.operations, replace(operation(Phase.FAILED), id=command.id)))
    assert plan(situation(resting)).commands == ()


def test_r17_a_restarted_node_reads_its_log_before_it_stops_a_primary_that_was_started_by_hand():
    by_hand = stopped(primary(notes=Notes(4, 4, unguarded_epoch=4)), stray_pid=4711)
    assert actions(new_state(), by_hand) == []
    assert actions(new_state(), replace(by_hand, notes=Notes(4, 4))) == [EndStray(4711)]
