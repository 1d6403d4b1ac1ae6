"""Complete a cluster configuration with the defaults in force, written as a user would set them."""

import math
from collections.abc import Mapping
from operator import attrgetter

from appliance.cluster import spelling
from appliance.cluster.backup.policy import DEFAULT_SCHEDULES
from appliance.cluster.config import KNOWN_KEYS, field_of, flat, read_policy


def with_defaults(document: Mapping[str, object]) -> dict[str, object]:
    """Leave out empty defaults and the sections of features that are off. Raises ConfigError."""
    given = flat(document)
    # These may have hidden values, which do not parse. No default depends on them.
    policy = read_policy({key: v for key, v in document.items() if key not in {"postgresql", "standby_cluster"}})
    complete = dict(document)
    for key in (key for key in KNOWN_KEYS if key not in given):
        section, _, name = key.rpartition(".")
        try:
            value = DEFAULT_SCHEDULES.get(key) or _written(field_of(key), attrgetter(field_of(key))(policy))
        except AttributeError:
            continue
        if value is not None and isinstance(others := complete.get(section, {}), Mapping):
            complete |= {section: {**others, name: value}} if section else {name: value}
    return complete


def _written(field: str, value: object) -> object:
    if not isinstance(value, str | int | float) or value in {"", math.inf}:
        return None
    if field.endswith("_s"):
        return spelling.duration_text(float(value))
    if field.endswith("_share"):
        return f"{float(value):.0%}"
    if field.endswith("_bytes") and isinstance(value, int) and value % (1 << 20) == 0:
        return f"{value >> 20}MB"
    return f"{value}d" if field.endswith("_days") else value
