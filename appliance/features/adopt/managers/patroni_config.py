"""Translate Patroni's local and dynamic configuration. PostgreSQL's parameters come from the running server instead."""

import shlex
from collections.abc import Collection, Iterator, Mapping
from typing import Any

from appliance.cluster import config_input, patroni_keys
from appliance.cluster.config import merged
from appliance.cluster.spelling import number, truth
from appliance.config.tags import TagsSection

_CALLBACKS = ("on_start", "on_stop", "on_restart", "on_reload", "on_role_change")
_SHARED = (
    "synchronous_mode_strict", "synchronous_node_count", "maximum_lag_on_failover", "maximum_lag_on_syncnode",
    "failsafe_mode", "slots", "ignore_slots", "member_slots_ttl", "manage_synchronized_standby_slots",
)  # fmt: skip
_BY_ROLE = tuple(f"{key}_{role}" for key in ("parameters", "pg_hba", "pg_ident") for role in ("primary", "replica"))
_SAME_IN_ALL_ROLES = (
    "listen_addresses", "port", "cluster_name", "wal_level", "hot_standby", "max_connections", "max_wal_senders",
    "wal_keep_segments", "wal_keep_size", "max_prepared_transactions", "max_locks_per_transaction",
    "track_commit_timestamp", "max_replication_slots", "max_worker_processes", "wal_log_hints",
)  # fmt: skip
"""Patroni ignores these in parameters_primary and parameters_replica."""
_CLOSEST_CROSS_SITE = {"remote_only": "prefer_remote", "balanced": "prefer_remote", "local_only": "prefer_local"}
_HIGHEST_PRIORITY = 1000
_LOWERED = f"it becomes {_HIGHEST_PRIORITY}, the highest here; check the order of the members"
_TIMING = "the appliance has its own, shorter timings"
_WHY = {
    **patroni_keys.LOCAL_REFUSED,
    **patroni_keys.LOCAL_NOT_NEEDED,
    **patroni_keys.NOT_NEEDED,
    **dict.fromkeys(("ttl", "loop_wait", "primary_start_timeout", "primary_stop_timeout"), _TIMING),
    **dict.fromkeys(patroni_keys.RENAMED, _TIMING),
    "bootstrap": "it applies only to a new cluster",
    "log": "the node logs to the journal",
    "raft": "the members have their own Raft",
    "postgresql.basebackup": "set postgresql.basebackup if you still need it",
    "postgresql.config_dir": "the configuration files move into the data directory",
    "postgresql.custom_conf": "its settings are taken from the running server",
    "postgresql.recovery_conf": "standbys only stream; see the tag nostream",
    "postgresql.use_pg_rewind": "pg_rewind is used by default",
}
_READ_ELSEWHERE = frozenset(
    {
        "site", "synchronous_cross_site",
        "name", "scope", "tags", "pause", "synchronous_mode", "watchdog", "restapi.listen", "restapi.connect_address",
        "restapi.allowlist", "restapi.allowlist_include_members", "postgresql.listen", "postgresql.connect_address",
        "postgresql.data_dir", "postgresql.bin_dir", "postgresql.parameters", "postgresql.pg_hba",
        "postgresql.pg_ident", "postgresql.callbacks", "postgresql.pre_promote", "postgresql.before_stop",
    }
)  # fmt: skip

Settings = Mapping[str, Any]


def is_true(value: object) -> bool:
    return truth(value) is True


def section(settings: Settings, name: str) -> Settings:
    found = settings.get(name)
    return found if isinstance(found, Mapping) else {}


