"""Replication slots in `/metrics`."""

from appliance.api.http.prometheus import Page
from appliance.features.slots.logical_status import is_read, logical_views
from appliance.features.slots.status import all_owners
from appliance.status.current import CurrentStatus


def slot_metrics(page: Page, status: CurrentStatus) -> None:
    """Export every slot of the local PostgreSQL. Slots that the appliance does not manage have no owner."""
    instance, owner = status.instance, all_owners(status)
    kept, active = list[dict[str, object]](), list[dict[str, object]]()
    if instance is not None:
        for name in sorted(instance.slots):
            kept.append({"slot": name, "owner": owner.get(name), "value": instance.slot_wal.get(name, 0)})
            active.append(kept[-1] | {"value": name in instance.active_slots})
    page.rows("appliance_slot_retained_bytes", "gauge", "WAL retained by a replication slot.", kept)
    page.rows("appliance_slot_active", "gauge", "1 if the replication slot is in use.", active)
    views = tuple(logical_views(status))
    own = {view.name: copy for view in views for copy in view.members if copy.member == status.me}
    for name, meaning, values in (
        ("ready", "1 if a consumer could continue on this member.", {n: c.state == "ready" for n, c in own.items()}),
        ("read", "1 if a consumer reads the slot on any member.", {v.name: is_read(status, v) for v in views}),
        ("lost", "1 if no member has a valid copy.", {view.name: view.lost for view in views}),
        ("held_back", "1 if the primary sends only safely replicated commits.", {v.name: v.held_back for v in views}),
        ("lag_bytes", "WAL that the consumer has not confirmed.", {view.name: view.lag_bytes for view in views}),
    ):
        rows = [{"slot": slot, "value": value} for slot, value in values.items() if value is not None]
        page.rows(f"appliance_logical_slot_{name}", "gauge", meaning, rows)
