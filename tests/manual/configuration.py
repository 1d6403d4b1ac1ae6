"""Update the tables of keys in the two configuration references: `python -m tests.manual.configuration`.

Keys, types and defaults come from the code. Descriptions, and the table that a key belongs to, come from the page.
A new key gets a row with an empty description, which fails tests/unit/config/test_node_yml.py until it is filled in.
"""

import inspect
import math
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from enum import Enum
from operator import attrgetter
from pathlib import Path
from types import NoneType, UnionType
from typing import Annotated, Literal, Union, get_args, get_origin, get_type_hints

from pydantic import BaseModel, StrictBool

from appliance.cluster import config as cluster
from appliance.cluster import config_parsers as readers
from appliance.cluster import patroni_keys as patroni
from appliance.cluster.activity import exemptions
from appliance.cluster.activity import policy as activity
from appliance.cluster.backup import policy as backup
from appliance.cluster.citus import policy as citus
from appliance.cluster.declared import policy as declared
from appliance.cluster.sites.values import SiteFailover
from appliance.cluster.standby import policy as standby
from appliance.cluster.zones.policy import ZoneFailover
from appliance.config import parsers as values
from appliance.config.model import NodeConfig

REFERENCE = Path(__file__).parents[2] / "docs" / "reference"
HEADER = "| Key | Type | Default | Description |"
ROW = re.compile(r"\| `(?P<key>[^`]+)` \|[^|]*\|[^|]*\|(?P<description>.*)\|")
STATE_DIR = Path("/STATE_DIR")

NODE_TYPES = (
    (StrictBool, "boolean"),
    (int, "integer"),
    (str, "string"),
    (values.AbsolutePath, "path"),
    (values.ApplyDelay, "duration"),
    (values.Basebackup, "options"),
    (values.ElectionTimeout, "two durations"),
    (values.Interval, "duration or `off`"),
    (values.Listen, "address"),
    (values.ListenList, "addresses"),
    (values.NodeName, "name"),
    (values.Priority, "integer"),
    (values.Program, "command"),
    (values.Timeout, "duration"),
    (values.Reachable, "address"),
    (values.Seconds, "duration"),
    (values.SegmentMb, "size"),
    (values.SqlName, "SQL name"),
    (values.Vip, "IP address"),
    (values.Zone, "name"),
)
CLUSTER_TYPES = {
    activity._duration_s: "duration or `off`",
    activity._share: "percentage or `off`",
    exemptions.databases: "list",
    exemptions.roles: "list",
    exemptions.sequences: "list",
    exemptions.subscriptions: "list",
    readers.drain_timeout_s: "duration",
    backup._archive_timeout_s: "duration",
    backup._days: "days",
    backup.schedule: "schedule",
    citus._databases: "list",
    citus._group: "integer",
    citus.SETTINGS["database"].read: "string",
    **{setting.read: "mapping" for setting in declared.SETTINGS.values()},
    readers.basebackup: "options",
    readers.count: "integer",
    readers.duration_s: "duration",
    readers.flag: "boolean",
    readers.ignored: "list",
    readers.lag: "size",
    readers.lines: "list",
    readers.parameters: "mapping",
    readers.reasons: "mapping",
    readers.recovery_conf: "mapping",
    readers.share: "percentage",
    readers.size_bytes: "size",
    readers.slots: "mapping",
    readers.zones: "list",
    standby._command: "command",
    standby._delay_s: "duration",
    standby._hosts: "hosts",
    standby._methods: "list",
    standby._ports: "ports",
    standby._restore_command: "command",
    standby._slot: "name",
}
DEFAULTS = {"standby_cluster.port": 5432, "citus.group": None, "citus.database": None}
OLD_VALUES = {("pooled_sessions", "report")}
"""Accepted only because stored configurations have them."""


@dataclass(frozen=True, slots=True)
class Key:
    name: str
    type: str
    default: str

    def row(self, description: str) -> str:
        return f"| `{self.name}` | {self.type} | {self.default} | {description} |"


def node_keys() -> list[Key]:
    """List the keys of node.yml, without the sections that only hold other keys."""
    minimal = {"name": "n", "cluster": "c", "members": {"n": "host:1"}, "state_dir": STATE_DIR}
    keys = _model_keys(NodeConfig, NodeConfig.read(minimal), "")
    return list(dict.fromkeys(replace(key, name=described_as(key.name)) for key in keys))


def described_as(key: str) -> str:
    """Return the key whose row describes this one: both repositories have the same keys."""
    return key.replace("backup.second.", "backup.")


def _model_keys(model: type[BaseModel], loaded: BaseModel | None, prefix: str) -> Iterator[Key]:
    hints = get_type_hints(model, include_extras=True)
    for name, field in model.model_fields.items():
        key, hint, value = prefix + (field.alias or name), _without_none(hints[name]), getattr(loaded, name, None)
        if isinstance(hint, type) and issubclass(hint, BaseModel):
            yield from _model_keys(hint, value, f"{key}.")
            continue
        kind = _node_type(key, hint)
        if not field.is_required():
            default = _default(field.default << 20 if hint == values.SegmentMb else field.default, kind)
        elif isinstance(value, Path):  # filled in from state_dir before the model is validated
            default = f"`<state_dir>/{value.relative_to(STATE_DIR)}`"
        else:
            default = "required"
        yield Key(key, kind, default)


def _without_none(hint: object) -> object:
    if get_origin(hint) in {Union, UnionType}:
        (hint,) = (option for option in get_args(hint) if option is not NoneType)
    return hint


