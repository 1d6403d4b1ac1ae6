"""Encode and decode commands and states as versioned JSON. An invalid command decodes to a `Malformed` value."""

import json
import types
import typing
from collections.abc import Mapping
from dataclasses import MISSING, dataclass, fields, is_dataclass
from enum import StrEnum
from functools import cache
from typing import Any, Literal, NamedTuple, Union, get_args, get_origin, get_type_hints

from appliance.cluster.adoption.commands import AdoptionCommand
from appliance.cluster.backup.commands import BackupCommand
from appliance.cluster.citus.commands import CitusCommand
from appliance.cluster.commands import Command, RaiseFormat
from appliance.cluster.links.commands import LinkCommand
from appliance.cluster.sites.commands import SiteCommand
from appliance.cluster.slots.commands import SlotCommand
from appliance.cluster.standby.commands import StandbyCommand
from appliance.cluster.state import FORMAT, ClusterState
from appliance.cluster.upgrade.commands import UpgradeCommand
from appliance.cluster.zones.commands import ZoneCommand

COMMANDS: Mapping[str, type] = {c.__name__: c for c in get_args(Command)}
SINCE: Mapping[str, int] = dict.fromkeys(
    (
        "NoteProgress",
        "BootstrapFromBackup",
        "StartUnheld",
        *(c.__name__ for c in get_args(BackupCommand | AdoptionCommand | SlotCommand | UpgradeCommand)),
        *(c.__name__ for c in get_args(ZoneCommand | StandbyCommand | LinkCommand | SiteCommand | CitusCommand)),
    ),
    2,
) | {name: kind.since_format for name, kind in COMMANDS.items() if hasattr(kind, "since_format")}
"""The format that introduced each command added after format 1. From format 3 on, a command names its own."""
LIMIT_BYTES = 1 << 20
_UNIONS = frozenset({Union, types.UnionType})
_NULL = frozenset({type(None)})
_PLAIN = _NULL | {str, int, float, bool}


@dataclass(frozen=True, slots=True)
class Version:
    """The log formats and commands that one release supports. A value, so that a test can mix two releases."""

    format: int
    commands: Mapping[str, type]
    since: Mapping[str, int]

    def format_of(self, command: str) -> int:
        return self.since.get(command, 1)


THIS = Version(FORMAT, COMMANDS, SINCE)


@dataclass(frozen=True, slots=True)
class Malformed:
    """Bytes that are not a valid command in any release."""

    reason: str


@dataclass(frozen=True, slots=True)
class Newer:
    """A command or state that a newer release wrote and this one cannot interpret."""

    what: str
    known: int

    def __str__(self) -> str:
        return (
            f"contains {self.what}; this node supports only up to format {self.known}: install the newer version on"
            " this host"
        )


class _DecodeError(Exception):
    pass


def to_json(value: object) -> Any:
    """Convert frozen values to JSON types: dataclasses by field, sets sorted, enums by value."""
    kind = type(value)
    if kind in _PLAIN:
        return value
    if isinstance(value, StrEnum):
        return value.value
    if is_dataclass(kind):
        return {f.name: to_json(getattr(value, f.name)) for f in _fields(kind)}
    if isinstance(value, Mapping):
        return {str(k): to_json(v) for k, v in value.items()}
    if isinstance(value, frozenset | set):
        return sorted(to_json(v) for v in value)
    if isinstance(value, tuple | list):
        return [to_json(v) for v in value]
    return value


def shallow_json(value: object) -> object:
    """Convert only the outermost value. As the `default` of a JSON encoder, this is faster than `to_json`."""
    kind = type(value)
    if is_dataclass(kind):
        return {f.name: getattr(value, f.name) for f in _fields(kind)}
    if isinstance(value, Mapping | frozenset | set):
        return to_json(value)
    raise TypeError(f"{kind.__name__} cannot be encoded as JSON")


class _Field(NamedTuple):
    name: str
    kind: Any
    as_given: frozenset[type]
    """JSON types that need no conversion for this field"""
    needed: bool


@cache
def _fields(kind: type) -> tuple[_Field, ...]:
    hints = get_type_hints(kind)
    return tuple(
        _Field(f.name, hints[f.name], _as_given(hints[f.name]), f.default is MISSING and f.default_factory is MISSING)
        for f in fields(kind)
    )


def _as_given(kind: Any) -> frozenset[type]:
    options = get_args(kind) if get_origin(kind) in _UNIONS else (kind,)
    return frozenset(options if _PLAIN.issuperset(options) else _NULL.intersection(options))


def from_json(kind: Any, data: Any) -> Any:
    """Build a value of `kind` from JSON. Unknown fields are ignored, missing ones take their default.

    Raises ValueError naming the field that does not fit.
    """
    try:
        return _build(kind, data, getattr(kind, "__name__", str(kind)))
    except _DecodeError as error:
        raise ValueError(str(error)) from None


def _build(kind: Any, data: Any, where: str) -> Any:
    if kind is Any or kind is object:
        return data
    if is_dataclass(kind):
        return _build_dataclass(typing.cast("type", kind), data, where)
    origin = get_origin(kind)
    if origin in _UNIONS:
        return _build_union(kind, data, where)
    if origin is Literal:
        if data not in get_args(kind):
            raise _DecodeError(f"{where}: {data!r} is not one of {', '.join(map(str, get_args(kind)))}")
        return data
    if origin is None:
        return _build_plain(kind, data, where)
    return _build_container(origin, get_args(kind), data, where)


