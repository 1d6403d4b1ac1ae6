"""R20: what `apply` allows in each phase of an adoption."""

from dataclasses import replace

import pytest

from appliance.cluster import elections
from appliance.cluster.adoption.commands import (
    AdvanceAdoption,
    AdvanceMember,
    AppointAdopted,
    BeginAdoption,
    FinishAdoption,
    StartRestarts,
    UndoAdoption,
)
from appliance.cluster.adoption.values import AdoptionPhase, Stage
from appliance.cluster.apply import apply
from appliance.cluster.codec import decode_state, encode_state
from appliance.cluster.commands import BeginBootstrap, FinaliseSync, OpenElection, RemoveMember, SetPause
from appliance.cluster.values import ASYNCHRONOUS, Position, SyncSet
from tests.unit.cluster.adoptions import (
    BOTH,
    END,
    adopted,
    after,
    appointed,
    begun,
    prepared,
    released,
    stopping,
    watching,
)
from tests.unit.cluster.building import LSN, state, vote

BEGIN = BeginAdoption("shop", begun().adoption, {})
APPOINT = AppointAdopted("pg1", "inc-pg1", END, BOTH)
UNDONE = after(stopping(), UndoAdoption("pg1"))


@pytest.mark.parametrize(
    ("present", "command", "code"),
    [
        (replace(watching(), format=1), BEGIN, "adopt.format"),
        (state(format=2), BEGIN, "bootstrap.done"),
        (begun(), BEGIN, "adopt.running"),
        (watching(("pg1", "pg2")), BEGIN, "member.unknown"),
        (watching(), replace(BEGIN, document={"ttl": "soon"}), "config.invalid"),
        (watching(), StartRestarts(frozenset()), "adopt.not_begun"),
        (begun(), BeginBootstrap("shop", "pg2", {}), "adopt.running"),
        (begun(), RemoveMember("pg2"), "adopt.running"),
        (begun(), AdvanceMember("pg2", Stage.RELEASED), "adopt.order"),
        (after(begun(), AdvanceMember("pg1", Stage.RELEASED)), StartRestarts(frozenset()), "adopt.not_released"),
        (released(), AdvanceMember("pg2", Stage.PREPARED, "id"), "adopt.stage"),
        (after(released(), StartRestarts(frozenset())), AdvanceMember("pg2", Stage.RESTARTING), "adopt.stage"),
        (after(released(), StartRestarts(frozenset())), AdvanceAdoption(AdoptionPhase.PRIMARY), "adopt.phase"),
        (prepared(), AdvanceMember("pg1", Stage.RESTARTING), "adopt.stage"),
        (prepared(), AdvanceMember("pg2", Stage.PREPARED, "another"), "adopt.stage"),
        (prepared(), APPOINT, "adopt.phase"),
        (stopping(), StartRestarts(frozenset({"pg2"})), "adopt.phase"),
        (stopping(), replace(APPOINT, incarnation="another"), "adopt.primary"),
        (stopping(), replace(APPOINT, position=Position(3, LSN)), "adopt.primary"),
        (stopping(), replace(APPOINT, wanted=ASYNCHRONOUS), "sync.on"),
        (stopping(), UndoAdoption("pg2"), "adopt.order"),
        (UNDONE, APPOINT, "adopt.undone"),
        (appointed(), APPOINT, "adopt.phase"),
        (appointed(), FinishAdoption(), "adopt.phase"),
        (after(appointed(), AdvanceAdoption(AdoptionPhase.ADOPTED)), FinishAdoption(), "adopt.standby"),
        (after(adopted(), OpenElection(2, 1, "silent")), UndoAdoption("pg1"), "adopt.busy"),
        (after(adopted(), UndoAdoption("pg1")), SetPause(None), "adopt.undone"),
        (after(adopted(), UndoAdoption("pg1")), OpenElection(2, 1, "silent"), "cluster.paused"),
        (after(adopted(), FinishAdoption()), UndoAdoption("pg1"), "adopt.not_begun"),
    ],
)
def test_a_step_out_of_order_is_refused(present, command, code):
    assert (apply(present, command).refused or "").startswith(f"{code}:")


def may_win(present, *positions):
    electing = after(present, OpenElection(2, 1, "silent"))
    votes = tuple(vote(name, lsn, election=2) for name, lsn in zip(("pg2", "pg3"), positions, strict=True))
    return elections.may_appoint(electing, "pg2", votes) is None


def test_only_a_standby_with_the_shutdown_checkpoint_can_follow_the_adopted_primary():
    assert not may_win(appointed(), LSN - 8, LSN - 16)
    assert may_win(appointed(), LSN, LSN - 16)
    assert after(appointed(), FinaliseSync(1, 1)).settled


def test_later_timelines_begin_above_every_history_file():
    assert appointed(begun(highest_timeline=9)).highest_timeline == 9
    assert appointed().highest_timeline == 2


def test_a_standby_that_is_left_out_has_no_vote_and_blocks_the_finish():
    present = after(prepared(), StartRestarts(frozenset({"pg3"})))
    assert (present.members["pg3"].incarnation, present.adoption.standbys) == ("", ("pg2",))
    done = adopted(begun(left_out=frozenset({"pg3"})), SyncSet(1, frozenset({"pg2"})))
    assert "appliance reinit pg3" in apply(done, FinishAdoption()).refused
    assert after(done, RemoveMember("pg3"), FinishAdoption()).adoption is None


def test_the_progress_survives_a_snapshot():
    present = prepared(begun(old_slots={"pg2": "pg2"}, accepted=frozenset({"adopt.pg_hba"})))
    assert decode_state(encode_state(present)) == present


def test_every_step_is_an_event():
    kinds = [event.kind for event in after(adopted(), FinishAdoption()).events]
    assert kinds.count("cluster.initialised") == 1
    assert kinds.count("adoption.changed") == 14