def _node_type(key: str, hint: object) -> str:
    for known, name in NODE_TYPES:
        if hint == known:
            return name
    if get_origin(hint) is Annotated:
        return _node_type(key, get_args(hint)[0])
    if get_origin(hint) is Literal:
        return _choices(get_args(hint))
    if isinstance(hint, type) and issubclass(hint, Enum):
        return _choices(member.value for member in hint)
    if get_origin(hint) in {Mapping, tuple}:
        return "list" if get_origin(hint) is tuple else "mapping"
    raise LookupError(f"{key}: add a name for the type {hint} to NODE_TYPES")


def cluster_keys() -> list[Key]:
    """List the keys of the cluster configuration, with the defaults of an empty one."""
    policy, keys = replace(cluster.read_policy({}), zone_failover=ZoneFailover(), site_failover=SiteFailover()), []
    policy = replace(policy, citus=citus.CitusPolicy(0, ()))
    for key, setting in cluster.SETTINGS.items():
        section = key.rpartition(".")[0]
        field, reader = setting.field, setting.read
        allowed = inspect.getclosurevars(reader).nonlocals.get("allowed")
        documented = [choice for choice in allowed or () if (key, choice) not in OLD_VALUES]
        kind = _choices(documented) if documented else CLUSTER_TYPES[reader]
        value = DEFAULTS.get(key) if key in DEFAULTS or section == standby.SECTION else attrgetter(field)(policy)
        keys.append(Key(key, kind, _default(value, kind)))
    return keys


def _choices(allowed) -> str:
    return ", ".join(f"`{choice}`" for choice in allowed)


def _default(value, kind: str) -> str:
    """Format a default as it would be written in YAML."""
    if kind == "boolean":
        return f"`{str(value).lower()}`"
    if value in (None, math.inf) or (not value and not isinstance(value, int | float)):
        return "not set"
    match kind:
        case "duration" | "duration or `off`":
            return f"`{_duration(value)}`"
        case "days":
            return f"`{value}d`"
        case "schedule":
            return f"`{_schedule(value)}`"
        case "two durations":
            return f"`[{', '.join(map(_duration, value))}]`"
        case "size":
            return f"`{value >> 20}MB`" if value % (1 << 20) == 0 else f"`{value}`"
        case "percentage" | "percentage or `off`":
            return f"`{100 * value:g}%`"
    return f"`{value}`"


def _duration(seconds: float) -> str:
    return f"{seconds:g}s" if seconds >= 1 else f"{1000 * seconds:g}ms"


def _schedule(schedule: backup.Schedule) -> str:
    """Format a schedule that has one time of day."""
    if not schedule.offsets_s:
        return "off"
    (time_s,) = {offset_s % backup.DAY_S for offset_s in schedule.offsets_s}
    days = [backup._DAYS[offset_s // backup.DAY_S] for offset_s in schedule.offsets_s]
    return f"{'daily' if len(days) == 7 else ','.join(days)} {time_s // 3600:02}:{time_s // 60 % 60:02}"


PAGES = {REFERENCE / "node-yml.md": node_keys, REFERENCE / "cluster-configuration.md": cluster_keys}


PATRONI_HEADER = "| Patroni's key | Result | Reason or counterpart |\n| --- | --- | --- |\n"
PATRONI_KEYS = {
    REFERENCE / "node-yml.md": {"not needed": patroni.LOCAL_NOT_NEEDED, "refused": patroni.LOCAL_REFUSED},
    REFERENCE / "cluster-configuration.md": {
        "renamed": {key: f"stored as {name}" for key, name in patroni.RENAMED.items()},
        "not needed": patroni.NOT_NEEDED,
        "not needed if false, 0 or empty": patroni.NOT_NEEDED_WHEN_OFF,
        "refused": patroni.REFUSED,
    },
}


def with_patroni_keys(page: str, tables: Mapping[str, Mapping[str, str]]) -> str:
    """Rewrite the table of Patroni's keys. Keys with the same text share a row."""
    rows = ""
    for result, texts in tables.items():
        table = {key: text.replace(f"set {key} in ", "set it in ") for key, text in texts.items()}
        for text in dict.fromkeys(table[key] for key in sorted(table)):
            keys = ", ".join(f"`{key}`" for key in sorted(table) if table[key] == text)
            rows += f"| {keys} | {result} | {text} |\n"
    return re.sub(re.escape(PATRONI_HEADER) + r"(\|.*\n)*", lambda _: PATRONI_HEADER + rows, page)


def _rows(lines: list[str]) -> Iterator[tuple[int, re.Match[str]]]:
    """Find the rows of the tables that start with HEADER, with their line numbers."""
    inside = False
    for number, line in enumerate(lines):
        inside = line == HEADER or (inside and line.startswith("|"))
        if inside and (row := ROW.fullmatch(line)):
            yield number, row


def descriptions(page: str) -> dict[str, str]:
    return {row["key"]: row["description"].strip() for _, row in _rows(page.splitlines())}


def updated(page: str, keys: list[Key]) -> str:
    """Rewrite the rows of known keys, drop the other rows, and add each new key after its predecessor in the code."""
    lines, described = page.splitlines(), descriptions(page)
    places = {row["key"]: number for number, row in _rows(lines)}
    output = [[line] for line in lines]
    for number, _ in _rows(lines):
        output[number] = []
    place = lines.index(HEADER) + 1
    for key in keys:
        place = places.get(key.name, place)
        output[place].append(key.row(described.get(key.name, "")))
    return "".join(f"{line}\n" for group in output for line in group)


def main() -> None:
    for path, keys in PAGES.items():
        page = with_patroni_keys(updated(path.read_text(), keys()), PATRONI_KEYS[path])
        path.write_text(page)
        for key, description in descriptions(page).items():
            if not description:
                print(f"{path.name}: {key} needs a description")


if __name__ == "__main__":
    main()
