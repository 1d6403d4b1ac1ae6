"""Convert a cluster configuration from what a user or Patroni wrote to what is stored.

Every replica evaluates the stored document, including those of release 0.1.0 during an upgrade. So other spellings and
Patroni's extra keys are resolved here, before the document is proposed, and `read_policy` stays strict
(docs/decisions/0037).
"""

import re
from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import suppress

from appliance.cluster import patroni_keys as patroni
from appliance.cluster import spelling
from appliance.cluster.addresses import is_host
from appliance.cluster.backup.policy import DEFAULT_SCHEDULES
from appliance.cluster.config import (
    KNOWN_KEYS,
    PARAMETER_SECTIONS,
    SECTIONS,
    field_of,
    flat,
    merged,
    read_policy,
    read_setting,
)
from appliance.cluster.config_parsers import LONGEST_S, ConfigError, duration_s, is_logical
from appliance.cluster.declared.policy import SETTINGS as DECLARED
from appliance.cluster.declared.spelling import objects
from appliance.cluster.slots.policy import RESERVED
from appliance.frozen import frozen

Document = Mapping[str, object]

_PARAMETERS = frozenset(f"postgresql.{name}" for name in PARAMETER_SECTIONS)
_SECTIONS = frozenset({*SECTIONS, "postgresql.recovery_conf", *_PARAMETERS})
_SLOT_KEYS = ("type", "database", "plugin", "two_phase", "cluster_type")
_HOLD_BACK = "manage_synchronized_standby_slots"
_GROUPED_DIGITS = re.compile(r"[0-9]{1,3}(_[0-9]{3})+")
_LONGEST_TTL = (86400, "1d")
"""A lease keeps its ttl, so an election may have to wait that long, whatever is set later."""
_SEGMENT_MB = 16
"""PostgreSQL's default, which Patroni also assumes for wal_keep_segments."""


@frozen
class Converted:
    document: Document
    notes: tuple[str, ...] = ()
    """one line for each key that was dropped or replaced, or has no effect yet; each starts with the dotted key"""


def unwrapped(given: Document) -> Document:
    """Return the settings within the output of `config show` or `GET /api/v1/config`. Leave other input as it is."""
    inner = given.get("document")
    is_wrapped = given.keys() <= {"version", "document", "at", "requester", "reason"}
    return inner if is_wrapped and isinstance(inner, Mapping) else given


def convert(given: Document) -> Converted:
    """Convert a whole document. What is invalid stays in it, so that `problems` or `read_policy` reports it."""
    return changed({}, given, whole=True)


def changed(present: Document, given: Document, *, whole: bool) -> Converted:
    """Return the document that replaces `present`. Unless `whole` is set, `given` is a merge patch."""
    found: list[str] = []
    present, given = _nested(present), _nested(given)
    if not whole and given.get("standby_cluster") == {}:
        # An empty patch changes nothing, as in Patroni. Without this section, a standby cluster would be promoted.
        given = {name: value for name, value in given.items() if name != "standby_cluster"}
    section = _section("", _with_hold_back(given, found), found)
    # Once more, for a dotted key whose section is given as null.
    document = _nested(_without_nulls("", section) if whole else merged(present, section))
    for key in sorted(DECLARED.keys() & section.keys()):
        document[key] = objects(key, None if whole else present.get(key), section[key], found, whole=whole)
        if document[key] is None:
            del document[key]
    postgresql = given.get("postgresql")
    from_patroni = "retry_timeout" in given or (isinstance(postgresql, Mapping) and "use_slots" in postgresql)
    # Patroni accepts these without synchronous replication. Anyone else who asks for them is refused.
    for key in ("failsafe_mode", "synchronous_mode_strict") if from_patroni else ():
        if section.get(key) is True and document.get("synchronous_mode") in (False, "off"):
            del document[key]
            found.append(f"{key}: left out, because it needs synchronous replication, and synchronous_mode is off")
    return Converted(document, tuple(found))


def _nested(document: Document) -> dict[str, object]:
    """Move each key like `backup.enabled` into its section, where it replaces a value of that name.

    `read_policy` accepts such a key, but it would escape the check of the state format, and override later changes.
    """
    result = dict(document)
    for key, value in document.items():
        section, _, name = str(key).rpartition(".")
        others = result.get(section, {})
        if section and key in KNOWN_KEYS and isinstance(others, Mapping):
            del result[key]
            result[section] = {**others, name: value}
    return result


