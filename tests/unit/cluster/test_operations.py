"""Operations as objects: who moves the primary is alone in that, phases go forward only, refusals have a code."""

from dataclasses import replace

import pytest

from appliance.cluster.apply import apply
from appliance.cluster.commands import (
    AdvanceOperation,
    BeginScheduled,
    BeginStep,
    CancelOperation,
    EndStep,
    StartOperation,
)
from appliance.cluster.operations import SCHEDULED_LIMIT
from appliance.cluster.records import AcceptedLoss, OperationKind, Phase, RestartWish
from appliance.cluster.state import OPERATIONS_LIMIT
from appliance.cluster.values import NodeRole, Position

from .building import AT, LSN, appoint, member, state, vacant, vote, with_members

SWITCHOVER = StartOperation("op1", OperationKind.SWITCHOVER, "anna", "patching", "pg2", 4, AT)
FAILOVER = replace(SWITCHOVER, kind=OperationKind.FAILOVER)
PHASES = (Phase.STOPPING, Phase.ELECTING, Phase.PROMOTING, Phase.DONE)


def started(command=SWITCHOVER, before=None):
    applied = apply(before or state(), command)
    assert applied.refused is None, applied.refused
    return applied.state


def code(before, command):
    return (apply(before, command).refused or "").partition(":")[0]


def test_a_switchover_remembers_who_asked_and_from_whom_it_moves():
    (operation,) = started().operations

    assert (operation.source, operation.target, operation.epoch, operation.phase) == ("pg1", "pg2", 4, Phase.REQUESTED)
    assert (operation.requester, operation.reason, operation.marks[0].at) == ("anna", "patching", AT)


def test_a_failover_without_a_primary_has_no_source():
    assert started(FAILOVER, vacant()).operations[0].source == ""


@pytest.mark.parametrize(
    ("before", "command", "expected"),
    [
        (started(), replace(SWITCHOVER, id="op2"), "operation.running"),
        (started(), SWITCHOVER, "operation.known"),
        (state(), replace(SWITCHOVER, epoch=3), "epoch.moved"),
        (state(), replace(SWITCHOVER, target="pg9"), "member.unknown"),
        (state(), replace(SWITCHOVER, target="pg1"), "candidate.is_primary"),
        (with_members(state(), member("pg2", NodeRole.WITNESS)), SWITCHOVER, "candidate.no_data"),
        (with_members(state(), member("pg2", rebuilding=True)), SWITCHOVER, "candidate.no_data"),
        (with_members(state(), member("pg2", incarnation="")), SWITCHOVER, "candidate.no_data"),
        (vacant(), SWITCHOVER, "cluster.no_primary"),
        (state(), replace(FAILOVER, target=""), "candidate.missing"),
    ],
)
def test_an_operation_is_refused(before, command, expected):
    assert code(before, command) == expected


def test_a_failover_may_go_back_to_the_node_whose_lease_is_gone():
    assert started(replace(FAILOVER, target="pg1"), vacant()).running_operation().target == "pg1"


def test_phases_go_forward_only_and_the_last_message_stays():
    present = started()
    for phase in PHASES:
        applied = apply(present, AdvanceOperation("op1", phase, AT, f"now {phase}"))
        assert applied.refused is None
        assert code(applied.state, AdvanceOperation("op1", phase, AT)) in {"operation.phase", "operation.ended"}
        present = applied.state
    (operation,) = present.operations
    assert [m.phase for m in operation.marks] == [Phase.REQUESTED, *PHASES]
    assert operation.message == "now done"
    assert present.running_operation() is None
    assert code(present, AdvanceOperation("op1", Phase.FAILED, AT)) == "operation.ended"
    assert code(present, AdvanceOperation("op9", Phase.FAILED, AT)) == "operation.unknown"
    assert code(present, SWITCHOVER) == "operation.known", "the same id asks about the old one, it starts no new one"


def test_an_operation_may_fail_in_any_phase():
    for phase in (Phase.REQUESTED, *PHASES[:-1]):
        at_phase = replace(started(), operations=(replace(started().operations[0], phase=phase),))
        assert apply(at_phase, AdvanceOperation("op1", Phase.FAILED, AT)).refused is None


