"""R13: a reinit that an election or a lost host interrupts ends, and is not reported as a success."""

from dataclasses import replace

import pytest

from appliance.cluster.apply import apply
from appliance.cluster.commands import EndStep
from appliance.cluster.records import OperationKind, Phase
from appliance.ha.agent.decide import decide
from appliance.ha.leader.operations import take_turns
from appliance.ha.model.actions import NoteNeedsClone, RenewIncarnation
from tests.unit.cluster.building import member, state, sync, synchronous, vacant
from tests.unit.ha.building import ALL, POLICY, heard, primary, report, situation, standby, stopped, turn


@pytest.mark.parametrize("replaces", ["", "inc-pg1"], ids=["before its step", "in its step"])
def test_it_fails_if_the_member_is_elected_with_its_old_data(replaces):
    elected = turn(OperationKind.REINIT, "pg1", replaces)
    (command,) = take_turns(situation(elected)).commands
    assert (command.phase, "pg1 was elected primary" in command.detail) == (Phase.FAILED, True)
    assert decide(elected, primary(), POLICY).actions == ()


@pytest.mark.parametrize(("listed", "begins"), [(("pg2", "pg3"), False), (("pg2",), True)])
def test_a_synchronous_standby_keeps_its_vote_while_the_primary_is_silent(listed, begins):
    present = turn(OperationKind.REINIT, replaces="", before=synchronous(sync(1, *listed)))
    now = situation(present, ALL | heard(report("pg1"), age_s=1.5), replace(POLICY, synchronous_mode="quorum"))
    assert (take_turns(now) is not None) is begins


def test_it_succeeds_if_the_member_is_elected_with_the_new_copy():
    (command,) = take_turns(situation(turn(OperationKind.REINIT, "pg1", "old"))).commands
    assert isinstance(command, EndStep)


def test_a_primary_removes_the_mark_that_an_earlier_release_has_left():
    marked = primary(notes=replace(primary().notes, needs_clone=True))
    assert decide(state(), marked, POLICY).actions == (NoteNeedsClone(needed=False),)


def test_it_fails_before_the_old_directory_returns_for_an_election():
    members = {**state().members, "pg3": member("pg3", incarnation="", rebuilding=True)}
    present = turn(OperationKind.REINIT, before=vacant(members=members))
    seen = stopped(standby("pg3", electing_s=11.0), incarnation="")
    (proposal,) = decide(present, seen, POLICY).actions
    present = apply(present, proposal.command).state
    assert present.operations[0].phase is Phase.FAILED
    assert decide(present, seen, POLICY).actions == (RenewIncarnation(),)


@pytest.mark.parametrize(
    ("silent_s", "leading_s", "fails"),
    [(59, 900, False), (61, 900, True), (900, 5, False), (None, 5, False), (None, 61, True)],
)
def test_it_fails_if_the_member_stays_silent(silent_s, leading_s, fails):
    reports = {"pg1": ALL["pg1"], **(heard(report("pg3"), age_s=silent_s) if silent_s else {})}
    present = turn(OperationKind.REINIT, replaces="inc-pg3")
    policy = replace(POLICY, primary_start_timeout_s=1.0)
    plan = take_turns(situation(present, reports, policy, leading_s=leading_s, waits_s={"r1": leading_s}))
    assert [command.phase for command in (plan.commands if plan else ())] == [Phase.FAILED] * fails
