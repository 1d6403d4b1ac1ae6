"""The section `zone_failover` of the cluster configuration."""

from collections.abc import Mapping

from appliance.cluster.config_parsers import Setting, duration_s, size_bytes
from appliance.frozen import frozen

SECTION = "zone_failover"
SETTINGS: Mapping[str, Setting] = {
    "after": Setting(f"{SECTION}.after_s", duration_s, since_format=2),
    "maximum_loss": Setting(f"{SECTION}.maximum_loss_bytes", size_bytes, since_format=2),
}


@frozen
class ZoneFailover:
    """A standing acceptance of data loss for the loss of the primary's zone (R23)."""

    after_s: float = 30.0
    maximum_loss_bytes: int = 16 << 20
