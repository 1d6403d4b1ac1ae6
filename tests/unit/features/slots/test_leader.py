"""R21: the Raft leader restarts standbys for slots, drops slots on request, and prefers members that have them."""

from dataclasses import replace

import pytest

from appliance.cluster.commands import AdvanceOperation, CancelOperation
from appliance.cluster.records import Config, OperationKind, Phase, Right
from appliance.cluster.slots.commands import CancelReset, ForgetSlots
from appliance.cluster.slots.policy import LogicalPolicy
from appliance.cluster.slots.values import LogicalSlots
from appliance.features.slots.rules.admission import SPEC, DropSlot
from appliance.ha.admission.spec import RequestContext
from appliance.ha.election.candidates import _why_after
from appliance.ha.election.eligibility import switchover_checks
from appliance.ha.election.ranking import rank
from appliance.ha.leader.plan import plan
from appliance.ha.leader.slot_restarts import restart_for_slots
from appliance.ha.model.logical_slots import Readiness
from tests.unit.cluster.backups import NOW_S, ORDER, after
from tests.unit.cluster.building import AT, LSN, REST, member, sync, synchronous, vacant, vote, with_members, working
from tests.unit.features.slots.building import CDC, TABLE_SYNC, copy, having, keeping
from tests.unit.ha.building import JOINT, POLICY, heard, report, situation

WAITS = copy(Readiness.RESTART)
PG2_WAITS = heard(having("pg1", copy()), having("pg2", WAITS), having("pg3", copy()))
KEPT = keeping()


def test_one_standby_at_a_time_is_restarted_for_its_slots():
    reports = PG2_WAITS | heard(having("pg3", WAITS))
    (start,) = plan(situation(KEPT, reports)).commands

    assert (start.kind, start.members) == (OperationKind.RESTART, ("pg2",))
    assert restart_for_slots(situation(after(KEPT, start), reports)) is None
    assert restart_for_slots(situation(keeping(base=synchronous()), reports)) is not None


@pytest.mark.parametrize(
    "now",
    [
        situation(keeping(base=synchronous(sync(1, "pg2"))), PG2_WAITS),
        situation(keeping(base=JOINT), PG2_WAITS),
        situation(keeping(base=vacant()), PG2_WAITS),
        situation(keeping(base=working()), PG2_WAITS),
        situation(keeping(pause=REST), PG2_WAITS),
        situation(with_members(KEPT, member("pg2", maintenance=REST)), PG2_WAITS),
        situation(KEPT, PG2_WAITS, replace(POLICY, logical=LogicalPolicy(restart_standbys=False))),
        situation(KEPT, heard(having("pg1", WAITS, streaming=True))),
        situation(KEPT, heard(having("pg2", WAITS, streaming=False))),
        situation(KEPT, heard(having("pg2", WAITS), age_s=60.0)),
        situation(keeping(TABLE_SYNC), heard(having("pg2", copy(Readiness.RESTART, TABLE_SYNC)))),
    ],
    ids=[
        *("commits need it", "set is changing", "election", "operation", "paused", "maintenance", "turned off"),
        *("primary", "not streaming", "old report", "table synchronization"),
    ],
)
def test_no_member_is_restarted_when_that_could_harm_or_would_not_help(now):
    assert restart_for_slots(now) is None


def test_restarts_that_do_not_help_end_after_three_and_a_cancelled_one_is_not_repeated():
    present, started = KEPT, []
    while len(started) < 9 and (found := restart_for_slots(situation(present, PG2_WAITS))):
        started += found.commands
        present = after(present, started[-1], AdvanceOperation(started[-1].id, Phase.FAILED, AT))
    cancelled = after(KEPT, started[0], CancelOperation(started[0].id, "anna", AT))

    assert len({start.id for start in started}) == len(started) == 3
    assert restart_for_slots(situation(cancelled, PG2_WAITS)) is None


