"""Read repmgr.conf, which has the syntax of postgresql.conf. Translate its settings and repmgr's table of nodes."""

import re
from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple

from appliance.cli.term.exits import Code, CommandError
from appliance.cluster.pg_syntax import conf_settings
from appliance.input import InputError, decode, read_file

_READ = {"node_id", "node_name", "conninfo", "data_directory", "pg_bindir", "repmgr_bindir"}
_READ |= {"priority", "failover", "location"}
_HIGHEST_PRIORITY = 1000
_ONLY_REPMGR = re.compile(r"(\S*/)?repmgr\s(?:[^;&|`$]|(?<=>)&)*")
_WHY = {
    "event_notification_command": "use webhooks or postgresql.callbacks",
    "failover_validation_command": "use postgresql.pre_promote",
    "child_nodes_disconnect_command": "the guard stops an isolated primary",
    "promote_command": "move its other work to postgresql.pre_promote or postgresql.callbacks",
    "follow_command": "move its other work to postgresql.callbacks",
}

_INCLUDE_DEPTH = 10


class Registered(NamedTuple):
    """A row of repmgr.nodes."""

    kind: str
    host: str
    priority: int
    location: str
    upstream: str


def tags(settings: Mapping[str, str], nodes: Mapping[str, Registered]) -> dict[str, object]:
    """Return a merge patch. The priority is always written, because repmgr's default is 100 and the appliance's 1."""
    own, given = nodes[settings["node_name"]], settings.get("priority", "")
    priority = int(given) if given.isdecimal() else own.priority
    levels = sorted({0, priority, *(node.priority for node in nodes.values())})
    if levels[-1] > _HIGHEST_PRIORITY:  # only the order matters
        priority = levels.index(priority)
    manual = settings.get("failover", "").lower() == "manual"
    cascades = own.upstream in nodes and nodes[own.upstream].kind == "standby"
    return {
        **(
            {"nofailover": True, "failover_priority": None}
            if manual
            else {"nofailover": None, "failover_priority": priority}
        ),
        **({"replicatefrom": own.upstream} if cascades else {}),
    }


def not_kept(settings: Mapping[str, str], nodes: Mapping[str, Registered]) -> dict[str, str]:
    """Return why each remaining setting is not kept. The appliance itself promotes and follows."""
    names = (
        name for name, value in settings.items() if value and name not in _READ and not _ONLY_REPMGR.fullmatch(value)
    )
    reasons = {name: _WHY.get(name, "it is a setting of repmgr") for name in names}
    if "failover" not in settings and nodes[settings["node_name"]].kind != "witness":
        reasons["failover"] = (
            "repmgr's default is manual, but the appliance promotes any member without the tag nofailover"
        )
    if len({node.location for node in nodes.values()}) > 1:
        reasons["location"] = "a majority of the nodes can fail over to any location; see the tag zone"
    return reasons


def read_settings(file: Path, depth: int = 0) -> dict[str, str]:
    """Return the last value of each setting, with included files in place. Fail with exit code 2."""
    if depth > _INCLUDE_DEPTH:
        raise CommandError(Code.USAGE, f"{file}: the includes are nested too deeply; does it include itself?")
    try:
        text = decode(read_file(file))
    except InputError as error:
        raise CommandError(Code.USAGE, f"{file}: {error}") from None
    except OSError as error:
        if not depth:
            raise
        raise CommandError(Code.USAGE, f"cannot read the included file {file}: {error.strerror}") from None
    settings: dict[str, str] = {}
    for name, value in conf_settings(text):
        if name in {"include", "include_if_exists", "include_dir"}:
            for included in _included(name, file.parent / value):
                settings |= read_settings(included, depth + 1)
        else:
            settings[name] = value
    return settings


def _included(directive: str, path: Path) -> list[Path]:
    if directive == "include_dir" and path.is_dir():
        return sorted(file for file in path.glob("[!.]*.conf") if not file.is_dir())
    return [path] if directive != "include_if_exists" or path.exists() else []
