"""Parsers for cluster configuration values: units, choices and lists. Each error suggests a valid value."""

import re
from collections.abc import Callable, Iterable, Mapping
from typing import Any, NamedTuple

from appliance.cluster import spelling
from appliance.cluster.pg_syntax import SIZE_UNITS_BYTES, TIME_UNITS_MS

_DURATION_UNITS_S = {unit: length_ms / 1000 for unit, length_ms in TIME_UNITS_MS.items()}
_LARGEST = 1e15
"""Upper bound for seconds and bytes. The comparison also rejects NaN and infinity."""
_QUANTITY = re.compile(r"\s*([0-9]+(?:\.[0-9]+)?)\s*([A-Za-z%]*)\s*")


ZONE = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,62}")
ANY_SLOT = "*"
"""Stands for an `ignore_slots` pattern without a name, which matches every slot."""
SLOT_NAME = re.compile(r"[a-z0-9_]{1,63}")
"""https://www.postgresql.org/docs/current/warm-standby.html#STREAMING-REPLICATION-SLOTS-MANIPULATION"""
_LOGICAL = "{type: logical, database: app, plugin: pgoutput}"
_BASEBACKUP = {
    "max-rate": (r"[0-9]{1,7}(\.[0-9]+)?[kM]?", "a rate from 32k to 1024M"),
    "checkpoint": ("fast|spread", "fast or spread"),
    "compress": (r"none|server-(gzip|lz4|zstd)(:[a-z0-9=,-]+)?", "server-gzip, server-lz4 or server-zstd"),
    "label": (r"[ -~]{1,200}", "a line of ASCII text"),
    "no-verify-checksums": ("", "no value"),
    "progress": ("", "no value"),
    "verbose": ("", "no value"),
}
"""The options that leave the copy's layout as it is: https://www.postgresql.org/docs/current/app-pgbasebackup.html"""
_PROBLEMS_SHOWN = 5
_MOST_STANDBYS = 8
LONGEST_S = 100 * 365 * 86400
"""The limit for every duration that is entered, and for how far ahead a time may be. Stored ones can be longer."""

Reader = Callable[[str, object], object]


class LaterValues(NamedTuple):
    """Values of a setting that need a later state format than the setting itself."""

    since_format: int
    keys: Callable[[str, object], Iterable[str]]
    """takes the setting's key and its unparsed value, and yields the keys that have such a value"""


class Setting(NamedTuple):
    """One row in a table of settings."""

    field: str
    """its dotted name in `Policy`"""
    read: Reader
    since_format: int
    """the first state format that has it; a new setting takes a format that no release uses yet"""
    later: tuple[LaterValues, ...] = ()


class ConfigError(ValueError):
    """Invalid settings. Each problem names the key, the value and the fix."""

    def __init__(self, *problems: str) -> None:
        # The text becomes the reason of a refusal, so keep it short.
        more = f" (and {len(problems) - _PROBLEMS_SHOWN} more)" if len(problems) > _PROBLEMS_SHOWN else ""
        super().__init__("; ".join(problems[:_PROBLEMS_SHOWN]) + more)
        self.problems = problems


def split_section(values: Mapping[str, object], section: str) -> tuple[dict[str, Any], dict[str, Any]]:
    """Return the parsed settings of one section without their prefix, and all others. Their readers have typed them."""
    own = {name.removeprefix(f"{section}."): v for name, v in values.items() if name.startswith(f"{section}.")}
    return own, {name: v for name, v in values.items() if not name.startswith(f"{section}.")}


def duration_s(key: str, value: object) -> float:
    """Parse `250ms`, `2s` or `30min`. A bare number is seconds, as in Patroni."""
    return _quantity(key, value, _DURATION_UNITS_S, "s", "2s or 500ms")


def drain_timeout_s(key: str, value: object) -> float:
    """New transactions wait meanwhile, and a router holds them for 30 s by default."""
    if not 0 < (seconds := duration_s(key, value)) <= 25:
        raise ConfigError(f"{key}: must be above 0s and at most 25s")
    return seconds


def typed_duration_s(key: str, value: object) -> float:
    """Parse a duration in any spelling. Stored values use `duration_s`, which every release reads alike."""
    if readings := spelling.duration_readings(value):
        raise ConfigError(f"{key}: {value!r} is ambiguous; write {readings}")
    if (seconds := duration_s(key, spelling.duration(value))) > LONGEST_S:
        raise ConfigError(f"{key}: {value!r} is too long; use at most 100y")
    return seconds


