"""The settings of `node.yml` that a joining node takes over from a member."""

from collections.abc import Mapping
from typing import Any

from appliance.cluster.values import NodeRole
from appliance.config.model import NodeConfig
from appliance.config.parsers import WILDCARDS

_EVERY_NODE: Mapping[str, Any] = {
    "raft": {"election_timeout"},
    "http": {"tls", "open", "rate_limit", "queries", "allowlist", "allowlist_include_members"},
    "log": True,
}
_WITH_POSTGRES: Mapping[str, Any] = {
    "postgresql": {"pre_promote", "before_stop", "callbacks"},
    "bootstrap": {"application"},
    **dict.fromkeys(("vip", "pgbouncer", "backup", "source_login", "watchdog"), True),
}
SECTIONS = (*_EVERY_NODE, *_WITH_POSTGRES)


def shared_settings(config: NodeConfig, role: NodeRole) -> dict[str, Any]:
    """Return them for a new node with this role. Addresses, directories, tags and parameters belong to one host."""
    has_postgres = role is not NodeRole.WITNESS
    wanted = {**_EVERY_NODE, **(_WITH_POSTGRES if has_postgres else {})}
    found = config.model_dump(mode="json", include=wanted, by_alias=True, exclude_defaults=True)
    found["http"] |= config.http.model_dump(include={"tls", "open"}, exclude_unset=True)  # a choice stays a choice
    if has_postgres and WILDCARDS.issuperset(config.postgresql.listen_hosts):
        found["postgresql"]["listen"] = config.postgresql.listen
    if config.http.listen.rpartition(":")[0].strip("[]") in WILDCARDS:
        found["http"]["listen"] = config.http.listen
    kept = {name: section for name, section in found.items() if section or name == "pgbouncer"}  # {} enables it
    # Webhook URLs are secrets, and every user can read the new file. The empty section makes `join` ask for them.
    return kept | ({"webhooks": {}} if config.webhooks.urls else {})
