"""Neither a client nor a slow disk holds up a stop for longer than the operator's request allows."""

from dataclasses import replace

import pytest

from appliance.cluster.apply import apply
from appliance.cluster.commands import AdvanceOperation, StartOperation
from appliance.cluster.events import parse_unix_s
from appliance.cluster.records import OperationKind, Phase
from appliance.cluster.values import Election
from appliance.ha.admission.idempotency import with_request
from appliance.ha.agent.decide import decide
from appliance.ha.agent.stop import why_kill
from appliance.ha.election.eligibility import failover_checks
from appliance.ha.leader.plan import plan
from appliance.ha.model.actions import Checkpoint, EndSessions, Propose
from appliance.ha.model.activity import Activity, Session, Work
from appliance.ha.model.checks import refusal
from appliance.ha.model.observation import Notes, PostmasterSeen
from appliance.ha.model.requests import Switchover
from appliance.ha.model.write_stop import overrun_warning
from tests.unit.cluster import backups
from tests.unit.cluster.building import LSN, contested, state, synchronous, vote
from tests.unit.ha.building import ALL, WAITING, heard, operation, primary, report, situation

AT = "2026-11-23T05:00:00.000Z"
BOTH = frozenset({"pg2", "pg3"})
EXPORT = (Session(77, "app shop 10.0.0.9(5000) SELECT"),)
SWITCHOVER = synchronous(operations=(operation(Phase.STOPPING),))
FAILOVER = synchronous(operations=(operation(Phase.STOPPING, kind=OperationKind.FAILOVER),))


def stopping(seconds, *, successors=BOTH, **activity):
    return primary(
        instance=None,
        stopping_s=seconds,
        successors=successors,
        activity=Activity(Work.SHUTDOWN, seconds, busy=True, **activity),
    )


def limited(present, max_stop_s):
    start = StartOperation("op1", OperationKind.SWITCHOVER, "anna", "", "pg2", 4, AT)
    present = apply(present, with_request(start, "op1", Switchover("pg2", max_stop_s=max_stop_s))).state
    return apply(present, AdvanceOperation("op1", Phase.STOPPING, AT)).state


@pytest.mark.parametrize(
    ("present", "successors", "limit_s"),
    [
        (SWITCHOVER, BOTH, 3),
        (synchronous(), frozenset(), 60),
        (SWITCHOVER, frozenset(), 60),
        (state(), BOTH, 60),
        (backups.stopping(synchronous()), BOTH, 60),
    ],
    ids=["a standby can take over", "the only copy", "the target is lost", "asynchronous standbys lag", "a restore"],
)
def test_a_client_is_named_when_its_time_is_up(present, successors, limit_s):
    def after(seconds):
        return why_kill(present, stopping(seconds, successors=successors, stalled_s=seconds, clients=EXPORT), WAITING)

    assert not after(limit_s)
    assert "session 77 (app shop 10.0.0.9(5000) SELECT)" in after(limit_s + 0.1)


@pytest.mark.parametrize(
    ("present", "successors", "limit_s"),
    [
        (SWITCHOVER, BOTH, 3),
        (SWITCHOVER, frozenset(), 600),
        (FAILOVER, frozenset(), 3),
        (synchronous(), BOTH, 60),
        (synchronous(), frozenset(), 600),
        (state(), BOTH, 600),
        (backups.stopping(synchronous()), BOTH, 600),
    ],
    ids=["switchover", "the target is lost", "failover", "replaceable", "the only copy", "asynchronous", "a restore"],
)
def test_a_session_that_works_is_killed_early_only_for_a_standby_that_takes_over(present, successors, limit_s):
    def after(seconds):
        seen = stopping(seconds, successors=successors, stalled_s=seconds, clients=EXPORT, clients_stalled_s=0.5)
        return why_kill(present, replace(seen, activity=replace(seen.activity, busy=False)), WAITING)

    assert not after(limit_s)
    assert "a session held up its shutdown" in after(limit_s + 0.1)