def _build_dataclass(kind: type, data: Any, where: str) -> Any:
    if not isinstance(data, Mapping):
        raise _DecodeError(f"{where}: expected an object, got {type(data).__name__}")
    values = {}
    for f in _fields(kind):
        if f.name in data:
            given = data[f.name]
            values[f.name] = given if type(given) in f.as_given else _build(f.kind, given, f"{where}.{f.name}")
        elif f.needed:
            raise _DecodeError(f"{where}: {f.name} is missing")
    return kind(**values)


def _build_union(kind: Any, data: Any, where: str) -> Any:
    options = get_args(kind)
    if data is None and type(None) in options:
        return None
    problem = _DecodeError(f"{where}: null is not allowed here")
    for option in options:
        if option is type(None):
            continue
        try:
            return _build(option, data, where)
        except _DecodeError as error:
            problem = error
    raise problem


def _build_container(origin: Any, args: tuple[Any, ...], data: Any, where: str) -> Any:
    if isinstance(origin, type) and issubclass(origin, Mapping):
        if not isinstance(data, Mapping):
            raise _DecodeError(f"{where}: expected an object, got {type(data).__name__}")
        return {str(k): _build(args[1], v, f"{where}.{k}") for k, v in data.items()}
    if not isinstance(data, list | tuple):
        raise _DecodeError(f"{where}: expected a list, got {type(data).__name__}")
    items = (_build(args[0], v, f"{where}[{i}]") for i, v in enumerate(data))
    return frozenset(items) if origin is frozenset else tuple(items)


def _build_plain(kind: Any, data: Any, where: str) -> Any:
    if isinstance(kind, type) and issubclass(kind, StrEnum):
        try:
            return kind(data)
        except ValueError:
            raise _DecodeError(f"{where}: {data!r} is not one of {', '.join(kind)}") from None
    if kind is float and type(data) is int:
        return float(data)
    if type(data) is not kind:
        raise _DecodeError(f"{where}: expected {kind.__name__}, got {type(data).__name__}")
    return data


def encode_command(command: Command, version: Version = THIS) -> bytes:
    """Encode a command so that every release that knows it can read it. A new meaning always gets a new name."""
    name = type(command).__name__
    document = {"format": version.format_of(name), "type": name, "body": to_json(command)}
    return json.dumps(document, separators=(",", ":"), sort_keys=True).encode()


def decode_command(raw: bytes, version: Version = THIS) -> Command | Malformed | Newer:
    """Decode a log entry. It is Malformed only if every release would reject it.

    The envelope is the same in all releases, and a command's fields never change (docs/decisions/0013).
    """
    if len(raw) > LIMIT_BYTES:
        return Malformed(f"the command is {len(raw)} bytes; the limit is {LIMIT_BYTES}")
    try:
        document = json.loads(raw)
    except (ValueError, RecursionError):
        return Malformed("not a JSON document")
    if not isinstance(document, dict):
        return Malformed("not a JSON object")
    number, name, body = (document.get(key) for key in ("format", "type", "body"))
    if type(number) is not int or number < 1:
        return Malformed(f"{number!r:.60} is not a valid format number")
    if not isinstance(name, str) or not isinstance(body, dict):
        return Malformed("the command name or body is missing or invalid")
    return _decode_body(number, name, body, version)


def _decode_body(number: int, name: str, body: dict[str, Any], version: Version) -> Command | Malformed | Newer:
    kind = version.commands.get(name)
    if number > version.format or kind is None:
        return Newer(f"command {name!r:.60} of format {number}", version.format)
    if number != version.format_of(name):
        return Malformed(f"{name} belongs to format {version.format_of(name)}, not {number}")
    try:
        command: Command = _build(kind, body, kind.__name__)
        unknown = _unknown(body, to_json(command))
    except (_DecodeError, RecursionError) as error:
        return Malformed(str(error) or "nested too deeply")
    if unknown:
        return Newer(f"command {name} with the unknown field {unknown!r:.60}", version.format)
    if isinstance(command, RaiseFormat) and command.format > version.format:
        return Newer(f"the upgrade to format {command.format}", version.format)
    return command


def _unknown(given: Any, known: Any) -> str:
    """Return the first field of `given` that decoding dropped, or an empty string."""
    if isinstance(given, dict) and isinstance(known, dict):
        pairs = ((key, _unknown(value, known[key]) if key in known else key) for key, value in given.items())
        return next((found for _, found in pairs if found), "")
    if isinstance(given, list) and isinstance(known, list):
        return next((found for pair in zip(given, known, strict=False) if (found := _unknown(*pair))), "")
    return ""


def encode_state(state: ClusterState) -> bytes:
    """Encode the state in the cluster's current format, so that every member can load any other's snapshot."""
    document = {"format": state.format, "state": to_json(state)}
    return json.dumps(document, separators=(",", ":"), sort_keys=True).encode()


def decode_state(raw: bytes, version: Version = THIS) -> ClusterState | Newer:
    """Decode a snapshot, or raise ValueError. Unknown fields are ignored: they are unused until their format is."""
    document = json.loads(raw)
    if not isinstance(document, dict) or type(document.get("format")) is not int:
        raise ValueError("not a cluster state")
    if document["format"] > version.format:
        return Newer(f"a state of format {document['format']}", version.format)
    state: ClusterState = from_json(ClusterState, document.get("state"))
    return state
