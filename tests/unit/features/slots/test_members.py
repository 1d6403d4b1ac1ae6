"""R21: who keeps copies, how far the consumer is by the others' reports, and when a copy is proven."""

import pytest

from appliance.cluster.names import slot_name
from appliance.cluster.values import NodeRole, Position
from appliance.ha.model.logical_slots import Pin, Readiness
from appliance.ha.model.reports import FRESH_S
from appliance.ha.slots import proof
from appliance.ha.slots.members import Elsewhere, is_enabled, keeps_copies, sends_feedback, shared_lsn
from tests.unit.cluster.building import LSN, SWITCH, member, new_state, state, with_members
from tests.unit.features.slots.building import CDC, CONFIRMED, copy, having, keeping
from tests.unit.ha.building import APPOINTED, FORKED, heard, report

XIDS = 1 << 32


def test_slots_are_kept_once_the_cluster_is_bootstrapped():
    assert is_enabled(keeping())
    assert not is_enabled(new_state())


@pytest.mark.parametrize(
    ("changes", "on_15", "on_16"),
    [
        ({}, True, True),
        ({"tags": {"nofailover": True}}, False, True),
        ({"tags": {"nostream": True}}, False, False),
        ({"tags": {"apply_delay": "1h"}}, False, False),
        ({"role": NodeRole.WITNESS}, False, False),
    ],
    ids=str,
)
def test_a_standby_keeps_copies_only_if_they_can_be_used(changes, on_15, on_16):
    present = with_members(keeping(), member("pg2", **changes))
    assert [keeps_copies(present, "pg2", major) for major in (15, 16)] == [on_15, on_16]


def test_a_standby_without_copies_still_passes_on_the_feedback_of_its_own_standbys():
    alone = with_members(keeping(), member("pg2", tags={"nofailover": True}))

    assert not sends_feedback(alone, "pg2", 15)
    assert sends_feedback(with_members(alone, member("pg3", tags={"replicatefrom": "pg2"})), "pg2", 15)


@pytest.mark.parametrize(
    ("present", "there", "timeline", "shared"),
    [
        (state(), Position(2, LSN), 2, LSN),
        (state(), Position(1, SWITCH - 8), 2, SWITCH - 8),
        (state(), Position(1, LSN), 2, SWITCH),
        (state(), Position(2, LSN), 1, SWITCH),
        (FORKED, Position(1, LSN + 8), 4, SWITCH),
        (FORKED, Position(3, LSN + 8), 4, 0),
        (APPOINTED, Position(2, LSN), 3, 0),
    ],
    ids=["same", "before the fork", "beyond the fork", "newer", "two forks", "sibling", "unknown switch point"],
)
def test_a_position_on_another_timeline_counts_only_up_to_the_fork(present, there, timeline, shared):
    assert shared_lsn(present, there, timeline) == shared


def test_the_position_is_the_highest_that_another_member_reports_for_that_id():
    far = copy(confirmed_lsn=LSN)
    reports = heard(having("pg1", copy()), having("pg2", far), having("pg3", far, timeline=1), having("pg9", far))
    elsewhere = Elsewhere(keeping(), reports, "pg2")

    assert elsewhere.position(CDC.id, 2) == CONFIRMED
    assert elsewhere.position("id-other", 2) == 0


def test_an_old_report_gives_a_position_but_no_source():
    old = Elsewhere(keeping(), heard(having("pg1", copy()), age_s=FRESH_S + 1), "pg2")
    assert (old.position(CDC.id, 2), old.source(CDC.id), old.on("pg1", CDC.id)) == (CONFIRMED, "", None)


def test_the_source_is_ready_has_two_phase_if_any_copy_has_and_is_preferably_the_primary():
    def source(on_primary, on_standby):
        return Elsewhere(keeping(), heard(having("pg1", on_primary), having("pg3", on_standby)), "pg2").source(CDC.id)

    assert source(copy(), copy()) == "pg1"
    assert source(copy(Readiness.INVALID), copy()) == "pg3"
    assert source(copy(), copy(two_phase=True)) == "pg3"
    assert source(copy(Readiness.FAILING), copy(Readiness.UNPROVEN)) == ""


@pytest.mark.parametrize(("older", "newer"), [(700, 701), (XIDS - 5, 3), (XIDS // 2 - 1, XIDS // 2 + 1)])
def test_transaction_ids_are_compared_across_their_wraparound(older, newer):
    assert proof.reaches(newer, older)
    assert proof.reaches(older, older)
    assert not proof.reaches(older, newer)


def test_the_horizon_is_that_of_the_primarys_ready_copy_or_else_its_next_transaction():
    assert proof.horizon(copy(catalog_xmin=700), 900) == 700
    assert proof.horizon(copy(Readiness.UNPROVEN, catalog_xmin=700), 900) == 900
    assert proof.horizon(None, 3 * XIDS + 900) == 900


def test_a_copy_is_pinned_only_if_every_slot_up_to_the_primary_protects_it():
    def pinned(*reports):
        return proof.is_pinned(keeping(), heard(*reports), "pg3", "pg2", 10)

    between = having("pg2", pins=(Pin(slot_name("pg3"), 10),), upstream="pg1")

    assert pinned(between, having("pg1", pins=(Pin(slot_name("pg2"), XIDS - 5),))) is True
    assert pinned(between, having("pg1", pins=(Pin(slot_name("pg2"), 11),))) is False
    assert pinned(between, having("pg1", pins=(Pin(slot_name("pg3"), 10),))) is False
    assert pinned(between, report("pg1")) is None
    assert pinned(between) is None
