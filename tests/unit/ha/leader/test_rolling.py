"""Restarts, reloads and rebuilds on request: one member after the other, each back before the next one goes."""

from dataclasses import replace

import pytest

from appliance.cluster.apply import apply
from appliance.cluster.commands import (
    AdvanceOperation,
    BeginScheduled,
    BeginStep,
    CancelOperation,
    ChangeSync,
    EndStep,
    EndStepWithKill,
    StartOperation,
)
from appliance.cluster.records import OperationKind, Phase, RestartWish
from appliance.cluster.values import Rest, SyncSet
from appliance.features.reload.rules import RELOAD_LIMIT_S
from appliance.ha.admission.restart import order, restart_checks, schedule_checks
from appliance.ha.agent.decide import decide
from appliance.ha.leader.operations import take_turns
from appliance.ha.leader.plan import plan
from appliance.ha.leader.rolling import HAND_OVER_WAIT_S, MISSED_S
from appliance.ha.model.actions import Checkpoint, StopMode, StopPostgres
from appliance.ha.model.observation import Pending, PostmasterSeen
from tests.unit.cluster.building import AT, state, synchronous
from tests.unit.ha.building import (
    ALL,
    POLICY,
    WAITING,
    heard,
    primary,
    report,
    senders,
    situation,
    standby,
    stopped,
    turn,
)

RESTART = StartOperation("r1", OperationKind.RESTART, "anna", "", "", 4, AT, members=("pg3", "pg2", "pg1"))
OLD = heard(*(report(name, postmaster_start="old") for name in ("pg1", "pg2", "pg3")))
NEW = heard(*(report(name, postmaster_start="new") for name in ("pg1", "pg2", "pg3")))


def asked(command=RESTART, before=None):
    applied = apply(before or state(), command)
    assert applied.refused is None, applied.refused
    return applied.state


def proposed(now):
    """The one command, after `apply` has taken it."""
    (command,) = plan(now).commands
    applied = apply(now.state, command)
    assert applied.refused is None, applied.refused
    return command, applied.state


def test_a_restart_goes_from_member_to_member_and_ends():
    present = asked()
    for name in RESTART.members:
        command, present = proposed(situation(present, OLD))
        assert command == BeginStep("r1", name, "old", AT)
        assert plan(situation(present, OLD)).commands == (), "it has not begun anew"
        command, present = proposed(situation(present, NEW))
        assert (type(command), command.member) == (EndStepWithKill, name)
    command, present = proposed(situation(present, NEW))
    assert (command.phase, command.detail) == (Phase.DONE, "restarted: pg3, pg2, pg1")


def test_no_member_is_restarted_during_a_switchover_that_was_requested_before_its_step():
    present = asked(StartOperation("s1", OperationKind.SWITCHOVER, "anna", "", "pg3", 4, AT), asked())
    assert take_turns(situation(present, OLD)) is None
    ended = asked(AdvanceOperation("s1", Phase.FAILED, AT), present)
    assert take_turns(situation(ended, OLD)).commands == (BeginStep("r1", "pg3", "old", AT),)


@pytest.mark.parametrize(
    "there",
    [
        report("pg3", postmaster_start="new", streaming=False),
        report("pg3", postmaster_start="new", running=False),
        report("pg3", postmaster_start="new", in_recovery=None),
        report("pg3", postmaster_start=""),
    ],
)
def test_whoever_does_not_stream_yet_is_not_back(there):
    assert plan(situation(turn(OperationKind.RESTART), heard(report("pg1"), there))).commands == ()


def test_a_primary_is_back_when_it_lets_applications_in():
    present = turn(OperationKind.RESTART, "pg1")
    gated = heard(report("pg1", postmaster_start="new", gate="waits for pg2"))
    assert plan(situation(present, gated)).commands == ()
    assert plan(situation(present, NEW)).commands[0] == EndStepWithKill("r1", "pg1", AT, "pg1 is back after 0.0 s")


def test_one_that_does_not_come_back_ends_the_operation_before_the_next_one_goes():
    late = situation(turn(OperationKind.RESTART), heard(report("pg3", running=False, doing="starts")))
    limit_s = POLICY.primary_start_timeout_s
    assert plan(replace(late, leader=replace(late.leader, waits_s={"r1": limit_s}))).commands == ()
    command, present = proposed(replace(late, leader=replace(late.leader, waits_s={"r1": limit_s + 1})))
    assert (command.phase, command.detail) == (Phase.FAILED, "pg3 has not come back after 61 s: starts")
    assert present.about_to_stop == frozenset()


