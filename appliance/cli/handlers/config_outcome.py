"""Say what a stored version of the cluster configuration has changed in the running servers, and what it has not."""

import time
from collections import defaultdict
from collections.abc import Iterator, Mapping
from contextlib import suppress
from urllib.parse import urlencode

from appliance.cli.client.api import Client, Document, cluster_if_known
from appliance.cli.term.exits import CommandError
from appliance.cluster.config import OF_A_LEASE, read_policy
from appliance.cluster.config_parsers import ConfigError
from appliance.postgres.config.preload import RESTART
from appliance.status.config_changes import changes

_LOAD_LIMIT_S = 3.0
"""The node has already waited for the members, but its own view of their reports can be a moment older."""
_POLL_S = 0.1
_PARAMETERS = "postgresql.parameters"


def lines(client: Client, version: int, old: Mapping[str, object], new: Mapping[str, object]) -> list[str]:
    """Return a headline, which says "in effect" only if every member has confirmed that, and then the exceptions."""
    keys = [key for key, _, _ in changes(old, new)]
    view = _settled_view(client, version)
    waiting = [*_of_members(view), *_of_declarations(view)] if view else ["no member answers; see `appliance status`"]
    if timing := ", ".join(key for key in keys if key in OF_A_LEASE):  # a lease keeps its settings (R3)
        waiting.append(f"{timing}: effective at the next primary election; `appliance switchover` starts one")
    waiting += _overruled(keys, new)
    overridden, remarks = _overrides(client, view, keys, new)
    waiting += overridden
    headline = "is stored, but not all of it applies yet:" if waiting else "is in effect"
    return [f"✓ version {version} {headline}", *(f"  {line}" for line in (*waiting, *remarks))]


def still_waiting(client: Client) -> list[str]:
    """Return what the current version still waits for, for a command that has nothing to change."""
    with suppress(CommandError):
        view = client.cluster()
        return [f"  {line}" for line in (*_restarts(view), *_of_declarations(view))]
    return []


def _settled_view(client: Client, version: int) -> Document:
    until_s = time.monotonic() + _LOAD_LIMIT_S
    while view := cluster_if_known(client):
        is_current = view["config_version"] >= version
        if is_current and all(member.get("config_loaded") is not False for member in view["members"]):
            return view
        if time.monotonic() > until_s:
            # In an older view, `config_loaded` is about the version before.
            unconfirmed = [{**member, "config_loaded": False} for member in view["members"]]
            return view if is_current else {**view, "members": unconfirmed}
        time.sleep(_POLL_S)
    return {}


def _of_members(view: Document) -> Iterator[str]:
    yield from _restarts(view)
    for member in (member for member in view["members"] if member["role"] != "witness"):
        if member.get("config_loaded") is False or member["state"] == "unknown":
            yield f"{member['name']} has not confirmed it yet; see `appliance status`"
        elif member.get("config_loaded", True) is None:
            yield f"{member['name']} has not confirmed it yet, because its PostgreSQL is not up ({member['state']})"


def _restarts(view: Document) -> Iterator[str]:
    members = defaultdict[tuple[str, str, str], list[str]](list)
    for member in view["members"]:
        for name, pending in member["pending_restart"].items():
            members[name, pending["old_value"], pending["new_value"]].append(member["name"])
    for (name, running, _), names in sorted(members.items()):
        yield f"{name}: needs a restart; {running or 'the empty value'} is still in force on {', '.join(names)}"
    if members and sum(member["role"] != "witness" for member in view["members"]) > 1:
        yield f"{RESTART} restarts the members one by one, with a switchover"
    elif members:
        yield "`appliance restart --pending` restarts PostgreSQL, which interrupts writes"


def _of_declarations(view: Document) -> list[str]:
    return list((view.get("declared") or {}).get("not_preloaded", ()))


def _parameter_names(keys: list[str]) -> list[str]:
    return sorted({key.split(".", 2)[2].lower() for key in keys if key.startswith(_PARAMETERS) and key.count(".") > 1})


def _overruled(keys: list[str], document: Mapping[str, object]) -> Iterator[str]:
    """Name the changed parameters for which the configuration has a more specific section."""
    common = _parameter_names([key for key in keys if key.startswith(f"{_PARAMETERS}.")])
    with suppress(ConfigError):
        policy = read_policy(document)
        for role, own in (("primary", policy.parameters_primary), ("standby", policy.parameters_standby)):
            for name in (name for name in own if name.lower() in common):
                if (key := f"{_PARAMETERS}_{role}.{name}") not in keys:
                    yield f"{name}: {key} overrides it on a {role}"


def _overrides(
    client: Client, view: Document, keys: list[str], document: Mapping[str, object]
) -> tuple[list[str], list[str]]:
    """Return the settings that win on a whole member, and remarks about those that win only in some sessions."""
    if not (names := _parameter_names(keys)) or not view:
        return [], []
    try:
        found = client.read(f"/api/v1/config/overrides?{urlencode({'names': ','.join(names)})}")
    except CommandError as error:
        return [f"cannot check whether ALTER SYSTEM or node.yml overrides it: {error}"], []
    overridden, remarks = [], []
    for each in found["overrides"]:
        name, value, source = each["name"], each["value"], each["source"]
        if each["is_partial"]:
            remarks.append(f"{name}: {source} SET overrides it with {value} in those sessions")
        elif source.endswith(".conf") and not _is_set(document, name):
            remarks.append(f"{name}: {each['member']} now uses {value} from its {source}")
        else:
            undo = f"run ALTER SYSTEM RESET {name}" if source == "ALTER SYSTEM" else "remove it"
            overridden.append(
                f"{name}: {source} overrides it with {value} on {each['member']}; {undo} there, then `appliance reload`"
            )
    confirmed = {member["name"] for member in view["members"] if member.get("config_loaded")}
    if silent := ", ".join(name for name in found["silent"] if name in confirmed):
        overridden.append(f"cannot check whether ALTER SYSTEM or node.yml overrides it on {silent}")
    remarks += (f"{name}: open sessions keep their value" for name in found["at_login"])
    return overridden, remarks


def _is_set(document: Mapping[str, object], name: str) -> bool:
    return name in _parameter_names([key for key, _, _ in changes({}, document)])
