"""R34: when the Raft leader lets the winner replay the archive, and when it ends that."""

from dataclasses import replace

import pytest

from appliance.cluster.apply import apply
from appliance.cluster.archive_replay.commands import BeginReplay, EndReplay, NoteArchiveEnd
from appliance.cluster.archive_replay.values import ArchiveEnd
from appliance.cluster.commands import Appoint, StartOperation
from appliance.cluster.records import AcceptedLoss, Config, OperationKind
from appliance.cluster.values import Position, Recovery
from appliance.ha.admission.idempotency import with_request
from appliance.ha.leader.archive_replay import SILENCE_S, STANDSTILL_S, advance_replay
from appliance.ha.leader.failover import appoint
from appliance.ha.model.requests import Failover
from tests.unit.cluster.building import AT, LSN, synchronous, vote
from tests.unit.ha.building import heard, report
from tests.unit.ha.leader.test_history_reasons import EXPIRY, applied, electing, seen

END = Position(2, LSN + 5000)


def with_archive(**changes):
    present = synchronous()
    document = {**present.config.document, "postgresql": {"recovery_conf": {"restore_command": "cp /a/%f %p"}}}
    return electing(replace(present, config=Config(9, document), **changes), EXPIRY)


def next_command(present):
    votes = (replace(vote(name), election=present.election.number) for name in ("pg2", "pg3"))
    (command,) = appoint(seen(present, *votes)).commands
    return command


def replaying(found=None):
    present = with_archive(recovery=Recovery(7, {}))
    present = applied(present, next_command(present))
    return applied(present, NoteArchiveEnd(present.election.number, found)) if found else present


def ending(present, *, lsn=LSN, age_s=0.2, election_s=1.0):
    now = seen(present)
    reports = heard(report(present.archive_replay.member, primary=False, streaming=False, lsn=lsn), age_s=age_s)
    return advance_replay(replace(now, reports=reports, leader=replace(now.leader, election_s=election_s))).commands


def test_a_failover_that_loses_nothing_does_not_wait_for_the_archive():
    assert isinstance(next_command(with_archive()), Appoint)


def test_the_first_primary_after_a_quorum_recovery_replays_once():
    assert isinstance(next_command(with_archive(recovery=Recovery(7, {}))), BeginReplay)
    present = replaying(ArchiveEnd(END, timeline=2))
    assert ending(present) == ()
    (end,) = ending(present, lsn=END.lsn)
    assert "has replayed 5000 bytes" in next_command(applied(present, end)).reason


def test_no_member_is_appointed_during_the_replay():
    present = replaying()
    command = replace(next_command(with_archive()), election=present.election.number)
    assert apply(present, command).refused.startswith("election.replaying:")


@pytest.mark.parametrize("found", [None, ArchiveEnd(END, timeline=2)], ids=["search", "replay"])
def test_work_that_stands_still_does_not_prevent_the_promotion(found):
    present = replaying(found)
    (end,) = ending(present, election_s=STANDSTILL_S + 1)
    assert isinstance(next_command(applied(present, end)), Appoint)


def test_a_member_that_was_silent_replays_again():
    present = replaying(ArchiveEnd(END, timeline=2))
    (end,) = ending(present, age_s=SILENCE_S + 1)
    assert isinstance(end, EndReplay)
    assert isinstance(next_command(applied(present, end)), BeginReplay)


def test_only_a_timeline_that_the_log_cannot_know_is_followed_and_its_number_is_used_up():
    present = replaying()
    earlier = ArchiveEnd(Position(1, LSN), timeline=1)
    assert apply(present, NoteArchiveEnd(present.election.number, earlier)).refused.startswith("timeline.wrong:")
    later = ArchiveEnd(Position(5, END.lsn), timeline=5, ancestors=(Position(1, 100), Position(2, LSN + 10)))
    assert replaying(later).highest_timeline == 5
    without_recovery = replace(present, recovery=Recovery(0, {}))
    assert apply(without_recovery, NoteArchiveEnd(present.election.number, later)).refused.startswith("timeline.wrong:")


def test_the_operator_can_replace_a_running_replay_by_a_failover_without_it():
    def failover(present, name, **options):
        accepted = AcceptedLoss(Position(2, LSN), Position(2, LSN))
        start = StartOperation(name, OperationKind.FAILOVER, "me", "", "pg2", present.appointment.epoch, AT)
        start = replace(start, allow_data_loss=True, accepted=accepted)
        return apply(present, with_request(start, name, Failover("pg2", allow_data_loss=True, **options)))

    present = failover(replace(with_archive(recovery=Recovery(7, {})), format=6), "first").state
    present = applied(present, next_command(present))
    assert failover(replace(present, format=5), "second").refused
    present = failover(present, "second", skip_archive=True).state
    (end,) = ending(present)
    command = next_command(applied(present, end))
    assert isinstance(command, Appoint)
    assert "skipped the replay" in command.reason
