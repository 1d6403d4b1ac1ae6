"""The parameters that PostgreSQL needs for the poolers' clients, as pure functions of the cluster state."""

import zlib

from appliance.cluster.records import Change, HistoryEntry
from appliance.cluster.state import ClusterState

_FORGOTTEN = "10min"
"""As long as an offline standby holds back vacuum; see XminWatch."""


def read_defaults(state: ClusterState, member: str, *, in_recovery: bool) -> dict[str, str]:
    """Keep vacuum from cancelling the queries of a router's read port. Configured values override these."""
    has_routers = any(not token.revoked for token in state.router_tokens)
    if not in_recovery or not has_routers or state.standby is not None or not _passes_on_reads(state, member):
        return {}
    return {"hot_standby_feedback": "on", "idle_in_transaction_session_timeout": _FORGOTTEN}


def _passes_on_reads(state: ClusterState, name: str) -> bool:
    """Return whether the member serves reads, or is the upstream of one that does."""
    own = (each for each in state.members.values() if name in {each.name, each.tags.get("replicatefrom")})
    return any(each.serves_reads for each in own)


def last_loss(state: ClusterState) -> str:
    """Name the last change of primary that may have undone commits; empty if there is none. See losses.c."""
    losses = [(entry.epoch, entry.at) for entry in state.history if _may_have_lost(entry)]
    if not losses and not state.recovery.number:
        return ""
    name = repr((losses[-1:], state.recovery.number))  # the history can lack the commits before a quorum recovery
    return f"{zlib.crc32(name.encode()) | 1:x}"


def _may_have_lost(entry: HistoryEntry) -> bool:
    if entry.change is not Change.FAILOVER:
        return entry.lost is not None
    is_promotion_of_site = not entry.previous
    return entry.lost is not None or is_promotion_of_site or entry.facts is None or not entry.facts.synchronous
