"""Patroni's health checks as a pure function of the status snapshot: 200 or 503.

The checks for writes are deliberately stricter than Patroni's: `/primary` and `/leader` need a promoted, running
primary that holds the lease (R5). As in Patroni, a running standby without an upstream still passes `/replica`.
"""

import re
from collections.abc import Mapping

from appliance.cluster.config_parsers import ConfigError, duration_s, size_bytes
from appliance.ha.model.lag import KEEPS_UP_S
from appliance.ha.model.reports import ready_slots
from appliance.status.current import CurrentStatus
from appliance.status.snapshot import NodeSnapshot

OK, UNAVAILABLE = 200, 503

_TAG_PREFIX = "tag_"
_EXACT = {
    "sync": "sync",
    "synchronous": "sync",
    "quorum": "quorum",
    "async": "async",
    "asynchronous": "async",
    "read-only-sync": "read-only-sync",
    "read-only-synchronous": "read-only-sync",
    "read-only-quorum": "read-only-quorum",
}


def tidy(path: str) -> str:
    """Normalize `//leader` and `/leader/` to `/leader`. vip-manager requests the first form."""
    return "/" + re.sub("/+", "/", path).strip("/")


def health(snapshot: NodeSnapshot, path: str, query: Mapping[str, str], now_s: float) -> int:
    """Return the HTTP status of a health check. An unknown path gives 503, as in Patroni."""
    status = CurrentStatus.at(snapshot, now_s)
    name = _route(tidy(path))
    if not _answer(status, name, query):
        return UNAVAILABLE
    if "slot" in query and query["slot"] not in ready_slots(status.state, status.report(status.me)):
        return UNAVAILABLE
    ignores_tags = name in {"primary", "leader", "standby-leader", "liveness", "readiness"}
    return OK if ignores_tags or _tags_match(status, query) else UNAVAILABLE


def _route(path: str) -> str:
    """Map a path to a check, by substring and in Patroni's order."""
    first, name = path.split("/")[1], path.removeprefix("/")
    if first in {"liveness", "readiness"}:
        return first
    if "standby_leader" in path or "standby-leader" in path:
        return "standby-leader"
    if "leader" in path:
        return "leader"
    if path == "/" or any(word in path for word in ("master", "primary", "read-write")):
        return "primary"
    if "replica" in path:
        return "replica"
    if "read-only" in path and "sync" not in path and "quorum" not in path:
        return "read-only"
    return "health" if "health" in path else _EXACT.get(name, "")


def _answer(status: CurrentStatus, name: str, query: Mapping[str, str]) -> bool:
    match name:
        case "primary":
            return status.writable
        case "leader" | "standby-leader":
            return _standby_leader(status) or (name == "leader" and status.writable)
        case "replica":
            return _replica(status, query)
        case "read-only":
            return status.writable or _standby_leader(status) or _replica(status, query)
        case "sync" | "quorum" | "async":
            return _replica(status, query) and _has_sync_role(status, name)
        case "read-only-sync" | "read-only-quorum":
            plays = _has_sync_role(status, name.removeprefix("read-only-"))
            return status.writable or (_replica(status, query) and plays)
        case "health":
            return status.running
        case "liveness":
            return _alive(status)
        case "readiness":
            return status.writable or _standby_leader(status) or _ready(status, query)
        case _:
            return False


def _standby_leader(status: CurrentStatus) -> bool:
    """Without a quorum it keeps streaming, but another member may have been named."""
    return status.state.standby_leader == status.me and status.standby and status.in_contact(status.policy.ttl_s)


def _replica(status: CurrentStatus, query: Mapping[str, str]) -> bool:
    member = status.member
    if _standby_leader(status) or (status.instance is not None and not status.instance.admits):
        return False
    if not status.standby or member.tags.get("noloadbalance") is True or member.maintenance is not None:
        return False
    wanted = query.get("replication_state")
    if wanted is not None and wanted != replication_state(status):
        return False
    if "staleness" in query and not _is_fresh(status, query["staleness"]):
        return False
    limit = _lag_limit(query)
    return limit is None or _lag_bytes(status, "apply") <= limit


def _is_fresh(status: CurrentStatus, limit: str) -> bool:
    try:
        return status.staleness_s(status.me) <= duration_s("staleness", limit)
    except ConfigError:
        return False


def replication_state(status: CurrentStatus) -> str | None:
    """Return how a standby receives WAL, or None where Patroni omits the field."""
    instance = status.instance
    if not status.standby or instance is None:
        return None
    return "streaming" if instance.streaming else "in archive recovery" if instance.restoring else None


def _has_sync_role(status: CurrentStatus, part: str) -> bool:
    """Return whether this standby has the given synchronous role. False without recent quorum contact."""
    if not status.in_contact(status.policy.ttl_s):
        return False
    role = status.synchronous_role(status.me)
    return role == {"sync": "sync_standby", "quorum": "quorum_standby", "async": None}[part]


def _alive(status: CurrentStatus) -> bool:
    """Return whether the control loop ran within one `ttl` on a primary, or within two on other nodes."""
    instance = status.instance
    primary = instance is not None and not instance.in_recovery
    return status.age_s < status.policy.ttl_s * (1 if primary else 2)


def _ready(status: CurrentStatus, query: Mapping[str, str]) -> bool:
    if replication_state(status) != "streaming" or not status.in_contact(status.policy.ttl_s):
        return False
    limit = _lag_limit(query)
    if limit is None:
        lag = status.lag(status.me)
        if lag is not None and lag.replay_s is not None and lag.replay_s <= KEEPS_UP_S:
            return True
        limit = status.policy.maximum_lag_on_failover_bytes
    return _lag_bytes(status, query.get("mode", "apply")) <= limit


def _lag_limit(query: Mapping[str, str]) -> int | None:
    """Parse `lag` in bytes or PostgreSQL's units. An invalid value sets no limit, as in Patroni."""
    try:
        return size_bytes("lag", query["lag"]) if "lag" in query else None
    except ConfigError:
        return None


def _lag_bytes(status: CurrentStatus, mode: str) -> int:
    instance = status.instance
    if instance is None:
        return 0
    ahead = max(status.primary_lsn, instance.received_lsn)
    return ahead - (instance.received_lsn if mode == "write" else instance.replayed_lsn)


def _tags_match(status: CurrentStatus, query: Mapping[str, str]) -> bool:
    wanted = {k.removeprefix(_TAG_PREFIX): v for k, v in query.items() if k.startswith(_TAG_PREFIX)}
    return all(_tag_text(status, name) == value for name, value in wanted.items())


def _tag_text(status: CurrentStatus, name: str) -> str | None:
    value = status.member.tags.get(name)
    return value if value is None or isinstance(value, str) else str(value).lower()