def test_operations_are_bounded_and_the_running_one_is_kept():
    present = state()
    for n in range(OPERATIONS_LIMIT + 5):
        present = started(replace(SWITCHOVER, id=f"op{n}"), present)
        assert present.running_operation().id == f"op{n}"
        present = apply(present, AdvanceOperation(f"op{n}", Phase.FAILED, AT)).state
    assert len(present.operations) == OPERATIONS_LIMIT


def test_a_switchover_shows_as_such_in_the_history():
    moving = replace(vacant(), operations=started().operations)

    assert apply(moving, appoint("pg2", vote("pg2"))).state.history[-1].change == "switchover"
    assert apply(moving, appoint("pg1", vote("pg1"))).state.history[-1].change == "reappointed"


@pytest.mark.parametrize(
    "command",
    [
        replace(FAILOVER, allow_data_loss=True),
        replace(FAILOVER, accepted=AcceptedLoss(Position(2, LSN), Position(2, LSN))),
        replace(SWITCHOVER, allow_data_loss=True, accepted=AcceptedLoss(Position(2, LSN), Position(2, LSN))),
    ],
)
def test_a_loss_is_accepted_by_the_positions_that_were_shown_and_for_a_failover_only(command):
    assert code(state(), command) == "loss.unconfirmed"


# Members in turn

RESTART = replace(SWITCHOVER, id="r1", kind=OperationKind.RESTART, target="", members=("pg3", "pg2", "pg1"))
REINIT = replace(SWITCHOVER, id="i1", kind=OperationKind.REINIT, target="pg3", members=("pg3",))
SCHEDULED = replace(RESTART, id="s1", members=(), due_unix_s=1e9, wish=RestartWish(rolling=True))


def turn(present, member, *, ends=False):
    applied = apply(present, BeginStep("r1", member, f"old-{member}", AT))
    assert applied.refused is None, applied.refused
    return apply(applied.state, EndStep("r1", member, AT)).state if ends else applied.state


def test_a_restart_gives_each_member_its_turn_in_the_order_it_was_asked_for():
    present = started(RESTART)
    assert present.running_operation() is None, "it moves no primary"
    for name in ("pg3", "pg2", "pg1"):
        assert present.about_to_stop == {name}
        assert code(present, BeginStep("r1", "pg9", "x", AT)) == "operation.step"
        assert code(present, EndStep("r1", name, AT)) == "operation.step"
        present = turn(present, name)
        (operation, step) = present.turn(name, OperationKind.RESTART)
        assert (operation.phase, step.replaces, present.about_to_stop) == (Phase.RUNNING, f"old-{name}", {name})
        assert code(present, BeginStep("r1", name, "x", AT)) == "operation.step"
        present = apply(present, EndStep("r1", name, AT)).state
        assert present.turn(name, OperationKind.RESTART) is None
    assert present.about_to_stop == frozenset()
    assert not present.operations[0].phase.ended, "the raft leader says so, when all have had their turn"
    assert code(present, BeginStep("r1", "pg1", "x", AT)) == "operation.step"


def test_the_primary_hands_over_in_a_rolling_restart_and_only_while_it_is_the_primary():
    rolling = replace(RESTART, members=("pg2", "pg1"), rolling=True)
    present = turn(started(rolling), "pg2", ends=True)
    assert turn(present, "pg1").operations[0].step.by_switchover
    lost = replace(present, lease=vacant().lease)
    assert not turn(lost, "pg1").operations[0].step.by_switchover
    assert not turn(started(RESTART), "pg3").operations[0].step.by_switchover


@pytest.mark.parametrize(
    ("before", "command", "expected"),
    [
        (state(), replace(RESTART, members=()), "member.missing"),
        (state(), replace(RESTART, members=("pg9",)), "member.unknown"),
        (with_members(state(), member("pg2", NodeRole.WITNESS)), RESTART, "member.witness"),
        (state(), replace(REINIT, target="pg1", members=("pg1",)), "rebuild.last_primary"),
        (started(RESTART), REINIT, "operation.running"),
        (started(REINIT), RESTART, "operation.running"),
        (started(), RESTART, "operation.running"),
        (turn(started(RESTART), "pg3"), replace(SWITCHOVER, target="pg3"), "operation.running"),
        (started(), BeginStep("op1", "pg2", "x", AT), "operation.step"),
        (started(RESTART), BeginStep("r1", "pg3", "", AT), "operation.step"),
        (started(RESTART), BeginStep("r9", "pg3", "x", AT), "operation.unknown"),
    ],
)
def test_work_on_a_member_is_refused(before, command, expected):
    assert code(before, command) == expected


