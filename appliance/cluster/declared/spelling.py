"""Convert `roles` and `databases` from what a user wrote to what is stored (docs/decisions/0037)."""

from collections.abc import Mapping

from appliance.cluster import spelling
from appliance.cluster.config import merged
from appliance.cluster.declared.values import FLAGS

_NESTED = frozenset({"member_of", "schemas", "extensions", "connect"})
_SPELLINGS = {
    **dict.fromkeys((*FLAGS, "absent"), spelling.truth),
    "connection_limit": spelling.number,
    "password": spelling.word,
    "valid_until": spelling.word,
}


def objects(key: str, present: object, given: object, notes: list[str], *, whole: bool) -> object:
    """Merge a list or mapping of objects into `present`. Return None if none is left.

    Unlike a plain merge patch, this keeps entries without settings, and the other names of a list.
    """
    if isinstance(given, list):
        return [spelling.text(name) for name in given]
    if not isinstance(given, Mapping):
        return given
    entries: dict[str, object] = {name: {} for name in present} if isinstance(present, list | tuple) else {}
    entries |= present if isinstance(present, Mapping) else {}
    for name, settings in given.items():
        if isinstance(settings, Mapping):
            entries[name] = _entry(f"{key}.{name}", entries.get(name), settings, notes, whole=whole)
        elif settings is not None or whole:
            entries[name] = {} if settings is None else settings
        elif entries.pop(name, None) is None:
            notes.append(f"{key}.{name}: not declared, because an empty value removes an entry; write {{}} instead")
    return entries if entries or not given else None


def _entry(key: str, present: object, given: Mapping[str, object], notes: list[str], *, whole: bool) -> object:
    """Declaring an object again withdraws `absent`, so that a drop that is still waiting does not happen."""
    settings = {**(present if isinstance(present, Mapping) else {}), "absent": None}
    for name, value in given.items():
        if name in _NESTED:
            settings[name] = objects(f"{key}.{name}", settings.get(name), value, notes, whole=whole)
        elif name == "parameters" and isinstance(value, Mapping):
            before = settings.get(name)
            settings[name] = merged(before if isinstance(before, Mapping) else {}, value, any_case=True) or None
        else:
            settings[name] = _SPELLINGS.get(name, spelling.text)(value)
    return {name: value for name, value in settings.items() if value is not None}
