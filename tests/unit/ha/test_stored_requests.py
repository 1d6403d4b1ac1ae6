"""An operation stores its request, and the later checks read it."""

from dataclasses import make_dataclass, replace
from types import SimpleNamespace

import pytest

from appliance.cluster.apply import apply
from appliance.cluster.backup.values import Selection
from appliance.cluster.codec import decode_state, encode_state
from appliance.cluster.commands import SetPause
from appliance.cluster.joint.roles import leading_link
from appliance.cluster.joint.values import Standing
from appliance.cluster.receipts import ARGUMENTS_LIMIT, RECEIPTS_KEPT
from appliance.cluster.records import Phase, Right
from appliance.features.backup.rules.recovery import ExtractRequest
from appliance.features.link.joint import Joints
from appliance.features.upgrade.rules.admission import UpgradeRequest
from appliance.ha.admission.idempotency import OPERATIONS, digest_of, with_request
from appliance.ha.admission.joint import Share
from appliance.ha.leader.operations import KINDS, spec_of
from appliance.ha.leader.rolling import begin_scheduled
from appliance.ha.leader.switchover import CHECKPOINT_WAIT_S, advance_operation
from appliance.ha.model.requests import Switchover, request_of
from tests.unit.cluster import citus, zones
from tests.unit.cluster.backups import after, enabled, refusal
from tests.unit.cluster.building import PLAN, REST, state
from tests.unit.cluster.format_4 import SCHEDULE, requested
from tests.unit.features.slots.building import copy, having, keeping
from tests.unit.ha.building import UNFIT, heard, situation
from tests.unit.ha.test_conflicts import CASES, PLAIN, healthy

LOGGED = {name: case for name, case in CASES.items() if spec_of(case[0].kind).to_command}
STARTING = {name: case for name, case in CASES.items() if case[0].kind in OPERATIONS}
STARTING["restore"] = replace(CASES["restore"][0], target=PLAN.target), PLAIN
READY = heard(*(having(name, copy()) for name in ("pg1", "pg2", "pg3")))


def accepted(request, present, reports=None):
    context = healthy(present)
    command = spec_of(request.kind).to_command(request, replace(context, reports=reports or context.reports))
    return after(present, with_request(command, context.id, request))


@pytest.mark.parametrize("name", LOGGED)
def test_every_request_has_its_effect_and_survives_a_snapshot(name):
    request, present = LOGGED[name]
    stored = accepted(request, present)
    alone = apply(present, spec_of(request.kind).to_command(request, healthy(present))).state
    assert replace(stored, receipts=(), operations=tuple(replace(o, request=None) for o in stored.operations)) == alone
    loaded = decode_state(encode_state(stored))
    assert [each.kind for each in loaded.receipts] == [request.kind]
    assert name not in STARTING or request_of(loaded.operations[-1], type(request)) == request


def test_secrets_are_compared_but_not_stored():
    patches = [{"postgresql": {"parameters": {"app.key": key}}} for key in ("hunter2", "hunter3")]
    one, other = (accepted(UpgradeRequest("start", 17, patch=patch), PLAIN) for patch in patches)
    assert one.receipts != other.receipts
    assert "hunter" not in repr((one.operations, one.receipts))


def test_an_unused_new_option_keeps_the_digest():
    old, new = make_dataclass("Old", ["to"]), make_dataclass("New", ["to", ("option", bool, False)])
    assert digest_of(old("pg2")) == digest_of(new("pg2")) != digest_of(new("pg2", True))


def test_arguments_and_receipts_are_bounded():
    assert accepted(ExtractRequest(Selection("shop", ("é" * 300,) * 200)), PLAIN).operations[-1].request
    assert refusal(state(format=4), requested("s1", SCHEDULE, to="x" * ARGUMENTS_LIMIT)) == "request.invalid"
    pauses = [requested(f"p{n}", SetPause(REST)) for n in range(RECEIPTS_KEPT + 5)]
    kept = after(state(), requested("s1", SCHEDULE), *pauses).receipts
    assert [each.id for each in kept] == ["s1", *(each.receipt.id for each in pauses[5:])]


def test_the_requests_that_need_the_admin_scope():
    admin = {r.kind for r, _ in CASES.values() if spec_of(r.kind).unmet(r, Right.OPERATE)}
    assert set(KINDS) - admin == {
        *("bootstrap", "switchover", "failover", "restart", "reload", "reinit", "cancel", "pause", "resume", "tag"),
        *("maintenance", "raft_transfer", "config", "backup", "drill", "backup_check", "backup_verify", "pin"),
        *("verify", "repair", "citus_rebalance"),
    }


@pytest.mark.parametrize(
    ("option", "target", "code"),
    [
        ("allow_slot_loss", having("pg2"), "candidate.slots"),
        ("allow_unfit", having("pg2", copy(), health=UNFIT), "candidate.unfit"),
    ],
)
def test_the_last_check_of_a_switchover_accepts_only_what_the_operator_has(option, target, code):
    def step(**options):
        started = accepted(Switchover("pg2", **options), keeping(), READY)
        return advance_operation(situation(started, READY | heard(target), phase_s=CHECKPOINT_WAIT_S + 1)).commands[0]

    assert (step().phase, step().detail.partition(":")[0]) == (Phase.FAILED, code)
    assert step(**{option: True}).phase is Phase.STOPPING


def test_a_switchover_without_a_target_cannot_elect_a_member_that_lacks_slots():
    def target(reports, **options):
        return accepted(Switchover(**options), keeping(), reports=reports).operations[-1].target

    lacking = READY | heard(having("pg2"))
    assert (target(lacking), target(lacking, allow_slot_loss=True), target(READY)) == ("pg3", "", "")


def test_a_scheduled_switchover_still_needs_the_primary_that_it_names():
    scheduled = accepted(Switchover("pg3", "pg1", 100.0), state())
    moved = replace(scheduled, appointment=replace(scheduled.appointment, node="pg2", incarnation="inc-pg2"))
    now = situation(moved, healthy(moved).reports)
    assert begin_scheduled(replace(now, wall_s=101.0)) is None
    assert "cluster.primary_name" in begin_scheduled(replace(now, wall_s=200.0)).commands[0].detail


def test_a_scheduled_switchover_selects_the_member_of_its_zone_when_it_is_due():
    scheduled = accepted(Switchover(zone="west", due_unix_s=100.0), zones.stretched())
    first = scheduled.operations[-1].target
    reports = {name: seen for name, seen in healthy(scheduled).reports.items() if name != first}
    (begin,) = begin_scheduled(replace(situation(scheduled, reports), wall_s=101.0)).commands
    target = after(scheduled, begin).running_operation().target
    assert (target != first, zones.ZONES[target]) == (True, "west")


def test_a_cluster_that_joins_an_operation_stores_its_own_request():
    present, proposed = enabled(citus.worker()), []
    request = replace(STARTING["restore"][0], share=Share(relayed=True))
    cluster = SimpleNamespace(
        view=lambda: SimpleNamespace(state=present), propose=lambda each, _: proposed.append(each)
    )
    joints = Joints(SimpleNamespace(cluster=cluster), None)
    joints.examine(request, context := healthy(present), {})
    joints.join(leading_link(present), Standing(context.id))
    joined = after(present, *proposed)
    assert (joined.joint.standing.id, request_of(joined.running_task(), type(request))) == (context.id, request)
