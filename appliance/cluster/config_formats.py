"""Find the part of a cluster configuration that needs a later state format (docs/decisions/0013).

The formats come from the tables of settings, so a new setting changes nothing here.
"""

from collections.abc import Callable, Iterator, Mapping
from typing import Any

from appliance.cluster.config import KNOWN_KEYS, SECTIONS, SETTINGS, given_settings
from appliance.cluster.state import FORMAT

_SECTION_FORMATS = {
    section: min(setting.since_format for key, setting in SETTINGS.items() if key.startswith(f"{section}."))
    for section in SECTIONS
}
"""A section is as old as its oldest setting. Older replicas refuse it even if it is empty."""


def format_problem(document: Mapping[str, object], agreed: int) -> str | None:
    """Return why a cluster of the state format `agreed` cannot store the document, or None."""
    for number in range(2, FORMAT + 1):
        if agreed < number and (key := needing_format(document, number)) is not None:
            advice = _WORDING.get(number, f"needs state format {number}; upgrade every member first")
            return f"{key}: {advice}"
    return None


def needing_format(document: Mapping[str, object], number: int) -> str | None:
    """Return a key whose section, setting or value was added in exactly this format, or None."""
    keys = list(_added_in(document, number))
    if number in _ORDER:
        keys.sort(key=_ORDER[number])
    return keys[0] if keys else None


def _added_in(document: Mapping[str, object], number: int) -> Iterator[str]:
    yield from (name for name in document if _SECTION_FORMATS.get(name) == number)
    for key, value in given_settings(document):
        setting = SETTINGS.get(key)
        if setting is None:
            if key.startswith(_UNKNOWN_PREFIXES.get(number, ())):
                yield key
            continue
        came_with_section = _SECTION_FORMATS.get(key.rpartition(".")[0]) == number
        if setting.since_format == number and not came_with_section:
            yield key
        for later in setting.later:
            if later.since_format == number:
                yield from later.keys(key, value)


# A stored log must replay with the same refusals. The rest of this file keeps their texts, and needs no new entries.


def _order_in_format_2(key: str) -> tuple[int, int | str]:
    if key.startswith("slots."):
        return 2, key
    if key.startswith("postgresql."):
        return 1, KNOWN_KEYS.index(key)
    return 0, key


_ORDER: Mapping[int, Callable[[str], Any]] = {
    2: _order_in_format_2,
    3: lambda key: key == "integrity",
    5: lambda key: key.startswith("roles."),
    6: lambda key: key != "pooled_sessions",
}
"""Sort keys that decide which of several keys is named. Otherwise it is a section, or the document's first setting."""
_UNKNOWN_PREFIXES = {3: ("backup.verify", "backup.second"), 6: ("activity.exempt_",)}
"""Unknown keys that are refused for their format before they are refused as unknown."""
_WORDING = {
    2: "needs state format 2; start and upgrade every member first",
    3: "this value needs state format 3; upgrade every member first",
    6: "this value needs state format 6; upgrade every member first",
}