def test_a_session_that_has_stopped_working_is_no_progress():
    def after(standstill_s):
        seen = stopping(200.0, successors=frozenset(), stalled_s=200.0, clients=EXPORT, clients_stalled_s=standstill_s)
        return why_kill(synchronous(), seen, WAITING)

    assert not after(60.0)
    assert "no progress for 60 s" in after(60.1)


@pytest.mark.parametrize("present", [SWITCHOVER, backups.stopping(synchronous())], ids=["switchover", "restore"])
def test_a_blocked_primary_is_not_killed_early_if_no_standby_takes_over(present):
    successors = frozenset() if present is SWITCHOVER else BOTH
    seen = stopping(59.0, successors=successors, stalled_s=59.0)
    assert not why_kill(present, replace(seen, activity=replace(seen.activity, busy=False)), WAITING)


def test_a_shutdown_that_cannot_be_observed_gets_the_whole_limit():
    def after(seconds):
        return why_kill(synchronous(), replace(stopping(seconds, successors=frozenset()), activity=None), WAITING)

    assert not after(60.0)
    assert after(60.1)


@pytest.mark.parametrize(("holders", "limit_s"), [(BOTH, 0.5), (frozenset(), 3.0)], ids=["delivered", "not yet"])
def test_a_consumer_that_does_not_confirm_the_last_record_is_ended_before_the_server(holders, limit_s):
    def after(shut_down_s):
        seen = replace(stopping(4.0, idle_consumers=EXPORT), shut_down_s=shut_down_s, end_holders=holders)
        return decide(SWITCHOVER, seen, WAITING).actions

    assert after(None) == after(limit_s) == ()
    assert after(limit_s + 0.1) == after(limit_s + 1.0) == (EndSessions((77,)),)


def test_clients_that_exit_one_by_one_get_a_little_longer():
    assert not why_kill(SWITCHOVER, stopping(4.9, clients=EXPORT), WAITING)
    assert why_kill(SWITCHOVER, stopping(5.1, clients=EXPORT), WAITING)


@pytest.mark.parametrize(("caught_up", "sent_all"), [("pg2", True), ("pg3", True), ("pg2", False)])
def test_an_asynchronous_primary_is_killed_only_when_the_target_has_its_wal(caught_up, sent_all):
    seen = replace(stopping(9.0, clients=EXPORT, sent_all=sent_all), caught_up=frozenset({caught_up}))
    assert bool(why_kill(state(operations=SWITCHOVER.operations), seen, WAITING)) is (caught_up == "pg2" and sent_all)


def test_a_stuck_consumer_is_ended_and_not_the_server():
    seen = stopping(4.0, stalled_s=4.0, consumers=EXPORT)
    assert decide(SWITCHOVER, seen, WAITING).actions == (EndSessions((77,)),)


@pytest.mark.parametrize(("caught_up", "ended"), [({"pg2"}, True), ({"pg3"}, False), (set(), False)])
def test_a_stuck_member_is_disconnected_only_if_the_target_keeps_up(caught_up, ended):
    seen = replace(stopping(4.0, stuck_members=EXPORT, sent_all=True), caught_up=frozenset(caught_up))
    assert decide(SWITCHOVER, seen, WAITING).actions == ((EndSessions((77,)),) if ended else ())


def test_the_timeout_of_the_operator_applies_to_clients_too():
    policy = replace(WAITING, stop_timeout_set=True, primary_stop_timeout_s=30.0)
    assert not why_kill(SWITCHOVER, stopping(29.0, stalled_s=29.0, clients=EXPORT), policy)


def test_max_stop_counts_the_drain_and_needs_a_synchronous_standby():
    present = limited(synchronous(), 8.0)
    assert decide(present, primary(), WAITING).actions[0].drain_limit_s == 2.0
    assert not why_kill(present, stopping(5.0), WAITING)
    assert "--max-stop 8s" in why_kill(present, replace(stopping(5.0), drained_s=2.0), WAITING)
    assert not why_kill(present, stopping(99.0, successors=frozenset()), WAITING)
    assert not why_kill(limited(state(), 8.0), replace(stopping(99.0, sent_all=True), caught_up=BOTH), WAITING)