def _with_hold_back(given: Document, found: list[str]) -> Document:
    own = given.get("logical_slots", {})
    if _HOLD_BACK not in given or not isinstance(own, Mapping):
        return given
    found.append(f"{_HOLD_BACK}: stored as logical_slots.hold_back, unless that is set")
    rest = {name: value for name, value in given.items() if name != _HOLD_BACK}
    return rest | {"logical_slots": {"hold_back": given[_HOLD_BACK], **own}}


def _without_nulls(prefix: str, section: Document) -> dict[str, object]:
    return {
        name: _without_nulls(f"{prefix}{name}.", value)
        if f"{prefix}{name}" in _SECTIONS and isinstance(value, Mapping)
        else value
        for name, value in section.items()
        if value is not None
    }


def _section(path: str, given: Document, found: list[str]) -> dict[str, object]:
    kept: dict[str, object] = {}
    for name, value in given.items():
        key = f"{path}.{name}" if path else name
        if reason := _not_needed(key, value, given):
            found += [patroni.note(key, reason)] if value is not None else []
            kept |= {name: None} if value is None or key == "standby_cluster" else {}
            current = patroni.RENAMED.get(key, key)
            is_overridden = current != key and current in given
            if current in patroni.RENAMED.values() and not is_overridden:
                kept[current] = None  # a timeout of 0 means the default, so a stored one must not stay
        elif key in patroni.RENAMED:
            kept[patroni.RENAMED[key]] = _spelled(patroni.RENAMED[key], value, found)
            found.append(f"{key}: stored under its current name, {patroni.RENAMED[key]}")
        elif path in _PARAMETERS:
            kept |= _parameter(key, name, value, found)
        elif key in _SECTIONS and isinstance(value, Mapping):
            below = _section(key, value, found)
            kept |= {name: below} if below or not value else {}
        elif key == "slots" and isinstance(value, Mapping):
            kept[name] = dict(_slots(value, found))
        else:
            kept[name] = _spelled(key, value, found)
    return kept


def _not_needed(key: str, value: object, siblings: Document) -> str:
    section, _, name = key.rpartition(".")
    if reason := patroni.NOT_NEEDED.get(key.lower() if section in _PARAMETERS else key):
        return reason
    if key in patroni.RENAMED and patroni.RENAMED[key] in siblings:
        return f"{patroni.RENAMED[key]} is set"
    if name == "wal_keep_segments" and section in _PARAMETERS and "wal_keep_size" in siblings:
        return "wal_keep_size is set"
    if section == "postgresql" and key not in KNOWN_KEYS and _is_replica_method(name, value, siblings):
        return patroni.NOT_NEEDED["postgresql.create_replica_methods"]
    is_off = not value if isinstance(value, Mapping) else spelling.truth(value) is False
    return patroni.NOT_NEEDED_WHEN_OFF.get(patroni.RENAMED.get(key, key), "") if is_off else ""


def _is_replica_method(name: str, value: object, postgresql: Document) -> bool:
    """Each entry of Patroni's create_replica_methods may have a section of that name."""
    methods = postgresql.get("create_replica_methods") or postgresql.get("create_replica_method")
    return isinstance(value, Mapping) and isinstance(methods, list) and name in methods


def _parameter(key: str, name: str, value: object, found: list[str]) -> Document:
    segments = spelling.number(value)
    if name == "wal_keep_segments" and type(segments) is int:
        size = f"{segments * _SEGMENT_MB}MB"
        found.append(f"{key}: stored as wal_keep_size = {size}, which replaced it in PostgreSQL 13")
        return {"wal_keep_size": size}
    return {name: ungrouped(name, value)}


def ungrouped(name: str, value: object) -> object:
    """Read YAML 1.1's `10_000`, which PostgreSQL would refuse, as a number. A custom parameter stays as typed."""
    is_grouped = isinstance(value, str) and "." not in name and _GROUPED_DIGITS.fullmatch(value)
    return spelling.number(value) if is_grouped else value


def _slots(given: Document, found: list[str]) -> Iterator[tuple[str, object]]:
    for name, slot in given.items():
        if not isinstance(slot, Mapping):
            yield name, slot
            continue
        kept = {key: spelling.word(v) if key == "type" else spelling.text(v) for key, v in slot.items()}
        if kept.get("cluster_type") == "standby" and is_logical(kept):
            found.append(patroni.note(f"slots.{name}", "a standby cluster keeps no logical slots"))
        elif is_logical(kept):
            kept |= {"two_phase": spelling.truth(slot["two_phase"])} if "two_phase" in slot else {}
            yield name, {"type": "logical", **kept}  # release 0.1.0 would read it as physical without the type
        else:
            yield name, kept


