"""The section `integrity` of the cluster configuration."""

from collections.abc import Mapping

from appliance.cluster import config_parsers as read
from appliance.cluster.backup.policy import DEFAULT_SCHEDULES, SEVERAL_TIMES, Schedule, schedule
from appliance.cluster.config_parsers import Setting
from appliance.frozen import frozen


@frozen
class IntegrityPolicy:
    verify: Schedule = schedule("", DEFAULT_SCHEDULES["integrity.verify"])
    repair: str = "manual"
    rate_bytes: int = 20 << 20


SETTINGS: Mapping[str, Setting] = {
    "verify": Setting("integrity.verify", schedule, since_format=3, later=SEVERAL_TIMES),
    "repair": Setting("integrity.repair", read.choice("manual", "auto"), since_format=3),
    "rate": Setting("integrity.rate_bytes", read.size_bytes, since_format=3),
}
