"""The section `zone_failover` of the cluster configuration."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass

from appliance.cluster.config_parsers import duration_s, size_bytes

SECTION = "zone_failover"
SETTINGS: Mapping[str, tuple[str, Callable[[str, object], object]]] = {
    "after": (f"{SECTION}.after_s", duration_s),
    "maximum_loss": (f"{SECTION}.maximum_loss_bytes", size_bytes),
}


@dataclass(frozen=True, slots=True)
class ZoneFailover:
    """A standing acceptance of data loss for the loss of the primary's zone (R23)."""

    after_s: float = 30.0
    maximum_loss_bytes: int = 16 << 20


def nested(values: Mapping[str, object]) -> dict[str, object]:
    """Collect this section's parsed settings in one field. An empty section accepts no loss."""
    own = {name.removeprefix(f"{SECTION}."): v for name, v in values.items() if name.startswith(f"{SECTION}.")}
    rest = {name: value for name, value in values.items() if not name.startswith(f"{SECTION}.")}
    return rest | {SECTION: ZoneFailover(**own)} if own else rest  # type: ignore[arg-type]  # typed by the readers
