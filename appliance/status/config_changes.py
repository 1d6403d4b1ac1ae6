"""Compare two versions of the cluster configuration, setting by setting."""

import difflib
import re
from collections.abc import Iterator, Mapping

import yaml

from appliance.cluster.config import flat
from appliance.cluster.declared.policy import SETTINGS as DECLARED
from appliance.cluster.redaction import HIDDEN, hidden_setting
from appliance.input import read_single

_WORD = re.compile(r"[\w.:+-]+")


def leaves(document: Mapping[str, object]) -> Iterator[tuple[str, object]]:
    """Yield every setting under its dotted key, with one entry for each parameter, role and database."""
    for key, value in flat(document).items():
        if (key.startswith("postgresql.parameters") or key in DECLARED) and isinstance(value, Mapping) and value:
            yield from ((f"{key}.{name}", setting) for name, setting in value.items())
        else:
            yield key, value


def changes(old: Mapping[str, object], new: Mapping[str, object], *, hide_secrets: bool = False) -> list[list[str]]:
    """Return rows of setting, old value and new value. For lists, show only the removed and added items."""
    before, after = dict(leaves(old)), dict(leaves(new))
    changed = sorted(key for key in before.keys() | after.keys() if not _same(before.get(key), after.get(key)))
    rows = []
    for key in changed:
        sides = _differing(before.get(key), after.get(key))
        rows.append([key, *(_side(hidden_setting(key, side) if hide_secrets else side) for side in sides)])
    return rows


def _same(old: object, new: object) -> bool:
    is_switch = isinstance(old, bool) or isinstance(new, bool)
    return as_typed(old) == as_typed(new) if is_switch else old == new


def _differing(old: object, new: object) -> tuple[object, object]:
    if isinstance(old, list) and isinstance(new, list):
        # Not ndiff, which takes cubic time for many similar lines. The audit log calls this on the API's event loop.
        before, after = [str(line) for line in old], [str(line) for line in new]
        edits = [each for each in difflib.SequenceMatcher(None, before, after).get_opcodes() if each[0] != "equal"]
        gone = [line for _, start, end, _, _ in edits for line in before[start:end]]
        came = [line for _, _, _, start, end in edits for line in after[start:end]]
        return gone, came
    return old, new


def _side(value: object) -> str:
    if value is None:
        return "(default)"
    return HIDDEN if value == HIDDEN else as_typed(value)


def as_typed(value: object) -> str:
    """Format a value as it would be typed. Booleans become PostgreSQL's on and off, which are read too."""
    if isinstance(value, bool):
        return "on" if value else "off"
    if isinstance(value, str) and _WORD.fullmatch(value) and read_single(value, booleans=False) == value:
        return value
    return yaml.safe_dump(value, default_flow_style=True, width=10**6).removesuffix("\n").removesuffix("\n...")