def document(dynamic: Settings, sites: Collection[str] = ()) -> tuple[dict[str, object], dict[str, str]]:
    """Return the cluster configuration, and why each remaining setting is not kept."""
    mode = str(dynamic.get("synchronous_mode")).lower()
    kept: dict[str, object] = {"synchronous_mode": "quorum" if mode == "quorum" else "on" if is_true(mode) else "off"}
    not_kept: dict[str, str] = {}
    for key, value in _flat(dynamic):
        name = key.removeprefix("postgresql.")
        if key not in _SHARED and name not in _BY_ROLE:
            not_kept |= _reason(key)
            continue
        if name.startswith("parameters_") and isinstance(value, Mapping):
            value = {each: given for each, given in value.items() if each not in _SAME_IN_ALL_ROLES}  # noqa: PLW2901
        patch = {key: value} if key in _SHARED else {"postgresql": {name: value}}
        if key == "slots":  # a slot without settings is null, which a merge patch would remove
            patch = {key: {slot: given or {"type": "physical"} for slot, given in section(dynamic, key).items()}}
        candidate = config_input.changed(kept, patch, whole=False).document
        if problems := config_input.problems(candidate):
            not_kept[key] = problems[0].partition(": ")[2]
        else:
            kept = dict(candidate)
    if is_true(dynamic.get("pause")):
        not_kept["pause"] = "the cluster is not paused after the adoption; see `appliance pause`"
    with_zones, more = _with_zones(kept, str(dynamic.get("synchronous_cross_site") or "").lower(), sites)
    return with_zones, not_kept | more


def overridden(local: Settings, dynamic: Settings, by_role: Settings) -> dict[str, object]:
    """Return the common values of the settings that differ by role. A running server shows only those of its role."""
    layers = (section(dynamic, "postgresql"), section(local, "postgresql"))
    names = {name.lower() for role in ("primary", "replica") for name in section(by_role, f"parameters_{role}")}
    given = {name.lower(): value for layer in layers for name, value in section(layer, "parameters").items()}
    found: dict[str, object] = {"parameters": {name: given[name] for name in names & given.keys()}}
    for key in ("pg_hba", "pg_ident"):
        lines = layers[1].get(key) or layers[0].get(key)
        if lines and by_role.keys() & {f"{key}_primary", f"{key}_replica"}:
            found[key] = lines
    return found


def _with_zones(
    kept: dict[str, object], cross_site: str, sites: Collection[str]
) -> tuple[dict[str, object], dict[str, str]]:
    """Make Patroni's sites zones, so that commits keep waiting for the other site."""
    if not sites:
        return kept, {}
    added: dict[str, object] = {"zones": sorted(sites)}
    not_kept = {}
    if cross_site and len(sites) > 1 and kept["synchronous_mode"] != "off":
        added["synchronous_cross_site"] = _CLOSEST_CROSS_SITE.get(cross_site, cross_site)
        if cross_site in _CLOSEST_CROSS_SITE:
            not_kept["synchronous_cross_site"] = f"{cross_site} becomes {added['synchronous_cross_site']}, a preference"
    if problems := config_input.problems(kept | added):
        return kept, {"site": problems[0]}
    return kept | added, not_kept


