"""R19 in `apply`: when a restore may replace the history, and that the old data cannot be elected afterwards."""

from dataclasses import replace
from random import Random

import pytest

from appliance.cluster.apply import apply
from appliance.cluster.backup.commands import EndTask, Restored, RestoreStaged
from appliance.cluster.backup.values import Attempt
from appliance.cluster.commands import (
    AdvanceOperation,
    Appoint,
    CancelOperation,
    ChangeSync,
    Depose,
    FinaliseSync,
    NotePosition,
    OpenElection,
    Promoted,
    Rebuild,
    Rebuilt,
    Release,
    RemoveMember,
    SetConfig,
    SetGuarded,
    SetPause,
    StartOperation,
)
from appliance.cluster.records import AcceptedLoss, Change, Config, OperationKind, Phase
from appliance.cluster.values import ASYNCHRONOUS, BLOCKED, LeaseStatus, NodeRole, Position, SyncSet, Vote
from tests.unit.cluster.backups import (
    FORK,
    RELEASE,
    STAGED,
    after,
    drill,
    enabled,
    refusal,
    restore,
    restored,
    staging,
    stopped,
    stopping,
)
from tests.unit.cluster.building import (
    AT,
    LSN,
    NAMES,
    PLAN,
    REST,
    appoint,
    contested,
    member,
    state,
    sync,
    synchronous,
    vacant,
    vote,
    with_members,
    working,
)

STAGE, REPLACE = RestoreStaged("r1", STAGED, AT), Restored("r1", AT)
CANCEL = CancelOperation("r1", "anna", AT)
FAIL = EndTask("r1", Attempt(False, 0.0, 0.0, "no space"))
DEPOSE = Depose(4, "silent")
FAILSAFE = synchronous(sync(1, "pg2", "pg3", failsafe=True), config=Config(1, {"failsafe_mode": True}))


def operation(kind, epoch=4, target="pg3", **changes):
    members = () if kind.moves_primary else (target,)
    return StartOperation("op1", kind, "anna", "", target, epoch, AT, members=members, **changes)


