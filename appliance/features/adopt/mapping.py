"""Map a running server's parameters to the appliance's configuration, and list what happens to each."""

import re
from collections.abc import Iterator, Mapping, Sequence

from appliance.cluster.addresses import is_loopback, join_address, parse_address
from appliance.cluster.config import Policy
from appliance.cluster.redaction import hidden_parameter
from appliance.features.adopt.rules.survey import SETTING
from appliance.features.adopt.server import Server
from appliance.ha.model.checks import Check
from appliance.postgres.config.settings import CONTROLLED, DEFAULTS, check_parameter
from appliance.postgres.util.errors import SettingsError

_TUNED = frozenset({"wal_keep_size", "wal_receiver_timeout", "wal_retrieve_retry_interval"})
"""Failover and rewinds need the appliance's defaults, so PostgreSQL's are not carried over."""
_OF_THE_HOST = frozenset({"stats_temp_directory", "recovery_min_apply_delay"})
"""The first is a directory that Debian's tools create. The second becomes the tag apply_delay."""
_ENGLISH = re.compile(r"(C|POSIX|en_\w+)([.@].*)?")
_WHY = {
    "cluster_name": "it is the member's name",
    "lc_messages": "the node reads the log in English",
    "max_standby_archive_delay": "only while the server has no upstream",
    "max_standby_streaming_delay": "only while the server has no upstream",
    "restart_after_crash": "the node restarts PostgreSQL, or fails over",
    "wal_keep_size": "for pg_rewind",
    "wal_log_hints": "for pg_rewind",
    "wal_receiver_timeout": "for a faster failover",
    "wal_retrieve_retry_interval": "for a faster failover",
}
_REPLACED = {
    "config_file": "postgresql.conf in the data directory",
    "hba_file": "rendered from postgresql.pg_hba",
    "ident_file": "rendered from postgresql.pg_ident",
    "primary_conninfo": "managed by the appliance",
    "primary_slot_name": "managed by the appliance",
    "recovery_min_apply_delay": "set by the tag apply_delay",
    "synchronous_standby_names": "managed through synchronous_mode",
}


def proposed_parameters(server: Server) -> dict[str, str]:
    """Return what the server has configured, and its value wherever the appliance has another default."""
    implied = {name for name, value in DEFAULTS.items() if name not in _TUNED and server.running.get(name) != value}
    names = (server.configured | (implied & server.running.keys())) - _OF_THE_HOST
    return {name: server.running[name] for name in sorted(names) if _is_carried(name, server.running[name])}


def _is_carried(name: str, value: str) -> bool:
    try:
        check_parameter(name, value)
    except SettingsError:
        return False
    if name == "lc_messages":
        return _ENGLISH.fullmatch(value) is not None
    return name in DEFAULTS or name not in CONTROLLED


def own_values(shared: Policy, proposed: Policy, running: Mapping[str, str], *, tls: bool) -> dict[str, str]:
    """Return the parameters for this host's node.yml: those in which its proposal differs from the cluster's.

    A value in node.yml would apply in every role, so a parameter that depends on the role is never among them.
    """
    local = {name for name in _differing(shared, proposed) - CONTROLLED if name.lower() not in _by_role(shared)}
    local = {name for name in local if not (tls and re.fullmatch(r"ssl(_(ca|cert|key)_file)?", name))}
    values = {name: proposed.parameters.get(name, running.get(name)) for name in sorted(local)}
    return {name: value for name, value in values.items() if value is not None}


def lost_by_role(shared: Policy, proposed: Policy) -> Iterator[str]:
    """Describe each parameter that depends on the role, and in which this host differs from the primary's."""
    for name in sorted(_differing(shared, proposed) & proposed.parameters.keys()):
        if name.lower() in _by_role(shared):
            yield (
                f"{name} depends on the role, so this host's own value {_shown(name, proposed.parameters[name])} is not"
                " kept; set it in Patroni's dynamic configuration, and run `appliance adopt plan` again on every host"
            )


def _differing(shared: Policy, proposed: Policy) -> set[str]:
    names = shared.parameters.keys() | proposed.parameters.keys()
    return {name for name in names if shared.parameters.get(name) != proposed.parameters.get(name)}


def _by_role(policy: Policy) -> set[str]:
    return {name.lower() for name in (*policy.parameters_primary, *policy.parameters_standby)}


def listed(member: str, server: Server, future: Mapping[str, str], local: Mapping[str, str]) -> Iterator[Check]:
    """List every configured parameter, and every other one that changes. `future` has all that the appliance sets."""
    for name in sorted((server.configured | future.keys() | {"config_file"}) & server.running.keys()):
        old, new = server.running[name], future.get(name)
        if name == "config_file" and old == str(server.data_dir / "postgresql.conf"):
            continue
        if name in _REPLACED:
            outcome, detail = "changed", f": {_REPLACED[name]}"
        elif new is None and name != "data_directory":
            outcome, detail = "unsupported", f": {_shown(name, old)} is not carried over"
        elif new is not None and new != old:
            why = f" ({_WHY[name]})" if name in _WHY else ""
            outcome, detail = "changed", f": {_shown(name, old)} becomes {_shown(name, new)}{why}"
        elif name in server.configured:
            outcome, detail = "kept", f": {_shown(name, old)}{' (in node.yml)' if name in local else ''}"
        else:
            continue
        yield Check(f"{SETTING}{outcome}", member, True, f"{name}{detail}")


def compared_rules(member: str, key: str, old: Sequence[str], new: Sequence[str]) -> Iterator[Check]:
    """Compare the lines of pg_hba or pg_ident. In pg_hba the first match wins, so the order counts too."""
    old, new = (list(dict.fromkeys(" ".join(line.split()) for line in lines)) for lines in (old, new))
    place = "bootstrap.config of the primary's node.yml"
    if missing := set(old) - set(new):
        yield Check("adopt.pg_hba", member, False, f"{len(missing)} of its {key} lines are not in {place}")
    elif key == "pg_hba" and [line for line in new if line in old] != old:
        yield Check("adopt.pg_hba", member, False, f"its {key} lines have another order in {place}")
    elif added := len(new) - len(old):
        yield Check(f"{SETTING}changed", member, True, f"{key}: gets {added} more lines from {place}")
    elif old:
        yield Check(f"{SETTING}kept", member, True, f"{key}: {len(old)} lines")


def _shown(name: str, value: str) -> str:
    return repr(hidden_parameter(name, value))


def listen(addresses: str, port: str, own_address: str) -> str:
    """Return `postgresql.listen`. The other members connect to its first host, so that must not be a loopback one."""
    hosts = [host for host in map(str.strip, addresses.split(",")) if host]
    local = [host for host in hosts if is_loopback(join_address(host, 1))]
    reachable = [host for host in hosts if host not in local]
    if not reachable and not (local and is_loopback(own_address)) and (own := parse_address(own_address)):
        reachable = [own[0]]
    return ",".join(f"[{host}]" if ":" in host else host for host in (*reachable, *local)) + f":{port}"