def test_a_reload_that_is_not_taken_ends_soon_and_says_what_is_wrong():
    there = heard(report("pg3", conf_load_time="old", trouble="line 3 of pg_hba.conf"))
    now = situation(turn(OperationKind.RELOAD), there, waits_s={"r1": RELOAD_LIMIT_S + 0.1})
    command, _ = proposed(now)
    assert command.detail == "pg3 has not reloaded its configuration after 5 s: line 3 of pg_hba.conf"


def test_a_reload_waits_for_a_member_that_has_died_in_it_as_for_a_start():
    dead = turn(OperationKind.RELOAD), heard(report("pg3", running=False))
    assert take_turns(situation(*dead, waits_s={"r1": RELOAD_LIMIT_S + 1})) is None
    assert proposed(situation(*dead, waits_s={"r1": POLICY.primary_start_timeout_s + 1}))[0].phase is Phase.FAILED


def test_a_reload_waits_for_a_node_process_that_has_just_restarted():
    back = turn(OperationKind.RELOAD), heard(report("pg3", conf_load_time="old"))
    assert take_turns(situation(*back, waits_s={"r1": RELOAD_LIMIT_S + 1})) is None
    assert proposed(situation(*back, waits_s={"r1": POLICY.primary_start_timeout_s + 1}))[0].phase is Phase.FAILED


def test_a_copy_takes_as_long_as_it_takes():
    now = situation(turn(OperationKind.REINIT, replaces="inc-pg3"), waits_s={"r1": 1e6})
    assert plan(now).commands == ()
    there = heard(report("pg1"), report("pg3", incarnation="inc-new"))
    assert isinstance(plan(situation(now.state, there)).commands[0], EndStep)


@pytest.mark.parametrize(
    ("reports", "words"),
    [
        (heard(report("pg3", postmaster_start="old"), age_s=9.0), "pg3 is not reporting"),
        (heard(report("pg3", running=False, status="stopped", doing="broken")), "pg3: PostgreSQL is stopped, broken"),
    ],
)
def test_nobodys_turn_comes_who_is_not_there(reports, words):
    assert take_turns(situation(asked(), reports)) is None, "it may be heard in a moment"
    command, _ = proposed(situation(asked(), reports, waits_s={"r1": 11.0}))
    assert command.phase is Phase.FAILED
    assert command.detail.startswith(words)


# No commit notices


def streaming(start):
    """Of all members, where commits can wait for either standby."""
    there = senders("pg2", "pg3")
    return heard(*(report(name, postmaster_start=start, senders=there) for name in ("pg1", "pg2", "pg3")))


def test_commits_wait_for_others_before_a_synchronous_standby_stops():
    present = asked(before=synchronous())
    command, present = proposed(situation(present, streaming("old"), policy=WAITING))
    assert command == ChangeSync(4, 2, SyncSet(1, frozenset({"pg2"})))
    assert plan(situation(present, streaming("old"), policy=WAITING)).commands == (), "it is not in force yet"
    present = replace(present, sync=present.sync[-1:])
    command, present = proposed(situation(present, streaming("old"), policy=WAITING))
    assert command.member == "pg3"
    assert plan(situation(present, streaming("old"), policy=WAITING)).commands == ()


def test_the_only_synchronous_standby_stops_all_the_same():
    alone = heard(report("pg1", senders=senders("pg3")), report("pg3", postmaster_start="old"))
    present = asked(replace(RESTART, members=("pg3",)), synchronous(synchronous().sync[0]))
    command, present = proposed(situation(present, alone, policy=WAITING))
    assert command == ChangeSync(4, 2, SyncSet(1, frozenset({"pg3"}))), "pg2 is not there"
    present = replace(present, sync=present.sync[-1:])
    command, _ = proposed(situation(present, alone, policy=WAITING))
    assert command == BeginStep("r1", "pg3", "old", AT)


# The primary


def test_a_primary_makes_a_checkpoint_before_it_is_stopped_in_its_turn():
    present, old = turn(OperationKind.RESTART, "pg1"), PostmasterSeen(9.0, "old")
    assert decide(present, primary(postmaster=old), POLICY).actions == (Checkpoint("r1", repeat=True),)
    assert decide(present, primary(postmaster=old, checkpointing=True), POLICY).actions == ()
    ready = primary(postmaster=old, checkpointed_operation="r1")
    (stopping,) = decide(present, ready, POLICY).actions
    assert decide(apply(present, stopping.command).state, ready, POLICY).actions == (StopPostgres(StopMode.FAST),)
    assert decide(present, primary(postmaster=PostmasterSeen(9.0, "new")), POLICY).actions == ()