def size_bytes(key: str, value: object) -> int:
    """Parse a PostgreSQL size such as `1MB` or `64kB`. A bare number is bytes."""
    return int(_quantity(key, value, SIZE_UNITS_BYTES, "B", "1MB or 64kB"))


def _quantity(key: str, value: object, units: Mapping[str, float], default: str, example: str) -> float:
    if isinstance(value, int | float) and not isinstance(value, bool) and abs(value) < _LARGEST:
        number, unit = float(value), default
    else:
        match = _QUANTITY.fullmatch(value) if isinstance(value, str) else None
        if match is None:
            raise ConfigError(f"{key}: {value!r} is not a number with a unit; write for example {example}")
        number, unit = float(match[1]), match[2] or default
    if unit not in units:
        raise ConfigError(f"{key}: unit {unit!r} in {value!r} is not one of {', '.join(filter(None, units))}")
    if not 0 <= number < _LARGEST:
        raise ConfigError(f"{key}: {value!r} is negative or too large; write for example {example}")
    return number * units[unit]


def share(key: str, value: object) -> float:
    number = _quantity(key, value, {"": 1.0, "%": 0.01}, "", "1% or 0.01")
    if number >= 0.5:
        raise ConfigError(f"{key}: {value!r} is too large a clock drift; use less than 50%")
    return number


def flag(key: str, value: object) -> bool:
    if not isinstance(value, bool):
        raise ConfigError(f"{key}: {value!r} is neither true nor false")
    return value


def choice(*allowed: str) -> Callable[[str, object], str]:
    def read(key: str, value: object) -> str:
        # YAML 1.1 reads a bare on or off as a boolean.
        text = {True: "on", False: "off"}.get(value, value) if isinstance(value, bool) else value
        if text not in allowed:
            raise ConfigError(f"{key}: {value!r} is not one of {', '.join(allowed)}")
        return str(text)

    return read


def count(key: str, value: object) -> int:
    if isinstance(value, int) and not isinstance(value, bool) and 1 <= value <= _MOST_STANDBYS:
        return value
    raise ConfigError(f"{key}: {value!r} is not a valid number of standbys; use 1 to {_MOST_STANDBYS}")


def lag(key: str, value: object) -> int | None:
    """Parse a lag limit. Zero or less means no limit, as in Patroni."""
    if isinstance(value, int | float) and not isinstance(value, bool) and value <= 0:
        return None
    return size_bytes(key, value) or None


def zones(key: str, value: object) -> tuple[str, ...]:
    if not isinstance(value, list | tuple):
        raise ConfigError(f"{key}: {value!r} is not a list of names; write for example [east, west]")
    invalid = [name for name in value if not isinstance(name, str) or not ZONE.fullmatch(name)]
    if invalid:
        raise ConfigError(f"{key}: {invalid[0]!r} is not a valid zone name; use letters, digits, '.', '_' and '-'")
    return tuple(dict.fromkeys(value))


def slots(key: str, value: object) -> tuple[str, ...]:
    """Parse permanent slots in Patroni's layout, `{name: {type: physical}}`, and return the physical ones."""
    if not isinstance(value, Mapping):
        raise ConfigError(f"{key}: {value!r} is not a mapping of slots; write NAME: {{type: physical}} for each slot")
    for name, slot in value.items():
        if not isinstance(name, str) or not SLOT_NAME.fullmatch(name):
            raise ConfigError(
                f"{key}: {name!r} is not a valid slot name; use at most 63 lower-case letters, digits and '_'"
            )
        if slot is None:
            continue
        if not isinstance(slot, Mapping) or slot.get("type", "physical") not in ("physical", "logical"):
            raise ConfigError(f"{key}.{name}: {slot!r} is not a slot; write {{type: physical}} or {_LOGICAL}")
        if slot.get("type") == "logical" and not all(isinstance(slot.get(k), str) for k in ("database", "plugin")):
            raise ConfigError(f"{key}.{name}: a logical slot needs a database and a plugin; write {_LOGICAL}")
    return tuple(sorted(name for name, slot in value.items() if not is_logical(slot)))


def is_logical(slot: object) -> bool:
    """As in Patroni, a slot with a database or a plugin needs no type."""
    if not isinstance(slot, Mapping):
        return False
    return slot["type"] == "logical" if "type" in slot else bool(slot.keys() & {"database", "plugin"})


