"""Replication slots in `status` and `doctor`."""

from collections.abc import Iterator

from appliance.cluster.names import slot_name
from appliance.ha.model.backup.archiving import ARCHIVE_SLOT
from appliance.ha.model.linked.links import SITE_SLOT
from appliance.ha.slots.physical import owners
from appliance.status.current import CurrentStatus
from appliance.status.feature_views import SlotView
from appliance.status.snapshot import Finding


def all_owners(status: CurrentStatus) -> dict[str, str]:
    return dict.fromkeys(status.state.logical_slots.kept, "consumer") | owners(status.state, status.policy)


def slot_views(status: CurrentStatus) -> Iterator[SlotView]:
    owner = all_owners(status)
    for name in sorted(status.state.members):
        seen = status.report(name)
        for slot in seen.report.slots if seen is not None and seen.age_s <= status.policy.ttl_s else ():
            yield SlotView(slot.name, name, owner.get(slot.name), slot.active, slot.retained_bytes)


def slot_findings(status: CurrentStatus) -> Iterator[Finding]:
    """Report slots that could not be created. A member cannot stream from a primary that has no slot for it."""
    for name, seen in sorted(status.heard().items()):
        if seen.report.slots_problem:
            hint = f"drop unused slots on {name}, or raise max_replication_slots and restart PostgreSQL there"
            yield Finding("slots.missing", "degraded", name, f"{name} {seen.report.slots_problem}", hint)


def slot_checks(status: CurrentStatus) -> Iterator[tuple[str, bool, str, str]]:
    instance, hoards = status.instance, status.snapshot.report.slot_wal
    if instance is not None:
        expected = {ARCHIVE_SLOT, SITE_SLOT, *status.state.logical_slots.kept}
        if instance.in_recovery:  # A standby keeps the members' slots for a failover.
            expected |= {slot_name(name) for name in status.state.members}
        idle = sorted(hoards.keys() - instance.active_slots - expected)
        detail = (
            f"replication slots: {len(instance.slots)}, retaining"
            f" {max([0, *instance.slot_wal.values()]) >> 20} MiB of WAL"
        )
        inactive = f"; inactive with much retained WAL: {', '.join(idle)}" if idle else ""
        yield (
            "host.slots",
            not idle,
            detail + inactive,
            "start the member or client that uses the slot; replace a lost member, or drop a slot of your own",
        )