def test_a_primary_that_was_stopped_in_its_turn_comes_back_in_its_place():
    """Also where commits wait for standbys: a crash would open an election at once (R11), this has a known end."""
    present = turn(OperationKind.RESTART, "pg1", before=synchronous())
    down = stopped(primary(), shut_down=True)
    assert decide(present, down, WAITING).rule == "restart_in_place"
    assert decide(synchronous(), down, WAITING).rule != "restart_in_place"


def test_the_primary_of_a_rolling_restart_hands_over_and_is_restarted_by_that():
    present = turn(OperationKind.RESTART, "pg1", by_switchover=True)
    assert decide(present, primary(postmaster=PostmasterSeen(9.0, "old")), POLICY).rule == "at_rest"
    command, present = proposed(situation(present, OLD))
    assert (command.id, command.kind, command.target) == ("r1-0", OperationKind.SWITCHOVER, "")
    assert present.running_operation().source == "pg1"
    failed = apply(present, AdvanceOperation("r1-0", Phase.FAILED, AT, "nobody was elected")).state
    command, _ = proposed(situation(failed, OLD))
    assert (command.id, command.phase) == ("r1", Phase.FAILED)
    assert command.detail == "the switchover from pg1 failed: nobody was elected"


def test_a_rolling_restart_waits_a_while_for_somebody_who_can_take_over():
    present = asked(replace(RESTART, members=("pg1",), rolling=True))
    behind = heard(
        report("pg1", postmaster_start="old"), report("pg2", streaming=False), report("pg3", streaming=False)
    )
    assert plan(situation(present, behind)).commands == ()
    command, _ = proposed(situation(present, behind, waits_s={"r1": HAND_OVER_WAIT_S + 1}))
    assert command.phase is Phase.FAILED
    assert "cannot switch over from pg1: candidate.streaming" in command.detail


# Whose turn, and in which order


def test_standbys_come_first_and_after_the_primary_where_it_gets_less():
    """https://www.postgresql.org/docs/current/hot-standby.html#HOT-STANDBY-ADMIN"""

    def waiting(**pending):
        there = {name: Pending(*values) for name, values in pending.items()}
        return ALL | heard(report("pg1", pending=there))

    everybody = ("pg3", "pg1", "pg2")
    assert order(state(), waiting(), everybody) == ("pg2", "pg3", "pg1")
    assert order(state(), waiting(max_connections=("100", "200")), everybody) == ("pg2", "pg3", "pg1")
    assert order(state(), waiting(max_connections=("200", "100")), everybody) == ("pg1", "pg2", "pg3")
    both = waiting(max_connections=("200", "100"), max_wal_senders=("10", "20"))
    assert order(state(), both, everybody) == ("pg2", "pg3", "pg1", "pg2", "pg3")
    assert order(state(), waiting(shared_buffers=("2GB", "1GB")), everybody) == ("pg2", "pg3", "pg1")


@pytest.mark.parametrize(
    ("rolling", "new", "said"),
    [(True, "300", "will switch over first"), (True, "100", "writes stop"), (False, "300", "writes stop")],
)
def test_the_checks_say_beforehand_whether_writes_will_stop(rolling, new, said):
    reports = ALL | heard(report("pg1", pending={"max_connections": Pending("200", new)}))
    (check,) = (
        c for c in restart_checks(state(), reports, RestartWish(rolling=rolling)) if c.code == "restart.primary"
    )
    assert (check.candidate, check.ok, said in check.detail) == ("pg1", True, True)


@pytest.mark.parametrize(
    ("wish", "found", "refused"),
    [
        (RestartWish(), ["pg2", "pg3", "pg1"], ""),
        (RestartWish(role="primary"), ["pg1"], ""),
        (RestartWish(role="standby"), ["pg2", "pg3"], ""),
        (RestartWish(("pg3",), role="primary"), [], "restart.nobody"),
        (RestartWish(pending=True), ["pg2"], ""),
        (RestartWish(below_version=150004), ["pg3"], ""),
        (RestartWish(("pg9",)), [], "member.unknown"),
    ],
)
def test_a_wish_chooses_by_name_role_version_and_what_waits(wish, found, refused):
    there = heard(
        report("pg1", server_version=150004),
        report("pg2", server_version=150004, pending={"shared_buffers": Pending("1GB", "2GB")}),
        report("pg3", server_version=150003),
    )
    checks = restart_checks(state(), there, wish)
    assert [check.candidate for check in checks if check.code == "member.unreachable"] == found
    assert next((check.code for check in checks if not check.ok), "") == refused


