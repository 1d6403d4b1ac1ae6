"""R12: after a base backup with damaged pages, another source is tried, and then the old directory."""

from dataclasses import replace

import pytest

from appliance.cluster.causes import Failure
from appliance.cluster.records import OperationKind, Phase
from appliance.ha.agent.damaged_copy import after_failure, marked
from appliance.ha.agent.startup import rebuild
from appliance.ha.election.cascade import donor
from appliance.ha.leader.rolling import REINIT
from appliance.ha.model.actions import Clone, RenewIncarnation
from tests.unit.cluster.building import member, state
from tests.unit.ha.building import ALL, POLICY, heard, report, situation, standby, stopped, turn

SOUND = standby("pg3")
REBUILDING = state(members={**state().members, "pg3": member("pg3", incarnation="", rebuilding=True)})
REQUESTED = turn(OperationKind.REINIT, before=REBUILDING)


def failed(*sources, seen=SOUND, error="the source has damaged pages: block 2", cause=Failure.DAMAGED_PAGES):
    notes = marked(seen.notes, turn(OperationKind.REINIT), seen, needed=True)
    for source in sources:
        notes = after_failure(notes, source, error, cause=cause)
    return notes


def actions(present, notes):
    chosen = donor(present, ALL, POLICY, "pg3", notes.damaged_sources)
    return rebuild(present, replace(stopped(SOUND, incarnation=""), notes=notes, donor=chosen), POLICY).actions


def plan(notes, present=REQUESTED):
    reports = {**ALL, **heard(report("pg3", incarnation="", running=False, notes=notes))}
    return REINIT.advance(situation(present, reports), present.operations[0])


def test_the_request_fails_after_the_last_source_and_only_then_the_old_data_start():
    assert (actions(REQUESTED, failed("pg1")), plan(failed("pg1"))) == ((Clone("pg2"),), None)
    assert actions(REQUESTED, failed("pg1", "pg2")) == ()
    (command,) = plan(failed("pg1", "pg2")).commands
    assert (command.phase, "block 2" in command.detail) == (Phase.FAILED, True)
    assert actions(REBUILDING, failed("pg1", "pg2")) == (RenewIncarnation(),)


def test_a_named_source_is_the_only_one():
    named = replace(REQUESTED, operations=(replace(REQUESTED.operations[0], source="pg2"),))
    assert actions(named, failed("pg2")) == ()
    assert plan(failed("pg2"), named).commands[0].phase is Phase.FAILED


def test_another_failure_is_retried_with_the_same_source():
    assert actions(REQUESTED, failed("pg1", error="connection lost", cause=None)) == (Clone("pg1"),)


@pytest.mark.parametrize(
    ("present", "seen"),
    [(REBUILDING, stopped(SOUND, reverted=True)), (replace(REBUILDING, reclone=frozenset({"pg3"})), SOUND)],
)
def test_an_unusable_directory_never_returns(present, seen):
    assert actions(present, failed("pg1", "pg2", seen=seen)) == (Clone("pg1"),)
    assert actions(present, failed("pg1", "pg2", "pg1", seen=seen)) == (Clone("pg2"),)


def test_lack_of_space_fails_the_request_after_one_more_way_unless_the_directory_is_unusable():
    error = "the base backup needs 30 MiB and /data has 9 MiB free"
    assert plan(failed("pg1", error=error, cause=Failure.NO_SPACE)) is None
    notes = failed("pg1", "pg1", error=error, cause=Failure.NO_SPACE)
    (command,) = plan(notes).commands
    assert (command.phase, error in command.detail, "damage" in command.detail) == (Phase.FAILED, True, False)
    assert (actions(REQUESTED, notes), actions(REBUILDING, notes)) == ((), (RenewIncarnation(),))
    notes = failed("pg1", "pg1", error=error, cause=Failure.NO_SPACE, seen=stopped(SOUND, reverted=True))
    assert (actions(REQUESTED, notes), plan(notes)) == ((Clone("pg1"),), None)


@pytest.mark.parametrize("cause", [Failure.DAMAGED_PAGES, Failure.NO_SPACE])
def test_the_cause_decides_and_not_the_text(cause):
    notes = failed()
    for _ in range(2):
        notes = after_failure(notes, "pg1", "reworded", cause=cause)
    assert (notes.damaged_sources, notes.copy_failure) == (("pg1",), cause)
    assert bool(notes.lacks_space) is (cause is Failure.NO_SPACE)
