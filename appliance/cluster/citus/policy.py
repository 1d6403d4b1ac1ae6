"""The section `citus` of the cluster configuration, and the PostgreSQL parameters that follow from it."""

import re
from collections.abc import Iterator, Mapping

from appliance.cluster import config_parsers as read
from appliance.cluster.config_parsers import ConfigError, Setting
from appliance.cluster.spelling import pg_integer
from appliance.frozen import frozen

SECTION = "citus"
HIGHEST_GROUP = 2**31 - 1
DATABASE = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_$. -]{0,62}")
"""Names that mean the same in every encoding, and in the quotes of pg_hba.conf."""
HOLD_GRACE_S = 2.0
"""A worker's primary waits this much longer than `cooldown` for its turn, and again for the hold."""
HOLD_PAUSE_S = 2.0
"""Between two holds, so that the held statements can finish. It adds to the wait for a turn."""
_REQUIRED = {"wal_level": "logical", "citus.recover_2pc_interval": "-1"}
"""Shards move by logical replication. The node runs the recovery of prepared transactions itself (R27)."""
_LISTS_PLUGINS = {16: 160015, 17: 170011, 18: 180006}
"""The first minor releases with output_plugin_libraries. An earlier one rejects a configuration that has it."""
_DEFAULTS = {
    "citus.metadata_sync_interval": "500ms",
    "citus.metadata_sync_retry_interval": "500ms",
    "citus.enable_statistics_collection": "off",
    # A lost host's sessions hold locks in the other groups. The kernel's default keeps them for two hours.
    "tcp_keepalives_idle": "10",
    "tcp_keepalives_interval": "5",
    "tcp_keepalives_count": "4",
}


@frozen
class CitusPolicy:
    group: int
    databases: tuple[str, ...]
    secondaries: bool = True
    hold: str = "all"
    hold_timeout_s: float = 10.0
    cooldown_s: float = 2.0


def _group(key: str, value: object) -> int:
    if type(value) is not int or not 0 <= value <= HIGHEST_GROUP:
        raise ConfigError(f"{key}: {value!r} is not a group number; use 0 for the coordinator, or 1, 2, … for a worker")
    return value


def _databases(key: str, value: object) -> tuple[str, ...]:
    if not isinstance(value, list | tuple):
        raise ConfigError(f"{key}: {value!r} is not a list of names; write for example [shop, metrics]")
    for name in value:
        if not isinstance(name, str) or not DATABASE.fullmatch(name):
            allowed = "use at most 63 ASCII letters, digits, spaces and _ $ . -"
            raise ConfigError(f"{key}: {name!r} is not a valid name for a Citus database; {allowed}")
        if name in {"template0", "template1"}:
            raise ConfigError(f"{key}: {name} is a template; choose another database")
    return tuple(value)


SETTINGS: Mapping[str, Setting] = {
    "group": Setting(f"{SECTION}.group", _group, since_format=2),
    "database": Setting(f"{SECTION}.database", lambda key, value: _databases(key, [value]), since_format=2),
    "databases": Setting(f"{SECTION}.databases", _databases, since_format=2),
    "secondaries": Setting(f"{SECTION}.secondaries", read.flag, since_format=2),
    "hold": Setting(f"{SECTION}.hold", read.choice("all", "writes", "none"), since_format=2),
    "hold_timeout": Setting(f"{SECTION}.hold_timeout_s", read.duration_s, since_format=2),
    "cooldown": Setting(f"{SECTION}.cooldown_s", read.duration_s, since_format=2),
}


def nested(values: Mapping[str, object]) -> dict[str, object]:
    """Collect this section's parsed settings in one field. Raises ConfigError."""
    own, rest = read.split_section(values, SECTION)
    if not own:
        return rest
    lists = (own.pop(key, ()) for key in ("database", "databases"))
    databases = tuple(sorted({name for names in lists for name in names}))
    if "group" not in own or not databases:
        raise ConfigError(f"{SECTION}: needs group and database; write for example {{group: 0, database: citus}}")
    return rest | {SECTION: CitusPolicy(databases=databases, **own)}


def parameters(policy: CitusPolicy, given: Mapping[str, str]) -> dict[str, str]:
    """Return the given parameters with those that Citus needs. Applying this twice changes nothing."""
    values = {**_DEFAULTS, **{name.lower(): value for name, value in given.items()}, **_REQUIRED}
    listed = (name.strip() for name in values.get("shared_preload_libraries", "").split(","))
    others = (name for name in listed if name.strip('"').removeprefix("$libdir/") not in {"", "citus"})
    values["shared_preload_libraries"] = ",".join(("citus", *others))  # Citus refuses to load after another library
    if pg_integer(values.get("max_prepared_transactions", "0")) == 0:
        values["max_prepared_transactions"] = str(2 * (pg_integer(values.get("max_connections", "")) or 100))
    workers, least = pg_integer(values.get("max_worker_processes", "0")), 8 + 8 * len(policy.databases)
    return values | ({"max_worker_processes": str(least)} if workers is not None and workers < least else {})


def output_plugins(given: Mapping[str, str], server_version: int) -> dict[str, str]:
    """Return the parameter that allows the plugin with which Citus splits shards, if this server needs it."""
    listed = given.get("output_plugin_libraries", "pgoutput, test_decoding")
    names = [name.strip() for name in listed.split(",") if name.strip()]
    if server_version < _LISTS_PLUGINS.get(server_version // 10000, 190000):
        return {}
    return {"output_plugin_libraries": ", ".join(dict.fromkeys((*names, "pgoutput", "citus")))}


def contradictions(policy: CitusPolicy, given: Mapping[str, str]) -> Iterator[str]:
    if not 0.1 <= policy.cooldown_s <= 60:
        yield f"{SECTION}.cooldown: {policy.cooldown_s:g}s is not between 100ms and 1min"
    if not 1 <= policy.hold_timeout_s <= 600:
        yield f"{SECTION}.hold_timeout: {policy.hold_timeout_s:g}s is not between 1s and 10min"
    if given.get(name := "citus.recover_2pc_interval", "-1").strip() != "-1":
        yield f"postgresql.parameters.{name}: the node recovers prepared transactions itself; remove it"