def ignored(key: str, value: object) -> frozenset[str]:
    """Parse Patroni's `ignore_slots` patterns. Return the names of the physical slots that they match."""
    if not isinstance(value, list | tuple) or not all(isinstance(slot, Mapping) for slot in value):
        raise ConfigError(f"{key}: {value!r} is not a list like [{{name: backup, type: physical}}]")
    if wrong := [slot for slot in value if slot.keys() - {"name", "type", "database", "plugin"}]:
        raise ConfigError(f"{key}: {wrong[0]!r} has an unknown key; use name, type, database and plugin")
    physical = [slot for slot in value if slot.get("type") != "logical" and not slot.keys() & {"database", "plugin"}]
    return frozenset(str(slot.get("name", ANY_SLOT)) for slot in physical)


def recovery_conf(key: str, value: object) -> str:
    """Parse Patroni's `recovery_conf`. Its other settings are managed by the appliance or are ordinary parameters."""
    if not isinstance(value, Mapping) or value.keys() - {"restore_command"}:
        raise ConfigError(
            f"{key}: only restore_command is allowed; put other settings in postgresql.parameters_standby"
        )
    command = value.get("restore_command", "")
    if not isinstance(command, str) or (command and not ("%f" in command and "%p" in command)) or "\0" in command:
        raise ConfigError(
            f"{key}.restore_command: {command!r} must be a command with %f and %p, like 'cp /archive/%f %p'"
        )
    return command


def program_options(key: str, value: object) -> dict[str, object]:
    """Parse a section of options, or Patroni's list of names and pairs. A bare name gets the value true."""
    found: dict[str, object] = {}
    for item in value if isinstance(value, list | tuple) else [value]:
        pairs = {item: True} if isinstance(item, str) else item
        if not isinstance(pairs, Mapping):
            raise ConfigError(f"{key}: {item!r} is not an option; write NAME: VALUE")
        if twice := found.keys() & pairs.keys():
            raise ConfigError(f"{key}.{min(twice)}: is set twice; remove one")
        found |= pairs
    return found


def basebackup(key: str, value: object) -> tuple[str, ...]:
    """Parse options of pg_basebackup into its arguments."""
    arguments = []
    for name, given in program_options(key, value).items():
        if name not in _BASEBACKUP:
            instead = "postgresql.wal_dir in node.yml" if name == "waldir" else ", ".join(_BASEBACKUP)
            raise ConfigError(f"{key}.{name}: is unknown or set by the appliance; use {instead}")
        pattern, wanted = _BASEBACKUP[name]
        if not pattern and isinstance(is_set := given is None or spelling.truth(given), bool):
            arguments += [f"--{name}"] if is_set else []
            continue
        text = spelling.text(given)
        if not isinstance(text, str) or not re.fullmatch(pattern, text) or (name == "max-rate" and not _is_rate(text)):
            raise ConfigError(f"{key}.{name}: {given!r} is not valid; expected {wanted}")
        arguments.append(f"--{name}={text}")
    return tuple(arguments)


def _is_rate(text: str) -> bool:
    return 32 <= float(text.rstrip("kM")) * (1024 if text.endswith("M") else 1) <= 1 << 20


def lines(key: str, value: object) -> tuple[str, ...]:
    if not isinstance(value, list | tuple) or not all(isinstance(line, str) for line in value):
        raise ConfigError(f"{key}: expected a list of lines, each a string")
    return tuple(value)


def parameters(key: str, value: object) -> Mapping[str, str]:
    if not isinstance(value, Mapping):
        raise ConfigError(f"{key}: expected parameter names with values")
    return {str(name): _parameter(f"{key}.{name}", v) for name, v in value.items()}


def reasons(key: str, value: object) -> Mapping[str, str]:
    """Parse the findings that an operator accepts, each with its reason."""
    example = f"write for example '{key}.host.swappiness=the hosts have no swap'"
    if not isinstance(value, Mapping):
        raise ConfigError(f"{key}: expected finding codes with reasons; {example}")
    for name, reason in value.items():
        if not re.fullmatch(r"[a-z_]+(\.[a-z0-9_]+)+(@[^@]+)?", name):
            raise ConfigError(f"{key}: {name!r} is not in the form CODE or CODE@MEMBER; {example}")
        if not isinstance(reason, str) or not reason.strip() or not reason.isprintable():
            raise ConfigError(f"{key}.{name}: needs a reason, as one line of text; {example}")
    return dict(value)


def _parameter(key: str, value: object) -> str:
    if isinstance(value, bool):
        return "on" if value else "off"
    if isinstance(value, str | int | float):
        return str(value)
    raise ConfigError(f"{key}: {value!r} is not a single value; write it as PostgreSQL would, in quotes")