def test_a_member_that_is_not_there_keeps_a_restart_from_beginning():
    checks = restart_checks(state(), heard(report("pg1"), report("pg2")), RestartWish())
    assert [check.candidate for check in checks if not check.ok] == ["pg3"]


# At a time


LATER = replace(RESTART, members=(), due_unix_s=1e9, wish=RestartWish(role="standby", rolling=True))


def test_a_scheduled_restart_is_for_whom_it_fits_when_it_is_due():
    now = situation(asked(LATER), OLD)
    assert plan(replace(now, wall_s=1e9 - 0.1)).commands == ()
    command, present = proposed(replace(now, wall_s=1e9))
    assert command == BeginScheduled("r1", 4, AT, ("pg2", "pg3"), rolling=True)
    assert [step.member for step in present.operations[0].steps] == ["pg2", "pg3"]


@pytest.mark.parametrize(
    "wish", [RestartWish(pending=True), RestartWish(("pg3",), role="primary"), RestartWish(("pg9",))]
)
def test_a_scheduled_restart_that_selects_no_member_ends_when_it_is_due(wish):
    present = asked(replace(LATER, wish=RestartWish()))
    present = replace(present, operations=(replace(present.operations[0], wish=wish),))
    command, after = proposed(replace(situation(present, OLD), wall_s=1e9))
    assert (command.phase, "it was due, but cannot start" in command.detail) == (Phase.FAILED, True)
    assert all(operation.phase.ended for operation in after.operations)


def test_a_scheduled_restart_waits_for_a_member_that_may_still_match():
    present = asked(replace(LATER, wish=RestartWish(pending=True)))
    assert plan(replace(situation(present, heard(report("pg1"), report("pg2"))), wall_s=1e9)).commands == ()


def test_a_scheduled_restart_waits_for_a_postgresql_that_is_down():
    present = asked(replace(LATER, wish=RestartWish(("pg2",), pending=True)))
    down = {**OLD, **heard(replace(OLD["pg2"].report, running=False, in_recovery=None))}
    assert plan(replace(situation(present, down), wall_s=1e9)).commands == ()
    back = {**OLD, **heard(replace(OLD["pg2"].report, pending={"shared_buffers": Pending("1GB", "2GB")}))}
    assert proposed(replace(situation(present, back), wall_s=1e9 + 5))[0].members == ("pg2",)


def test_what_cannot_begin_in_time_is_not_caught_up_on():
    now = situation(asked(LATER), {})
    assert plan(replace(now, wall_s=1e9 + MISSED_S)).commands == ()
    command, _ = proposed(replace(now, wall_s=1e9 + MISSED_S + 1))
    assert command.phase is Phase.FAILED
    assert command.detail.startswith(
        "it was due 61 s ago and could not start: member.unreachable: pg2: has not reported"
    )


def test_nothing_is_begun_for_a_standby_that_was_stopped_by_hand():
    """Its node starts it again by itself; the operation is for what runs."""
    present = turn(OperationKind.RESTART)
    assert decide(present, standby("pg3", postmaster=PostmasterSeen(0.5, "new")), POLICY).rule == "at_rest"


def test_a_rolling_restart_that_cannot_switch_over_is_refused_at_once():
    def refused(present, reports, wish):
        return [check.code for check in restart_checks(present, reports, wish) if not check.ok]

    whole, rolling = state(), RestartWish(members=frozenset({"pg1"}), rolling=True)
    alone, both = replace(whole, members={"pg1": whole.members["pg1"]}), heard(report("pg1"), report("pg2"))
    tagged = replace(whole, members={n: replace(m, tags={"nofailover": n != "pg1"}) for n, m in whole.members.items()})
    assert refused(whole, both, rolling) == refused(alone, both, RestartWish()) == []
    assert refused(alone, both, rolling) == refused(tagged, both, rolling) == ["restart.no_candidate"]
    assert refused(whole, heard(report("pg1")), rolling) == ["restart.no_switchover"]
    assert refused(replace(whole, pause=Rest("anna", "", AT)), both, rolling) == ["restart.no_switchover"]
    assert [all(check.ok for check in schedule_checks(each, rolling)) for each in (whole, alone)] == [True, False]


PENDING = RestartWish(pending=True)
VERSION = state().config.version
LOWER = {"max_connections": Pending("100", "50")}


def with_pg3(**changes):
    return {**NEW, **heard(report("pg3", postmaster_start="new", **changes))}


