"""R21: a new primary protects its members' copies until their own feedback arrives."""

import pytest

from appliance.ha.model.logical_slots import LogicalSeen
from appliance.ha.slots.actions import CreateSlots, PinCatalog
from appliance.ha.slots.physical import before_opening
from appliance.ha.slots.proof import last_with_copies, oldest_needed
from tests.unit.features.slots.building import copy, having, keeping
from tests.unit.ha.building import POLICY, heard, instance, primary, report, slots_of

EPOCH = 1 << 32


@pytest.mark.parametrize(
    ("reported", "next_xid", "expected"),
    [
        ((700, 650), 800, 650),
        ((0, 801), 800, 800),
        ((700, 650), 3 * EPOCH + 800, 3 * EPOCH + 650),
        ((5, EPOCH - 10), 2 * EPOCH + 20, 2 * EPOCH - 10),
    ],
)
def test_the_oldest_catalog_xmin_is_found_across_a_wraparound(reported, next_xid, expected):
    reports = (having(name, copy(catalog_xmin=xid)) for name, xid in zip(("pg2", "pg3"), reported, strict=True))
    assert oldest_needed(heard(*reports), next_xid) == expected


def test_a_missing_slot_is_created_first_and_an_active_one_is_left_alone():
    logical = LogicalSeen(unpinned=frozenset(slots_of("pg2", "pg3")), catalog_xmin=650)
    seen = primary(instance=instance(primary=True, slots=frozenset(slots_of("pg2"))), logical=logical)

    assert before_opening(keeping(), seen, POLICY) == (CreateSlots(slots_of("pg3")), PinCatalog(slots_of("pg3"), 650))


@pytest.mark.parametrize("silent", [[report("pg1")], []], ids=["stopped", "unknown to a new Raft leader"])
def test_the_copies_of_a_member_count_until_it_reports_others_or_is_removed(silent):
    state, standby = keeping(), having("pg2", copy(catalog_xmin=700))
    known = heard(having("pg1", copy(catalog_xmin=650)), standby, having("removed", copy(catalog_xmin=600)))
    for _ in range(2):
        known = last_with_copies(state, known, heard(*silent, standby))
        assert oldest_needed(known, 800) == 650
    assert oldest_needed(last_with_copies(state, known, heard(having("pg1"), standby)), 800) == 700