def asked(request, present=KEPT, reports=PG2_WAITS):
    """Return the codes of the failed checks, or else the command."""
    context = RequestContext("x1", ORDER, Right.ADMIN, False, present, reports, None, NOW_S, 1.0, lambda _: "")
    return [check.code for check in SPEC.checks(request, context) if not check.ok] or SPEC.to_command(request, context)


def test_a_slot_is_dropped_by_its_id_and_only_by_force_while_it_is_read():
    read = heard(having("pg3", copy(read=True)))

    assert asked(DropSlot("cdc")) == ForgetSlots((CDC.id,), False, ORDER)
    assert asked(DropSlot("other")) == ["slot.unknown"]
    assert asked(DropSlot("cdc"), reports=read) == asked(DropSlot("cdc", reset=True), reports=read) == ["slot.active"]
    assert asked(DropSlot("cdc", force=True), reports=read) == ForgetSlots((CDC.id,), False, ORDER)


def test_a_declared_slot_can_be_reset_but_not_dropped():
    present = keeping(config=Config(1, {"slots": {"cdc": {"database": "app", "plugin": "pgoutput"}}}))

    assert asked(DropSlot("cdc", force=True), present) == ["slot.declared"]
    assert asked(DropSlot("cdc", reset=True), present) == ForgetSlots((CDC.id,), True, ORDER)


def test_dropping_a_slot_that_is_being_reset_gives_it_up():
    present = keeping(logical_slots=LogicalSlots({}, 1, {"cdc": CDC.spec}))

    assert asked(DropSlot("cdc"), present) == CancelReset("cdc", ORDER)
    assert asked(DropSlot("cdc", reset=True), present) == ["slot.unknown"]


def refused(reports, target="pg2", **options):
    return [check.code for check in switchover_checks(KEPT, reports, POLICY, target, **options) if not check.ok]


@pytest.mark.parametrize("readiness", sorted(set(Readiness) - {Readiness.READY}))
def test_a_switchover_needs_the_slots_that_are_ready_on_the_primary(readiness):
    reports = PG2_WAITS | heard(having("pg2", copy(readiness)))

    assert refused(reports) == ["candidate.slots"]
    assert refused(reports, allow_slot_loss=True) == refused(reports, "pg3") == []


def test_a_slot_that_the_primary_has_lost_blocks_no_switchover_but_an_unchecked_one_does():
    assert refused(PG2_WAITS | heard(having("pg1", copy(Readiness.INVALID)))) == []
    assert refused(PG2_WAITS | heard(report("pg1"))) == ["candidate.slots"]


def test_ready_slots_rank_after_the_position_and_before_the_priority():
    now = situation(with_members(keeping(base=vacant()), member("pg2", tags={"failover_priority": 9})), PG2_WAITS)
    assert rank(now, vote("pg2", LSN + 1)) > rank(now, vote("pg3")) > rank(now, vote("pg2"))
    assert "slots" in _why_after(now, vote("pg3"), vote("pg2"))


def test_the_dry_run_of_a_drop_says_how_much_the_consumer_loses():
    reports = heard(having("pg1", copy()))
    report = replace(reports["pg1"].report, lsn=copy().confirmed_lsn + 2048)
    for known, words in (({"pg1": replace(reports["pg1"], report=report)}, "2.0 kB of WAL"), ({}, "unknown")):
        context = RequestContext("x1", ORDER, Right.ADMIN, True, KEPT, known, None, NOW_S, 1.0, lambda _: "")
        assert words in SPEC.checks(DropSlot("cdc"), context)[-1].detail


def test_a_switchover_needs_a_slot_that_is_newer_than_the_log_or_the_last_check():
    assert refused(PG2_WAITS | heard(having("pg1"))) == ["candidate.slots"]
    created = replace(having("pg1", copy()), new_slots=frozenset({"new"}))
    assert refused(PG2_WAITS | heard(created), "pg3") == ["candidate.slots"]
