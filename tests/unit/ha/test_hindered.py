"""PostgreSQL was told something else by others, or lacks room for what the cluster needs of it."""

from dataclasses import replace

from appliance.cluster.names import slot_name
from appliance.ha.agent.decide import decide
from appliance.ha.agent.votes import cast_vote
from appliance.ha.model.actions import Checkpoint
from appliance.ha.model.observation import FailedSlots, SyncProgress
from appliance.ha.slots.actions import CreateSlots
from appliance.ha.slots.physical import slots_problem
from tests.unit.cluster.building import state
from tests.unit.ha.building import POLICY, SLOTS, instance, primary, vacant, voter


def test_r6_a_standby_that_somebody_gave_another_source_of_wal_does_not_vote():
    fenced = voter()
    assert cast_vote(vacant(), fenced) is not None
    assert cast_vote(vacant(), replace(fenced, instance=replace(fenced.instance, other_source=True))) is None


FULL = FailedSlots(4.9, "all replication slots are in use")


def test_a_primary_without_room_for_slots_goes_on_with_what_comes_after_them():
    """Slots of others may fill max_replication_slots: then it tries again after 5 s, and nothing else waits."""
    seen = primary(instance=instance(primary=True, slots=SLOTS - {slot_name("pg3")}, checkpoint_timeline=1))
    full = replace(seen, failed_slots=FULL, sync=SyncProgress(state().sync_now.version, waits=False))

    assert decide(state(), seen, POLICY).actions == (CreateSlots((slot_name("pg3"),)),)
    assert decide(state(), full, POLICY).actions == (Checkpoint(),)
    assert decide(state(), replace(full, failed_slots=replace(FULL, seconds=5.0)), POLICY).rule == "keep_slots"
    assert slots_problem(state(), full, POLICY) == "has no replication slot for pg3: all replication slots are in use"
    assert slots_problem(state(), seen, POLICY) == slots_problem(state(), primary(failed_slots=FULL), POLICY) == ""
