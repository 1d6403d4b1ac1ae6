"""R21: what the control loop does for logical slots after a promotion and before a start."""

from dataclasses import replace

import pytest

from appliance.cluster.records import Change, HistoryEntry, Lost
from appliance.cluster.values import Position
from appliance.ha.agent import connection_gate
from appliance.ha.agent.decide import decide
from appliance.ha.model.logical_slots import Fetch, LogicalSeen
from appliance.ha.slots.actions import FetchSlots, PlaceSlots, PrepareSlots
from appliance.ha.slots.agent import place_slots, preparation, prepare_slots
from tests.unit.cluster.building import AT, LSN, SWITCH, contested, synchronous, vacant
from tests.unit.features.slots.building import CDC, TABLE_SYNC, keeping
from tests.unit.ha.building import POLICY, instance, primary, standby, stopped

CDC_ONLY = frozenset({"cdc"})
SKIP = PrepareSlots((), skips_wal=True)
LOST = Lost(Position(1, LSN), "", 8, "", "anna", "op1", "")


def elected(*voters, lost=None, **held):
    """pg1 has taken over from pg3."""
    votes = dict.fromkeys(voters or ("pg1", "pg2"), Position(1, SWITCH))
    entry = HistoryEntry(AT, Change.FAILOVER, 4, 2, SWITCH, "pg3", "pg1", "silent", votes=votes, lost=lost)
    present = keeping(CDC, TABLE_SYNC, history=(entry,))
    return replace(present, appointment=replace(present.appointment, **held))


def promoted(*, lsn=SWITCH + 200, admits=False, in_recovery=False, **logical):
    answer = instance(primary=not in_recovery, lsn=lsn, admits=admits)
    return primary(instance=answer, logical=LogicalSeen(**{"present": CDC_ONLY, **logical}))


def fetching(fetch, fetch_s=0.0):
    return stopped(standby(logical=LogicalSeen(fetch=fetch, fetch_s=fetch_s)), shut_down=True)


def test_the_gate_stays_closed_until_the_slots_have_been_prepared_once():
    assert not connection_gate.admits(elected(), promoted())
    assert "logical slots" in connection_gate.why_closed(elected(), promoted())
    assert SKIP in decide(elected(), promoted(), POLICY).actions
    assert decide(elected(), promoted(prepared=True), POLICY).rule == "admit"


def test_the_gate_closes_before_the_promotion_and_nothing_is_done_until_after_it():
    present, seen = elected(opened=False), promoted(in_recovery=True, admits=True)

    assert not connection_gate.admits(present, seen)
    assert prepare_slots(present, seen, POLICY) is None


@pytest.mark.parametrize(
    ("present", "holds_back", "expected"),
    [
        (elected(), False, SKIP),
        (elected(), True, None),
        (elected("pg1"), True, SKIP),
        (elected(lost=LOST), True, SKIP),
        (elected("pg1", "pg3"), False, None),
        (elected(has_all_wal=True), False, None),
    ],
    ids=["crash", "held back", "a standby is silent", "accepted loss", "the old primary voted", "clean stop"],
)
def test_wal_is_skipped_only_if_a_consumer_may_be_ahead(present, holds_back, expected):
    assert preparation(present, promoted(holds_back=holds_back)) == expected


@pytest.mark.parametrize(("written_bytes", "expected"), [(0, SKIP), (32 << 20, None)])
def test_a_winner_that_was_lost_before_it_skipped_wal_leaves_that_to_the_next(written_bytes, expected):
    present = elected("pg1", "pg3")
    start = Position(1, present.appointment.start.lsn - written_bytes)
    crash = HistoryEntry(AT, Change.FAILOVER, 3, 2, 0, "pg2", "pg3", "", start, {"pg1": start, "pg3": start})
    assert preparation(replace(present, history=(crash, *present.history)), promoted()) == expected


@pytest.mark.parametrize(
    "seen",
    [promoted(admits=True), promoted(lsn=LSN), promoted(present=frozenset({"foreign"})), standby()],
    ids=["open", "has written", "no kept slot", "standby"],
)
def test_no_other_server_is_prepared(seen):
    assert preparation(elected(), seen) is None


def test_only_kept_slots_are_flagged_and_no_table_synchronization_slot():
    names = frozenset({"cdc", "foreign", TABLE_SYNC.name})
    seen = promoted(present=names, unflagged=names, holds_back=True)

    assert preparation(elected(), seen) == PrepareSlots(("cdc",), skips_wal=False)
    assert preparation(elected(has_all_wal=True), promoted(unflagged=CDC_ONLY)) is None


def test_a_stopped_standby_fetches_and_places_slots_before_it_starts():
    assert decide(keeping(), fetching(Fetch.DUE), POLICY).actions == (FetchSlots(),)
    assert decide(keeping(), fetching(Fetch.RUNNING, 60.0), POLICY).actions == ()
    assert decide(keeping(), fetching(Fetch.FETCHED), POLICY).actions == (PlaceSlots(),)
    assert decide(keeping(), fetching(None), POLICY).rule == "start_standby"


@pytest.mark.parametrize("fetch", Fetch)
@pytest.mark.parametrize("base", [vacant(), contested()], ids=["vacant", "contested"])
def test_no_election_waits_for_a_fetch(base, fetch):
    assert place_slots(keeping(base=base), fetching(fetch), POLICY) is None


def test_a_synchronous_standby_waits_only_briefly_for_a_fetch():
    present = keeping(base=synchronous())

    assert place_slots(present, fetching(Fetch.RUNNING, 1.0), POLICY) is not None
    assert place_slots(present, fetching(Fetch.RUNNING, 6.0), POLICY) is None
