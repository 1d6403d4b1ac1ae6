"""The section `site_failover` of the cluster configuration."""

from collections.abc import Callable, Mapping

from appliance.cluster.config_parsers import duration_s, size_bytes
from appliance.cluster.sites.values import SiteFailover

SECTION = "site_failover"
SETTINGS: Mapping[str, tuple[str, Callable[[str, object], object]]] = {
    "after": (f"{SECTION}.after_s", duration_s),
    "maximum_loss": (f"{SECTION}.maximum_loss_bytes", size_bytes),
}
LEAST_TTLS = 3
"""A site lease lasts half of `after`. It must outlast a Raft election in the other site, and fencing starts early."""


def nested(values: Mapping[str, object]) -> dict[str, object]:
    """Collect this section's parsed settings in one field. An empty section accepts no loss."""
    own = {name.removeprefix(f"{SECTION}."): v for name, v in values.items() if name.startswith(f"{SECTION}.")}
    rest = {name: value for name, value in values.items() if not name.startswith(f"{SECTION}.")}
    return rest | {SECTION: SiteFailover(**own)} if own else rest  # type: ignore[arg-type]  # typed by the readers
