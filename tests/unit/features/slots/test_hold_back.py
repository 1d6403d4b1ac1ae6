"""R21: the physical slots that logical walsenders wait for."""

from dataclasses import replace

from appliance.cluster.slots.policy import LogicalPolicy
from appliance.cluster.values import BLOCKED, SyncVersion
from appliance.ha.agent import hold_back
from appliance.ha.agent.hold_back import NO_SLOT
from appliance.ha.model.logical_slots import LogicalSeen
from appliance.ha.slots import physical
from tests.unit.cluster.building import LSN, sync, synchronous
from tests.unit.features.slots.building import keeping
from tests.unit.ha.building import WAITING, instance, primary, senders, slots_of

ONE = synchronous()
TWO = synchronous(sync(2, "pg2", "pg3"))
SENDERS = (*senders("pg2", flushed_lsn=LSN - 8), *senders("pg3"))


def test_consumers_are_held_back_in_synchronous_mode_on_releases_that_can():
    versions = (160010, 170006, 170007, 180000, 180001)

    assert [version for version in versions if hold_back.applies(ONE, WAITING, version)] == [170007, 180001]
    assert not hold_back.applies(keeping(), WAITING, 180001)
    assert not hold_back.applies(ONE, replace(WAITING, logical=LogicalPolicy(hold_back=False)), 180001)


def test_exactly_k_of_the_furthest_members_are_chosen():
    assert hold_back.choose(ONE, (), SENDERS, 0) == ("pg3",)
    assert hold_back.choose(TWO, (), (*SENDERS, *senders("pg3", pid=7002)), 0) == ("pg2", "pg3")
    assert hold_back.choose(synchronous(sync(1, "pg2")), ("pg3",), SENDERS, 0) == ("pg2",)


def test_a_chosen_member_stays_until_it_falls_behind_or_stops_streaming():
    assert hold_back.choose(ONE, ("pg2",), SENDERS, LSN - 8) == ("pg2",)
    assert hold_back.choose(ONE, ("pg2",), SENDERS, LSN) == ("pg3",)
    assert hold_back.choose(ONE, ("pg2",), (*senders("pg2", streaming=False), *senders("pg3")), 0) == ("pg3",)
    assert hold_back.choose(ONE, (), senders("pg2", flushed_lsn=0), 0) == ()


def test_the_list_names_k_slots_or_one_that_does_not_exist():
    def listed(present, *chosen, me="pg1", in_recovery=False):
        return hold_back.listed(present, me, chosen, in_recovery=in_recovery)

    assert listed(ONE, "pg2", "pg3") == slots_of("pg2")
    assert listed(TWO, "pg2", "pg3") == slots_of("pg2", "pg3")
    assert listed(synchronous(sync(0))) == ()
    assert listed(TWO, "pg2") == (NO_SLOT,)
    assert listed(synchronous(sync(1, "pg2")), "pg3") == (NO_SLOT,)
    assert listed(synchronous(SyncVersion(1, 4, BLOCKED))) == (NO_SLOT,)
    assert listed(ONE, "pg2", in_recovery=True) == (NO_SLOT,)
    assert listed(ONE, "pg3", me="pg2") == (NO_SLOT,)


def test_a_listed_slot_is_not_created_because_it_would_confirm_what_its_member_lacks():
    seen = primary(instance=instance(primary=True, slots=frozenset(slots_of("pg1", "pg3"))))
    listed = replace(seen, logical=LogicalSeen(listed=frozenset(slots_of("pg2"))))

    assert physical.to_make(ONE, seen, WAITING) == slots_of("pg2")
    assert physical.to_make(ONE, listed, WAITING) == ()
