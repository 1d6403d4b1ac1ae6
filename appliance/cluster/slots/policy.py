"""Logical slots in the cluster configuration: the section `logical_slots`, and Patroni's `slots` and `ignore_slots`."""

from collections.abc import Mapping
from dataclasses import field

from appliance.cluster import config_parsers as read
from appliance.cluster.config_parsers import Setting
from appliance.cluster.slots.values import SlotSpec
from appliance.frozen import frozen

_FIELD = "logical"
RESERVED = ("appliance_", "citus_shard_")
"""Slots with these prefixes are never adopted."""
SETTINGS: Mapping[str, Setting] = {
    "adopt": Setting(f"{_FIELD}.adopt", read.flag, since_format=2),
    "hold_back": Setting(f"{_FIELD}.hold_back", read.flag, since_format=2),
    "restart_standbys": Setting(f"{_FIELD}.restart_standbys", read.flag, since_format=2),
    "sync_subscriptions": Setting(f"{_FIELD}.sync_subscriptions", read.flag, since_format=2),
}


@frozen
class LogicalPolicy:
    adopt: bool = True
    hold_back: bool = True
    restart_standbys: bool = True
    sync_subscriptions: bool = True
    declared: Mapping[str, SlotSpec] = field(default_factory=dict)
    ignored: tuple[Mapping[str, object], ...] = ()

    def keeps(self, name: str, spec: SlotSpec) -> bool:
        """Return whether a logical slot that exists on one member is kept on all."""
        about = {"name": name, "type": "logical", "database": spec.database, "plugin": spec.plugin}
        ignored = any(all(about[key] == str(value) for key, value in pattern.items()) for pattern in self.ignored)
        return not name.startswith(RESERVED) and (name in self.declared or (self.adopt and not ignored))


def nested(values: Mapping[str, object], document: Mapping[str, object]) -> dict[str, object]:
    """Collect this section's parsed settings, and the slots of the validated document, in the field `logical`."""
    own, rest = read.split_section(values, _FIELD)
    slots, ignored = document.get("slots"), document.get("ignore_slots")
    declared = {
        name: SlotSpec(slot["database"], slot["plugin"], slot.get("two_phase") is True)
        for name, slot in (slots.items() if isinstance(slots, Mapping) else ())
        if read.is_logical(slot) and all(isinstance(slot.get(key), str) for key in ("database", "plugin"))
    }
    policy = LogicalPolicy(
        **own, declared=declared, ignored=tuple(ignored) if isinstance(ignored, list | tuple) else ()
    )
    return rest | {_FIELD: policy}
