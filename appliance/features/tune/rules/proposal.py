"""Compare the derived settings with a cluster's configuration, and with the values that its members run with."""

import json
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import field

from appliance.cluster.config import merged, read_policy
from appliance.cluster.json_values import from_json
from appliance.cluster.sites.roles import peer_card
from appliance.cluster.spelling import pg_integer
from appliance.cluster.state import ClusterState
from appliance.cluster.values import NodeRole
from appliance.features.tune.rules.formulas import Host, Value, derive
from appliance.frozen import frozen

ASK_LIMIT_S = 3.0
_COST_LIMIT = "vacuum_cost_limit"
_CHECK_INTERVAL = "client_connection_check_interval"
_WHY_OPTIONAL = (
    "ends the queries of direct clients that have disconnected; it is not the default, because an index build would"
    " then end with its terminal"
)
NAMES = (*derive([Host(1, 1, 1, 1)]), _COST_LIMIT, _CHECK_INTERVAL)
_SECTION = "parameters_tuned"
_STANDBY_LIMITS = ("max_locks_per_transaction", "max_worker_processes")
"""A standby cannot replay with less than its primary has, so tuning never lowers them."""
_TOO_LOW = ("shared_buffers", "effective_cache_size", "maintenance_work_mem", "max_wal_size", _STANDBY_LIMITS[0])
_TOO_HIGH = {"shared_buffers": 2, "effective_cache_size": 4, "work_mem": 8}
"""By the factor above which the value is reported."""


@frozen
class AskHost:
    """The answer is a `Survey` as JSON."""


@frozen
class Setting:
    text: str
    amount: float = 0.0
    """in MB for a size"""
    file: str = ""
    """the member's own file that sets it, if any"""


@frozen
class Survey:
    host: Host | None = None
    problem: str = ""
    """why `host` is unknown"""
    settings: Mapping[str, Setting] = field(default_factory=dict)
    checkpoints: int = 0
    """the most recent ones in a primary's log"""
    forced_checkpoints: int = 0


@frozen
class TunedSetting:
    name: str
    current: str
    """the values in force on the members"""
    tuned: str
    reason: str
    kept: str
    """where the operator has set a value, which stays in force; empty if nowhere"""


@frozen
class TuningAdvice:
    member: str
    code: str
    detail: str
    remedy: str


@frozen
class Tuning:
    version: int
    """of the configuration that `patch` is for"""
    hosts: Mapping[str, Host]
    problem: str = ""
    """why nothing can be proposed"""
    settings: tuple[TunedSetting, ...] = ()
    patch: Mapping[str, object] = field(default_factory=dict)
    """empty if there is nothing to change"""
    advice: tuple[TuningAdvice, ...] = ()
    optional: tuple[TunedSetting, ...] = ()
    """proposals that change what clients see, and are therefore not in `patch`"""


def data_members(state: ClusterState, raft_peers: Iterable[str]) -> list[str]:
    """Include the Raft peers that have never reported their role."""
    witnesses = {name for name, member in state.members.items() if member.role is NodeRole.WITNESS}
    return sorted({*state.members, *raft_peers} - witnesses)


def read_survey(answer: object) -> Survey:
    """Decode a member's answer. Anything but bytes stands for a missing one."""
    if not isinstance(answer, bytes):
        return Survey(problem="it is offline or busy")
    survey: Survey = from_json(Survey, json.loads(answer))
    return survey