@pytest.mark.parametrize(
    ("present", "command", "code"),
    [
        (enabled(), restore(plan=None), "restore.plan"),
        (enabled(), restore(plan=replace(PLAN, stanza="another")), "restore.plan"),
        (enabled(), restore(member=""), "restore.plan"),
        (enabled(), restore(member="pg9"), "member.unknown"),
        (enabled(with_members(state(), member("pg2", NodeRole.WITNESS))), restore(), "member.unknown"),
        (enabled(), restore(timeline=2), "timeline.used"),
        (enabled(state(pause=REST)), restore(), "cluster.paused"),
        (enabled(working()), restore("r2"), "operation.running"),
        (staging(), restore("r2"), "operation.running"),
        (restored(), restore("r2", timeline=4), "operation.running"),
        (after(staging(), CANCEL), restore(), "operation.known"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_a_restore_does_not_start(present, command, code):
    assert refusal(present, command) == code


@pytest.mark.parametrize(
    ("present", "command", "code"),
    [
        (enabled(), STAGE, "operation.ended"),
        (staging(), replace(STAGE, id="r2"), "operation.ended"),
        (after(enabled(), drill("r1")), STAGE, "operation.ended"),
        (after(staging(), CANCEL), STAGE, "operation.ended"),
        (stopping(), STAGE, "operation.phase"),
        (staging(), RestoreStaged("r1", replace(STAGED, incarnation="")), "timeline.wrong"),
        (staging(), RestoreStaged("r1", replace(STAGED, end=Position(4, LSN))), "timeline.wrong"),
        (staging(), RestoreStaged("r1", replace(STAGED, fork=Position(3, LSN))), "timeline.wrong"),
        (staging(), RestoreStaged("r1", replace(STAGED, fork=Position(0, LSN))), "timeline.wrong"),
        (after(staging(), operation(OperationKind.FAILOVER)), STAGE, "operation.running"),
        (after(staging(vacant()), appoint("pg3", vote("pg3"))), STAGE, "timeline.used"),
        (after(staging(), RemoveMember("pg2")), STAGE, "member.unknown"),
        (enabled(), REPLACE, "operation.ended"),
        (stopped(), replace(REPLACE, id="r2"), "operation.ended"),
        (after(stopped(), CANCEL), REPLACE, "operation.ended"),
        (staging(vacant()), REPLACE, "operation.phase"),
        (after(staging(vacant()), AdvanceOperation("r1", Phase.STOPPING, AT)), REPLACE, "operation.phase"),
        (restored(), REPLACE, "operation.phase"),
        (after(stopped(), RemoveMember("pg2")), REPLACE, "member.unknown"),
        (stopping(), REPLACE, "lease.held"),
        (stopping(contested()), REPLACE, "lease.held"),
        (after(stopping(FAILSAFE), DEPOSE), REPLACE, "failsafe.votes_missing"),
        (stopping(vacant(appointment=replace(state().appointment, unguarded=True))), REPLACE, "lease.unguarded"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_a_restore_does_not_advance(present, command, code):
    assert refusal(present, command) == code


def test_a_primary_that_was_paused_meanwhile_must_release_its_lease():
    paused = after(stopping(), SetPause(REST), SetGuarded(4, False, 1))
    assert (refusal(paused, DEPOSE), refusal(paused, REPLACE)) == ("lease.unguarded", "lease.held")
    assert after(paused, RELEASE, REPLACE).appointment.node == "pg2"


@pytest.mark.parametrize(
    ("present", "first"),
    [
        (stopped(), ASYNCHRONOUS),
        (stopping(vacant()), ASYNCHRONOUS),
        (after(stopping(contested()), DEPOSE), SyncSet()),
        (stopped(FAILSAFE), SyncSet(failsafe=True)),
        (stopped(synchronous(config=Config(1, {"synchronous_mode_strict": True}))), BLOCKED),
    ],
    ids=["released", "no primary", "contested", "failsafe", "strict"],
)
def test_one_command_replaces_everything_that_an_election_reads(present, first):
    new = after(present, REPLACE)
    held = new.appointment
    assert {m.name: m.incarnation for m in new.members.values()} == {"pg1": "", "pg2": "inc-restored", "pg3": ""}
    assert (held.node, held.epoch, held.timeline, held.start) == ("pg2", present.epoch + 1, 3, STAGED.end)
    assert (held.holders, held.before, held.ended) == ({"pg2"}, (), None)
    assert (new.lease, new.election, new.last_known, new.reached) == (LeaseStatus.RELEASED, None, STAGED.end, {})
    assert [(each.version, each.wanted) for each in new.sync] == [(present.sync_now.version + 1, first)]
    assert (new.timelines[-1].parent, new.timelines[-1].switch_lsn) == (FORK.timeline, FORK.lsn)
    assert (new.backups.catalog, new.backups.restored_timeline) == (None, 3)


def test_the_history_records_the_loss_and_its_requester():
    entry = restored().history[-1]
    assert (entry.change, entry.previous, entry.primary) == (Change.RESTORE, "pg1", "pg2")
    assert (entry.lost.bytes, entry.lost.requester, entry.lost.operation) == (LSN + 40 - FORK.lsn, "anna", "r1")


@pytest.mark.parametrize("kind", [OperationKind.SWITCHOVER, OperationKind.RESTART, OperationKind.REINIT])
def test_other_operations_wait_for_a_restore(kind):
    assert refusal(staging(), operation(kind)) == "operation.running"


def test_no_primary_is_elected_while_the_cluster_stops():
    assert refusal(stopped(), OpenElection(5, 4, "released")) == "operation.running"
    assert refusal(stopping(vacant()), appoint("pg3", vote("pg3"))) == "operation.running"
    assert refusal(stopped(), operation(OperationKind.FAILOVER)) == "operation.running"


@pytest.mark.parametrize("present", [staging(), stopping()], ids=["staging", "stopping"])
def test_after_a_cancellation_the_old_data_are_elected(present):
    elected = after(present, RELEASE, CANCEL, OpenElection(5, 4, "released"), appoint("pg1", vote("pg1", LSN + 40)))
    assert (elected.primary, elected.members) == ("pg1", state().members)


def test_neither_a_cancellation_nor_a_late_failure_undoes_a_restore():
    assert after(staging(), FAIL).operations[-1].phase is Phase.FAILED
    assert refusal(staging(), replace(FAIL, attempt=replace(FAIL.attempt, ok=True))) == "operation.phase"
    assert refusal(stopping(), FAIL) == refusal(restored(), FAIL) == "operation.phase"
    assert refusal(restored(), CANCEL) == "operation.too_late"


@pytest.mark.parametrize("late", [RELEASE, DEPOSE, NotePosition(4, Position(2, LSN)), OpenElection(6, 4, "")], ids=str)
def test_commands_of_the_old_epoch_are_refused(late):
    assert refusal(restored(), late) == "epoch.moved"


def test_the_old_data_need_a_new_id_and_an_accepted_loss():
    electing = after(restored(), OpenElection(6, 5, "restore"))
    old = appoint("pg3", vote("pg3", election=6), election=6, timeline=4)
    assert refusal(electing, old) == "candidate.incarnation"
    renewed = after(electing, Rebuild("pg3"), Rebuilt("pg3", "inc-pg3"))
    assert refusal(renewed, old) == "candidate.astray"
    accepted = AcceptedLoss(Position(2, LSN), STAGED.end)
    forced = after(renewed, operation(OperationKind.FAILOVER, 5, allow_data_loss=True, accepted=accepted), old)
    assert (forced.primary, forced.history[-1].lost.refusal) == ("pg3", "candidate.astray")


def test_a_second_restore_voids_the_directory_of_the_first():
    ready = replace(STAGED, incarnation="inc-second", end=Position(4, LSN))
    second = after(
        restored(),
        AdvanceOperation("r1", Phase.FAILED, AT),
        restore("r2", "pg3", timeline=4),
        RestoreStaged("r2", ready, AT),
        Restored("r2", AT),
    )
    assert {m.name: m.incarnation for m in second.members.values()} == {"pg1": "", "pg2": "", "pg3": "inc-second"}


def _next_command(present, positions, rng):
    """Return any command that a node could propose. Members vote honestly, with their entry in `positions`."""
    held, name = present.appointment, rng.choice(NAMES)
    counted = [n for n in NAMES if present.members[n].incarnation and rng.random() < 0.7]
    votes = tuple(Vote(present.epoch, n, present.members[n].incarnation, positions[n]) for n in counted)
    winner = rng.choice(counted or NAMES)
    others = frozenset(n for n in NAMES if n != (winner if present.election else held.node) and rng.random() < 0.7)
    wanted = rng.choice((ASYNCHRONOUS, SyncSet(min(1, len(others)), others)))
    elect = Appoint(present.epoch, winner, votes, present.highest_timeline + 1, wanted, "", AT)
    mode = {"synchronous_mode": rng.choice(("off", "quorum"))}
    return rng.choice(
        (
            *[elect] * 6,
            OpenElection(present.epoch + 1, held.epoch, ""),
            Depose(held.epoch, ""),
            Release(held.epoch, held.node, "", positions[held.node]),
            Promoted(held.epoch, held.node, held.timeline, held.start.timeline, held.start.lsn),
            ChangeSync(held.epoch, present.sync_now.version + 1, wanted),
            FinaliseSync(held.epoch, present.sync_now.version),
            SetConfig(present.config.version, {**present.config.document, **mode}),
            Rebuild(name),
            Rebuilt(name, f"inc-{rng.random()}"),
        )
    )


@pytest.mark.parametrize("base", [state(), synchronous()], ids=["asynchronous", "synchronous"])
def test_no_walk_elects_wal_that_the_restore_gave_up(base):
    """pg1 and pg3 are never copied again, but get new IDs. pg3 may be at or before the fork, which is no old data."""
    start, elections, old_votes = restored(base), 0, 0
    for seed in range(100):
        rng, present = Random(seed), start
        near = Position(2, FORK.lsn + rng.choice((-8, 0, 8)))
        positions = {"pg1": Position(2, LSN), "pg2": STAGED.end, "pg3": near}
        given_up = {name for name in ("pg1", "pg3") if positions[name] > FORK}
        for _ in range(100):
            command = _next_command(present, positions, rng)
            applied = apply(present, command)
            if isinstance(command, Appoint) and command.node in given_up and present.election is not None:
                old_votes += any(each.node == command.node for each in command.votes)
                assert applied.refused is not None, f"seed {seed}"
            if applied.refused is None and isinstance(command, Promoted):
                positions[command.node] = Position(command.timeline, command.switch_lsn + 8)
            elections += applied.refused is None and isinstance(command, Appoint)
            present = applied.state
    assert (elections > 50, old_votes > 50) == (True, True), (elections, old_votes)
