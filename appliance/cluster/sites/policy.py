"""The section `site_failover` of the cluster configuration."""

from collections.abc import Mapping

from appliance.cluster.config_parsers import Setting, duration_s, size_bytes

SECTION = "site_failover"
SETTINGS: Mapping[str, Setting] = {
    "after": Setting(f"{SECTION}.after_s", duration_s, since_format=2),
    "maximum_loss": Setting(f"{SECTION}.maximum_loss_bytes", size_bytes, since_format=2),
}
LEAST_TTLS = 3
"""A site lease lasts half of `after`. It must outlast a Raft election in the other site, and fencing starts early."""