def propose(state: ClusterState, document: Mapping[str, object], surveys: Mapping[str, Survey]) -> Tuning:
    """Propose nothing unless every data member is known: the missing one may be the smallest."""
    hosts = {name: each.host for name, each in surveys.items() if each.host is not None}
    unknown = [f"{name} cannot be measured ({each.problem})" for name, each in surveys.items() if name not in hosts]
    advice, version = tuple(_forced_checkpoints(surveys)), state.config.version
    if unknown or not hosts:
        return Tuning(version, hosts, "; ".join(unknown) or "the cluster has no data member", advice=advice)
    policy = read_policy(merged(document, {"postgresql": {_SECTION: None}, "citus": None}))
    configured = {name.lower(): value for name, value in policy.parameters.items()}
    connections = max(pg_integer(configured.get("max_connections", "")) or 100, 1)
    values = derive(hosts.values(), connections)
    advice += tuple(_far_off(values, surveys, connections))
    peer = peer_card(state)
    for name in _STANDBY_LIMITS:
        in_use = [int(each.settings[name].amount) for each in surveys.values() if name in each.settings]
        least = max([*in_use, (peer and pg_integer(peer.parameters.get(name, ""))) or 0])
        if least > int(values[name].amount):
            values[name] = Value(least, "already in use, and a standby needs as much as its primary")
    by_role = {name.lower() for name in (*policy.parameters_primary, *policy.parameters_standby)}
    in_files = {name for each in surveys.values() for name, setting in each.settings.items() if setting.file}
    if _COST_LIMIT in {*configured, *by_role, *in_files}:
        values["autovacuum_vacuum_cost_limit"] = Value(-1, f"uses the {_COST_LIMIT} that you have set")
    settings, wanted = list[TunedSetting](), dict[str, str]()
    for name, value in values.items():
        found = {member: each.settings[name] for member, each in surveys.items() if name in each.settings}
        places = [f"{each.file} of {member}" for member, each in found.items() if each.file]
        places += ["the cluster configuration"] * (name in configured or name in by_role)
        current = ", ".join(dict.fromkeys(each.text for each in found.values()))
        settings.append(TunedSetting(name, current, value.text, value.reason, ", ".join(places)))
        # node.yml overrides a tuned value. PostgreSQL's own files would lose against it.
        if all(each.file in {"", "node.yml"} for each in found.values()):
            wanted[name] = value.text
    stored = read_policy(document).parameters_tuned
    changed = {name: text for name, text in wanted.items() if stored.get(name) != text}
    patch = {"postgresql": {_SECTION: changed}} if changed else {}
    is_chosen = _CHECK_INTERVAL in {*configured, *by_role, *in_files}
    optional = () if is_chosen else (TunedSetting(_CHECK_INTERVAL, "0", "1s", _WHY_OPTIONAL, ""),)
    return Tuning(version, hosts, "", tuple(settings), patch, advice, optional)


def _far_off(values: Mapping[str, Value], surveys: Mapping[str, Survey], connections: int) -> Iterator[TuningAdvice]:
    """Judge a low value by the smallest host, and a high one by the member's own."""
    for member, survey in surveys.items():
        assert survey.host is not None
        own = derive([survey.host], connections)
        limits = {name: factor * int(own[name].amount) for name, factor in _TOO_HIGH.items()}
        limits["max_wal_size"] = max(survey.host.wal_disk_mb // 2, int(own["max_wal_size"].amount))
        wrong = [
            f"{name} is {setting.text} (tuned: {values[name].text})"
            for name, setting in survey.settings.items()
            if setting.amount > limits.get(name, setting.amount)
            or (name in _TOO_LOW and 4 * setting.amount <= int(values[name].amount))
        ]
        if wrong:
            remedy = "see `appliance config tune --dry-run`; some values then need a restart"
            yield TuningAdvice(member, "tune.far_off", f"settings do not fit the host: {', '.join(wrong)}", remedy)


def _forced_checkpoints(surveys: Mapping[str, Survey]) -> Iterator[TuningAdvice]:
    for member, survey in surveys.items():
        if survey.forced_checkpoints >= max(2, survey.checkpoints / 4):
            detail = (
                f"{survey.forced_checkpoints} of the last {survey.checkpoints} logged checkpoints were forced by WAL,"
                f" with a max_wal_size of {survey.settings['max_wal_size'].text}"
            )
            remedy = "unless that was a bulk load, run `appliance config tune` or raise max_wal_size"
            yield TuningAdvice(member, "tune.forced_checkpoints", detail, remedy)