@pytest.mark.parametrize("reports", [with_pg3(config_version=VERSION - 1), with_pg3(in_recovery=None), {}])
def test_a_member_with_an_old_or_missing_report_is_not_left_out_of_a_pending_restart(reports):
    reports = {**reports, **heard(report("pg1", pending=LOWER), report("pg2", config_version=VERSION))}
    failed = [(check.code, check.candidate) for check in restart_checks(state(), reports, PENDING) if not check.ok]
    assert failed == [("restart.unknown", "pg3")]
    assert all(check.ok for check in restart_checks(state(), reports, replace(PENDING, members=("pg1",))))


def after_waiting(present, reports):
    now = situation(present, reports)
    return replace(now, leader=replace(now.leader, epoch_s=99.0, waits_s={"r1": HAND_OVER_WAIT_S + 1}))


@pytest.mark.parametrize(("on_primary", "phase"), [({}, Phase.FAILED), (LOWER, Phase.DONE)])
def test_a_pending_restart_fails_if_the_old_value_stays_without_need(on_primary, phase):
    present = asked(replace(RESTART, members=("pg3",), wish=replace(PENDING, members=("pg3",))))
    for reports in (OLD, NEW):
        _, present = proposed(situation(present, reports))
    command, _ = proposed(after_waiting(present, with_pg3(pending=LOWER) | heard(report("pg1", pending=on_primary))))
    assert (command.phase, "pg3 keeps the old max_connections" in command.detail) == (phase, True)


def test_a_standby_replays_the_primarys_lower_limit_before_it_restarts():
    lsn = NEW["pg1"].report.lsn
    behind, level = (with_pg3(pending=LOWER, replayed_lsn=each) for each in (lsn - 1, lsn))
    assert plan(situation(asked(), behind)).commands == ()
    for now in (situation(asked(), level), after_waiting(asked(), behind)):
        assert proposed(now)[0] == BeginStep("r1", "pg3", "new", AT)


@pytest.mark.parametrize(("reason", "detail"), [("rolling restart r1", "has not come back"), ("", "has the ID r1-0")])
def test_a_rolling_restart_does_not_wait_for_ever_after_a_switchover(reason, detail):
    present = asked(replace(RESTART, members=("pg1",), rolling=True, wish=RestartWish(timeout_s=5.0)))
    for _ in range(2):
        _, present = proposed(situation(present, OLD))
    restart, move = present.operations
    present = replace(present, operations=(restart, replace(move, phase=Phase.DONE, reason=reason)))
    command, _ = proposed(after_waiting(present, OLD))
    assert (command.phase, detail in command.detail) == (Phase.FAILED, True)


def test_a_primary_stops_only_once_its_restart_can_no_longer_be_cancelled():
    present, cancel = turn(OperationKind.RESTART, "pg1", before=state()), CancelOperation("r1", "anna", AT)
    ready = primary(postmaster=PostmasterSeen(9e4, "old"), checkpointed_operation="r1")
    (proposal,) = decide(present, ready, POLICY).actions
    stopping, cancelled = asked(proposal.command, present), asked(cancel, present)

    assert decide(stopping, ready, POLICY).actions == (StopPostgres(StopMode.FAST),)
    assert apply(stopping, cancel).refused.startswith("operation.too_late")
    assert decide(cancelled, ready, POLICY).actions == ()
    assert apply(cancelled, proposal.command).refused.startswith("operation.ended")
    assert apply(replace(present, format=3), cancel).refused.startswith("operation.too_late")


def test_a_member_that_was_elected_after_the_request_is_not_restarted():
    present = asked(BeginStep("r1", "pg1", "old", AT), asked(replace(RESTART, epoch=3, members=("pg1",))))

    (proposal,) = decide(present, primary(postmaster=PostmasterSeen(9e4, "old")), POLICY).actions

    assert asked(proposal.command, present).operations[-1].phase is Phase.FAILED
    assert decide(present, primary(postmaster=PostmasterSeen(9, "new")), POLICY).actions == ()


@pytest.mark.parametrize(("stored", "detail"), [(None, "has not come back"), ({}, "has the ID r1-0")])
def test_a_rolling_restart_knows_its_switchover_without_the_reason(stored, detail):
    present = asked(replace(RESTART, members=("pg1",), rolling=True, wish=RestartWish(timeout_s=5.0)))
    for _ in range(2):
        _, present = proposed(situation(present, OLD))
    restart, move = present.operations
    move = replace(move, phase=Phase.DONE, reason="reworded", request=stored)
    present = replace(present, operations=(replace(restart, request={"whose": {}}), move))
    assert detail in proposed(after_waiting(present, OLD))[0].detail
