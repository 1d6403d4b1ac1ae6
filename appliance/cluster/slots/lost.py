"""Record logical slots as lost when the cluster continues with data that their consumers have not followed (R21).

A lost slot is kept under an ID that no copy has. So old copies are dropped, and only `slots reset` creates it again.
"""

from collections.abc import Iterable, Mapping

from appliance.cluster.config import policy_in_force
from appliance.cluster.records import Change
from appliance.cluster.slots.values import KeptSlot, LogicalSlots, SlotSpec
from appliance.cluster.state import ClusterState
from appliance.frozen import replace

SINCE_FORMAT = 3
SLOTS_LOST = "these logical slots have no copy here, and will be lost until `appliance slots reset`: {}"
_PREFIX = "lost-"


def is_lost(slot: KeptSlot) -> bool:
    return slot.id.startswith(_PREFIX)


def without_copies(state: ClusterState, declared: Mapping[str, SlotSpec]) -> tuple[KeptSlot, ...]:
    missing = sorted(declared.keys() - state.logical_slots.kept.keys())
    return tuple(_lost(state, KeptSlot(name, "", declared[name], 0, declared=True)) for name in missing)


def settled(before: ClusterState, after: ClusterState) -> ClusterState:
    """Apply what any command means for the slots."""
    if after.format < SINCE_FORMAT or after.last_primary is None or not after.history:
        return after
    entry = after.history[-1]
    went_back = entry.change in {Change.RESTORE, Change.ROLLBACK} and (
        entry.lost is not None or after.generation.subscribed
    )
    if went_back and before.epoch < entry.epoch:
        return _recorded(after, (_lost(after, slot) for slot in after.logical_slots.kept.values()))
    # No copies are kept during an adoption.
    adopted = before.adoption is not None and after.adoption is None
    moved = adopted and len({each.primary for each in after.history}) > 1
    if moved or (before.last_primary is None and has_inherited_data(after)):
        return _recorded(after, without_copies(after, policy_in_force(after).logical.declared))
    return after


def has_inherited_data(state: ClusterState) -> bool:
    """Return whether the primary is the first after a standby cluster, or after a bootstrap from a backup."""
    appointment = state.last_primary
    if appointment is None or state.adoption is not None:
        return False
    return appointment.ends_standby or (appointment.epoch == 1 and appointment.timeline > 1)


def _lost(state: ClusterState, slot: KeptSlot) -> KeptSlot:
    number = state.logical_slots.adoptions + 1
    return replace(slot, id=f"{_PREFIX}{number}-{slot.name}", number=number, recreated_at="")


def _recorded(state: ClusterState, lost: Iterable[KeptSlot]) -> ClusterState:
    slots, new = state.logical_slots, {slot.name: slot for slot in lost}
    reset = {name: spec for name, spec in slots.reset.items() if name not in new}
    return (
        replace(state, logical_slots=LogicalSlots({**slots.kept, **new}, slots.adoptions + 1, reset)) if new else state
    )