def test_a_failover_waits_for_no_work_on_members_and_a_switchover_only_for_whose_turn_it_is():
    assert started(FAILOVER, turn(started(RESTART), "pg3")).running_operation().id == "op1"
    assert started(SWITCHOVER, turn(started(RESTART), "pg3")).running_operation().id == "op1"


# At a time


def test_what_is_scheduled_has_not_begun_and_holds_up_nobody():
    present = started(SCHEDULED)
    (operation,) = present.operations
    assert (operation.phase, operation.due_unix_s, present.under_way) == (Phase.SCHEDULED, 1e9, ())
    assert started(RESTART, present).operations[-1].phase is Phase.REQUESTED
    assert code(present, BeginStep("s1", "pg2", "x", AT)) == "operation.step"
    assert code(present, AdvanceOperation("s1", Phase.RUNNING, AT)) == "operation.phase"
    begun = apply(present, BeginScheduled("s1", 4, AT, ("pg2", "pg1"), rolling=True)).state
    (operation,) = begun.operations
    assert ([step.member for step in operation.steps], operation.rolling) == (["pg2", "pg1"], True)
    assert [mark.phase for mark in operation.marks] == [Phase.SCHEDULED, Phase.REQUESTED]
    assert code(begun, BeginScheduled("s1", 4, AT, ("pg2",))) == "operation.phase"


def test_a_scheduled_operation_meets_what_has_changed_when_it_is_due():
    present = started(replace(SWITCHOVER, due_unix_s=1e9))
    assert present.running_operation() is None
    assert code(replace(present, lease=vacant().lease), BeginScheduled("op1", 4, AT)) == "cluster.no_primary"
    assert code(present, BeginScheduled("op1", 3, AT)) == "epoch.moved"
    begun = apply(present, BeginScheduled("op1", 4, AT)).state
    assert (begun.running_operation().source, begun.running_operation().target) == ("pg1", "pg2")


def test_schedules_are_bounded_and_name_members_that_there_are():
    present = state()
    for n in range(SCHEDULED_LIMIT):
        present = started(replace(SCHEDULED, id=f"s{n}"), present)
    assert code(present, replace(SCHEDULED, id="more")) == "operation.too_many"
    assert code(state(), replace(FAILOVER, due_unix_s=1e9)) == "operation.not_scheduled"
    assert code(state(), replace(SCHEDULED, wish=RestartWish(members=("pg9",)))) == "member.unknown"


def test_no_operation_that_is_open_is_ever_forgotten():
    present = started(SCHEDULED)
    for n in range(OPERATIONS_LIMIT + 5):
        present = started(replace(SWITCHOVER, id=f"op{n}"), present)
        present = apply(present, AdvanceOperation(f"op{n}", Phase.FAILED, AT)).state
    assert (len(present.operations), present.operations[0].id) == (OPERATIONS_LIMIT, "s1")


# Cancelled


@pytest.mark.parametrize(
    ("before", "name", "expected"),
    [
        (started(SCHEDULED), "s1", ""),
        (started(), "op1", ""),
        (started(RESTART), "r1", ""),
        (turn(started(RESTART), "pg3"), "r1", ""),
        (turn(started(replace(RESTART, members=("pg1",))), "pg1"), "r1", ""),
        (replace(turn(started(replace(RESTART, members=("pg1",))), "pg1"), format=3), "r1", "operation.too_late"),
        (apply(started(), AdvanceOperation("op1", Phase.STOPPING, AT)).state, "op1", "operation.too_late"),
        (apply(started(), AdvanceOperation("op1", Phase.DONE, AT)).state, "op1", "operation.ended"),
        (state(), "op1", "operation.unknown"),
    ],
)
def test_an_operation_is_cancelled_until_it_has_stopped_the_primary(before, name, expected):
    command = CancelOperation(name, "bert", AT, "not today")
    assert code(before, command) == expected
    if not expected:
        (operation,) = apply(before, command).state.operations
        assert (operation.phase, operation.message) == (Phase.CANCELLED, "cancelled by bert: not today")
