"""The section `activity` of the cluster configuration."""

import re
from collections.abc import Mapping

from appliance.cluster import config_parsers as read
from appliance.cluster.activity import exemptions
from appliance.cluster.config_parsers import ConfigError, Setting
from appliance.frozen import frozen

_PERCENT = re.compile(r"([0-9]{1,3}(?:\.[0-9]{1,6})?) ?%")


@frozen
class ActivityPolicy:
    """A threshold of None turns its finding off."""

    enabled: bool = True
    lock_wait_s: float | None = 10.0
    failed_transactions_share: float | None = 0.5
    old_transaction_s: float | None = 3600.0
    prepared_transaction_s: float | None = 300.0
    failing_subscription_s: float | None = 30.0
    sequence_used_share: float | None = 0.9
    exempt_databases: tuple[str, ...] = ()
    """these have no findings, and neither have their sequences and subscriptions"""
    exempt_roles: tuple[str, ...] = ()
    """their old transactions, waits and errors are no findings; the waits that they cause for other roles are"""
    exempt_sequences: tuple[exemptions.Name, ...] = ()
    """each is a database, a schema and a sequence"""
    exempt_subscriptions: tuple[exemptions.Name, ...] = ()
    """each is a database and a subscription"""


def _is_off(value: object) -> bool:
    return value is False or value == "off"  # YAML 1.1 reads a bare off as a boolean


def _duration_s(key: str, value: object) -> float | None:
    if _is_off(value):
        return None
    seconds = read.duration_s(key, value)
    if seconds < 1:
        raise ConfigError(f"{key}: {value!r} is below the minimum of 1s; use off to disable the finding")
    return seconds


def _share(key: str, value: object) -> float | None:
    if _is_off(value):
        return None
    found = _PERCENT.fullmatch(value) if isinstance(value, str) else None
    if found is None or not 1 <= float(found[1]) <= 100:
        raise ConfigError(f"{key}: {value!r} is not a percentage; write 1% to 100%, or off")
    return float(found[1]) / 100


SETTINGS: Mapping[str, Setting] = {
    "enabled": Setting("activity.enabled", read.flag, since_format=5),
    "lock_wait": Setting("activity.lock_wait_s", _duration_s, since_format=5),
    "failed_transactions": Setting("activity.failed_transactions_share", _share, since_format=5),
    "old_transaction": Setting("activity.old_transaction_s", _duration_s, since_format=5),
    "prepared_transaction": Setting("activity.prepared_transaction_s", _duration_s, since_format=5),
    "failing_subscription": Setting("activity.failing_subscription_s", _duration_s, since_format=5),
    "sequence_used": Setting("activity.sequence_used_share", _share, since_format=5),
    "exempt_databases": Setting("activity.exempt_databases", exemptions.databases, since_format=6),
    "exempt_roles": Setting("activity.exempt_roles", exemptions.roles, since_format=7),
    "exempt_sequences": Setting("activity.exempt_sequences", exemptions.sequences, since_format=6),
    "exempt_subscriptions": Setting("activity.exempt_subscriptions", exemptions.subscriptions, since_format=6),
}
