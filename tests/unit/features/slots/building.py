"""A cluster that keeps the logical slot `cdc`, and what its members report about their copies."""

from dataclasses import replace

from appliance.cluster.slots.values import KeptSlot, LogicalSlots, SlotSpec
from appliance.ha.model.logical_slots import CopySeen, LogicalReport, Readiness
from tests.unit.cluster.building import LSN, state
from tests.unit.ha.building import report

OID = 16384
SPEC = SlotSpec("app", "pgoutput")
CDC = KeptSlot("cdc", "id-cdc", SPEC, OID, number=1)
TABLE_SYNC = KeptSlot("pg_16400_sync_16390_7423", "id-sync", SPEC, OID, number=1)
CONFIRMED = LSN - 1000


def keeping(*slots, base=None, **changes):
    """Return the cluster in format 2 with these slots, or with `cdc`."""
    kept = {slot.name: slot for slot in slots or (CDC,)}
    logical = LogicalSlots(kept, max(slot.number for slot in kept.values()))
    return replace(base or state(), **{"logical_slots": logical, **changes})


def copy(readiness=Readiness.READY, of=CDC, **changes):
    found = CopySeen(of.id, readiness)
    facts = {"confirmed_lsn": CONFIRMED, "restart_lsn": CONFIRMED - 24} if found.exists else {}
    return replace(found, **facts | changes)


def having(node, *copies, timeline=2, pins=(), **changes):
    return report(node, timeline=timeline, logical=LogicalReport(timeline, copies, pins), **changes)