def test_an_operation_says_that_it_has_exceeded_max_stop():
    present = limited(state(), 8.0)
    running = present.running_operation()
    assert not overrun_warning(present, running, parse_unix_s(AT) + 8.0)
    assert "29.0 s, longer than --max-stop (8 s)" in overrun_warning(present, running, parse_unix_s(AT) + 29.0)


def test_a_failover_runs_a_checkpoint_only_if_it_needs_a_clean_shutdown():
    present = synchronous(operations=(operation(kind=OperationKind.FAILOVER),))
    assert decide(present, primary(successors=BOTH), WAITING).actions == ()
    assert decide(present, primary(), WAITING).actions == (Checkpoint("op1", repeat=True),)
    assert not why_kill(FAILOVER, stopping(3.0), WAITING)
    assert why_kill(FAILOVER, stopping(3.1), WAITING)


def test_r9_the_votes_fence_a_primary_that_does_not_stop():
    def elections(present, reports, phase_s):
        found = plan(situation(present, reports, WAITING, phase_s=phase_s))
        return [command.target for command in found.commands if found.rule == "open_election"]

    assert not elections(FAILOVER, ALL, 3.9)
    assert elections(FAILOVER, ALL, 4.1) == ["pg2"]
    assert not elections(FAILOVER, heard(report("pg1"), report("pg2")), 99.0), "R7 needs pg3"
    assert not elections(SWITCHOVER, ALL, 99.0)
    assert elections(SWITCHOVER, ALL | heard(report("pg1", outlives_kill=True)), 1.0) == ["pg2"]


def test_r7_the_abandoned_primary_wins_only_if_its_vote_is_needed():
    def winner(*names, target):
        fleeing = (operation(Phase.ELECTING, kind=OperationKind.FAILOVER),)
        present = replace(contested(), election=Election(5, "", target), operations=fleeing)
        reports = heard(report("pg1", vote=vote("pg1", LSN + 8)), *(report(name, vote=vote(name)) for name in names))
        return plan(situation(present, reports, WAITING, election_s=2.0 if target else 9.0)).commands[0].node

    assert winner("pg2", "pg3", target="pg2") == winner("pg2", "pg3", target="") == "pg2"
    assert winner("pg2", target="") == "pg1"


@pytest.mark.parametrize(
    ("present", "state_format", "target", "replaces"),
    [
        (SWITCHOVER, 5, "pg2", True),
        (SWITCHOVER, 4, "pg2", False),
        (FAILOVER, 5, "pg3", True),
        (FAILOVER, 5, "pg2", False),
    ],
)
def test_a_failover_replaces_a_stuck_operation(present, state_format, target, replaces):
    present = replace(present, format=state_format)
    assert (refusal(failover_checks(present, ALL, WAITING, target, allow_data_loss=False)) is None) is replaces
    after = apply(present, StartOperation("op2", OperationKind.FAILOVER, "anna", "", target, 4, AT)).state
    assert [each.phase for each in after.operations] == (
        [Phase.CANCELLED, Phase.REQUESTED] if replaces else [Phase.STOPPING]
    )
    assert [event.subject for event in after.events] == (["op1", "op2"] if replaces else [])


@pytest.mark.parametrize(("unguarded", "dead"), [(True, True), (True, False), (False, True)])
def test_r4_only_a_paused_primary_releases_its_lease_beside_a_killed_process(unguarded, dead):
    present = replace(FAILOVER, appointment=replace(FAILOVER.appointment, unguarded=unguarded))
    seen = replace(stopping(9.0), killed_s=4.0, notes=Notes(4, 4, 4), postmaster=PostmasterSeen(99.0, dead=dead))
    releases = any(isinstance(action, Propose) for action in decide(present, seen, WAITING).actions)
    assert releases is (unguarded and dead)