def node_settings(
    local: Settings, dynamic: Settings, version: str, *, has_watchdog: bool = False
) -> tuple[dict[str, object], dict[str, str]]:
    """Return the keys of node.yml, and why each remaining setting of Patroni's file is not kept."""
    api, postgresql = section(local, "restapi"), {**section(dynamic, "postgresql"), **section(local, "postgresql")}
    tags, tags_not_kept = _tags(section(local, "tags"))
    not_kept = {name: why for key, _ in _flat(local) for name, why in _reason(key).items()}
    programs = {name: postgresql.get(name) for name in ("pre_promote", "before_stop")}
    callbacks = {name: section(postgresql, "callbacks").get(name) for name in _CALLBACKS}
    for name, program in (*programs.items(), *callbacks.items()):
        if program and not shlex.split(str(program))[0].startswith("/"):
            not_kept[f"postgresql.{name}"] = "its program must be an absolute path"
    usable = {n: p for n, p in (programs | callbacks).items() if p and f"postgresql.{n}" not in not_kept}
    has_callbacks, major = bool(usable.keys() & callbacks.keys()), version.partition(".")[0]
    if has_callbacks and not major:
        not_kept["postgresql.callbacks"] = "Patroni did not answer; before version 4, they need primary_role: master"
    role = "master" if has_callbacks and major in {"1", "2", "3"} else None
    watchdog = {"mode": "automatic" if has_watchdog else None, **section(local, "watchdog")}  # Patroni's default
    settings = {
        "http": {
            "listen": api.get("listen"),
            "advertise": api.get("connect_address"),
            "allowlist": api.get("allowlist"),
            "allowlist_include_members": bool(api.get("allowlist_include_members")) or None,
            # Health checks would present a certificate of another CA, which fails the handshake.
            "client_certificates": False if api.get("verify_client") in {"optional", "required"} else None,
        },
        "postgresql": {
            "advertise": section(local, "postgresql").get("connect_address"),
            **{name: usable.get(name) for name in programs},
            "callbacks": {**{name: usable.get(name) for name in callbacks}, "primary_role": role},
        },
        "tags": tags,
        "watchdog": {name: watchdog.get(name) for name in ("mode", "device")},
    }
    for name in watchdog.keys() - {"mode", "device"}:
        not_kept |= _reason(f"watchdog.{name}")
    return merged({}, settings), not_kept | tags_not_kept


def _tags(tags: Settings) -> tuple[dict[str, object], dict[str, str]]:
    """Return tags with the effect that Patroni gives these, and why each remaining one is not kept."""
    built_in = TagsSection.model_fields.keys() - {"custom"}
    kept: dict[str, object] = {name: value for name, value in tags.items() if name in built_in}
    not_kept: dict[str, str] = {}
    for name in ("nofailover", "nosync", "noloadbalance", "clonefrom"):
        kept[name] = bool(tags.get(name)) or None  # Patroni takes any text for true, even "false"
    kept["nostream"] = is_true(tags.get("nostream")) or None
    for flag, name in (("nofailover", "failover_priority"), ("nosync", "sync_priority")):
        priority = number(tags.get(name))
        kept[name] = None
        if priority is None or kept[flag]:
            continue
        if isinstance(priority, bool) or not isinstance(priority, int | float):
            not_kept[f"tags.{name}"] = "it is not a number, so Patroni ignores it too"
        elif priority <= 0 and tags.get(flag) is not None:
            not_kept[f"tags.{name}"] = f"here it would mean {flag}, but Patroni lets {flag}: false win"
        else:
            kept[name] = max(0, round(min(priority, _HIGHEST_PRIORITY)))
            not_kept |= {f"tags.{name}": _LOWERED} if priority > _HIGHEST_PRIORITY else {}
    if kept["nostream"] and kept.pop("replicatefrom", None):
        not_kept["tags.replicatefrom"] = "nostream wins, as in Patroni"
    own: dict[str, object] = {}
    for name, value in tags.items():
        if name in built_in or value is None:
            continue
        if isinstance(value, Mapping | list):
            not_kept[f"tags.{name}"] = "a tag must have a single value"
        else:
            own[str(name)] = value if isinstance(value, int | float) else str(value)
    return {**kept, "custom": own or None}, not_kept


def _flat(settings: Settings) -> Iterator[tuple[str, object]]:
    for key, value in settings.items():
        if key in {"postgresql", "restapi"}:
            yield from ((f"{key}.{name}", below) for name, below in section(settings, key).items())
        else:
            yield str(key), value


def is_unknown(key: str) -> bool:
    """Return whether this is a key of Patroni that nothing here knows, so that it may protect something."""
    return key not in _WHY and key not in _READ_ELSEWHERE and not key.startswith("tags.")


def _reason(key: str) -> dict[str, str]:
    return {} if key in _READ_ELSEWHERE else {key: _WHY.get(key, "it has no counterpart")}