def _spelled(key: str, value: object, found: list[str]) -> object:
    """Return the first reading of a value that its setting accepts, or else the value."""
    if value == "" and key.startswith("standby_cluster."):
        return None  # Patroni treats an empty value as unset
    if value is None or key not in KNOWN_KEYS:
        return value
    texts = [spelling.text(item) for item in value] if isinstance(value, list) else value
    readers = (spelling.truth, spelling.duration, spelling.size, spelling.word)
    for reading in (value, *(read(value) for read in readers), texts):
        try:
            read_setting(key, reading)
        except ConfigError:
            continue
        return reading
    if key in DEFAULT_SCHEDULES and isinstance(value, str):
        return _schedule(key, value, found)
    if field_of(key).endswith(("_s", "_days")) and (readings := spelling.duration_readings(value)):
        found.append(f"{key}: {value!r} is ambiguous; write {readings}")
    return value


def _schedule(key: str, written: str, found: list[str]) -> str:
    from appliance.cluster.backup.spelling import stored_schedule

    try:
        stored = stored_schedule(written)
    except ValueError as error:
        found.append(f"{key}: {written!r} cannot be used: {error}")
        return written
    found.append(f"{key}: stored as {stored!r}; times are UTC")
    return stored


def problems(document: Document) -> tuple[str, ...]:
    """Return why a converted document is invalid. The checks that need the members or PostgreSQL are not included."""
    try:
        read_policy(document)
    except ConfigError as error:
        return (*error.problems, *ambiguities(document))
    return tuple(ambiguities(document))


def ambiguities(document: Document) -> Iterator[str]:
    """Yield what would be dropped or cannot work. `read_policy` must accept every document that was ever stored."""
    settings = flat(document)
    yield from _in_unnamed_section(settings)
    yield from _too_long(settings)
    for key in sorted(_PARAMETERS):
        names = section if isinstance(section := settings.get(key), Mapping) else {}
        for twice in (name for name, count in Counter(map(str.lower, names)).items() if count > 1):
            spellings = " and ".join(sorted(name for name in names if name.lower() == twice))
            yield f"{key}: {spellings} are the same parameter; remove one"
    for name in ("parameters", "pg_hba", "pg_ident"):
        if {f"postgresql.{name}_replica", f"postgresql.{name}_standby"} <= settings.keys():
            yield f"postgresql.{name}_replica: is another name for postgresql.{name}_standby; use only one of them"
    hosts = settings.get("standby_cluster.host") or []
    for host in hosts if isinstance(hosts, list | tuple) else str(hosts).split(","):
        if not is_host(str(host).strip()):
            yield f"standby_cluster.host: {host!r} is not a host name or an IP address"
    slots = document.get("slots")
    for name, slot in slots.items() if isinstance(slots, Mapping) else ():
        yield from _slot_problems(f"slots.{name}", slot if isinstance(slot, Mapping) else {})
    ignored = document.get("ignore_slots")
    for slot in ignored if isinstance(ignored, list) else ():
        if isinstance(slot, Mapping) and slot.get("type") not in (None, "physical", "logical"):
            yield f"ignore_slots: {slot['type']!r} is not a slot type; use physical or logical"


def _too_long(settings: Document) -> Iterator[str]:
    for key in sorted(settings.keys() & KNOWN_KEYS):
        limit_s, limit = _LONGEST_TTL if key == "ttl" else (LONGEST_S, "100y")
        if field_of(key).endswith(("_s", "_days")):
            with suppress(ConfigError):  # `read_policy` reports it, or the value is `off`
                if duration_s(key, settings[key]) > limit_s:
                    yield f"{key}: {settings[key]!r} is too long; use at most {limit}"


def _in_unnamed_section(settings: Document) -> Iterator[str]:
    for key in settings:
        if key.startswith(".") and key[1:] in KNOWN_KEYS:
            yield f"{key}: a section without a name; write {key[1:]} at the top level"


def _slot_problems(key: str, slot: Document) -> Iterator[str]:
    for name in sorted(slot.keys() - set(_SLOT_KEYS)):
        yield f"{key}.{name}: unknown setting; use {', '.join(_SLOT_KEYS)}"
    if slot.get("cluster_type", "primary") not in ("primary", "standby"):
        yield f"{key}.cluster_type: {slot['cluster_type']!r} is neither primary nor standby"
    if not is_logical(slot) and slot.keys() & {"database", "plugin", "two_phase"}:
        yield f"{key}: a physical slot has no database, plugin or two_phase; remove them, or set type: logical"
    if not isinstance(slot.get("two_phase", False), bool):
        yield f"{key}.two_phase: {slot['two_phase']!r} is neither true nor false"
    if is_logical(slot) and key.removeprefix("slots.").startswith(RESERVED):
        yield f"{key}: names that start with {' or '.join(RESERVED)} are reserved; choose another name"
