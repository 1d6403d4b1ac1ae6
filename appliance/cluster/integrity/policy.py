"""The section `integrity` of the cluster configuration."""

from collections.abc import Mapping

from appliance.cluster import config_parsers as read
from appliance.cluster.backup.policy import Schedule, schedule
from appliance.frozen import frozen

WEEKLY = "wed 03:00"
"""A bootstrap stores this schedule. An upgraded cluster has none."""


@frozen
class IntegrityPolicy:
    verify: Schedule = Schedule()
    repair: str = "manual"
    rate_bytes: int = 20 << 20


SETTINGS: Mapping[str, tuple[str, read.Reader]] = {
    "verify": ("integrity.verify", schedule),
    "repair": ("integrity.repair", read.choice("manual", "auto")),
    "rate": ("integrity.rate_bytes", read.size_bytes),
}
