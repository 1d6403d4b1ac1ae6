"""Slots as text, from the API's JSON. The command line and the status page share it."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from appliance.words import size

_SHOWN = 5
_PHYSICAL_SHOWN = 8


def slot_table(slots: Sequence[Mapping[str, Any]]) -> Iterator[list[str]]:
    """Yield the header, and then a row for each slot."""
    members = sorted({copy["member"] for slot in slots for copy in slot["members"]})
    yield ["Slot", "Database", "Plugin", "Read on", "Lag", "Retained", "Held back", *members]
    for slot in slots:
        states = {copy["member"]: copy["state"] for copy in slot["members"]}
        amounts = (size(slot["lag_bytes"]), size(slot["retained_bytes"]), "yes" if slot["held_back"] else "no")
        about = (slot["name"], slot["database"], slot["plugin"], slot["read_on"] or "-")
        yield [*about, *amounts, *(states.get(member, "-") for member in members)]


def physical_lines(view: Mapping[str, Any]) -> Iterator[str]:
    """List the replication slots that retain the most WAL."""
    slots = [slot for slot in view["slots"] if slot["owner"] != "consumer"]
    for slot in sorted(slots, key=lambda slot: -(slot["retained_bytes"] or 0))[:_PHYSICAL_SHOWN]:
        owner = f"for {slot['owner']}" if slot["owner"] else "unmanaged"
        use = "active" if slot["active"] else "idle"
        yield f"{slot['name']} on {slot['member']} · {owner} · {use} · retains {size(slot['retained_bytes'] or 0)}"
    if len(slots) > _PHYSICAL_SHOWN:
        yield f"and {len(slots) - _PHYSICAL_SHOWN} more, none retaining more WAL; see `appliance status -o json`"


def logical_lines(view: Mapping[str, Any]) -> Iterator[str]:
    """Describe the slots for `status`: those that are not ready everywhere, then those that lag most."""
    slots = view["logical_slots"]
    ready = {slot["name"]: sum(copy["state"] == "ready" for copy in slot["members"]) for slot in slots}
    ordered = sorted(slots, key=lambda slot: (ready[slot["name"]] == len(slot["members"]), -(slot["lag_bytes"] or 0)))
    for slot in ordered[:_SHOWN]:
        unread = "use unknown" if any(copy["state"] == "unknown" for copy in slot["members"]) else "idle"
        use = "lost" if slot["lost"] else f"read on {slot['read_on']}" if slot["read_on"] else unread
        amounts = f"lag {size(slot['lag_bytes'])} · retains {size(slot['retained_bytes'])}"
        yield f"{slot['name']} · {use} · ready on {ready[slot['name']]} of {len(slot['members'])} · {amounts}"
    if len(slots) > _SHOWN:
        yield f"and {len(slots) - _SHOWN} more; see `appliance slots`"
