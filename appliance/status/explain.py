"""`GET /api/v1/explain`: this node's explanation of the failover state, and the age of its information."""

from datetime import datetime

from appliance.frozen import frozen, replace
from appliance.ha.explain import Explanation, explain
from appliance.status.cluster import Applied, rounded
from appliance.status.current import CurrentStatus
from appliance.status.snapshot import NodeSnapshot


@frozen
class ExplainView:
    name: str
    """the cluster name"""
    node: str
    """the responding node"""
    applied: Applied
    quorum: bool
    """if false, this is the node's last known state"""
    leader: str | None
    """the Raft leader, as far as this node knows"""
    leader_says: str
    """what the Raft leader is doing about the primary, as text; empty if it has not reported that"""
    explanation: Explanation


def explain_view(snapshot: NodeSnapshot, now_s: float, member: str = "") -> ExplainView:
    """Explain all members, or only `member`, which must exist."""
    status = CurrentStatus.at(snapshot, now_s)
    found = explain(status.state, status.reports(), status.policy, status.contact_s, seconds_between)
    if member:
        found = replace(found, members=tuple(m for m in found.members if m.member == member))
    return ExplainView(
        name=status.state.name or snapshot.cluster,
        node=snapshot.node,
        applied=Applied(snapshot.raft.index, rounded(status.contact_s)),
        quorum=status.in_contact(),
        leader=snapshot.raft.leader,
        leader_says=snapshot.leader_says,
        explanation=found,
    )


def seconds_between(begin: str, end: str) -> float | None:
    """Return the seconds between two RFC 3339 times, or None if either is invalid."""
    try:
        return (datetime.fromisoformat(end) - datetime.fromisoformat(begin)).total_seconds()
    except (ValueError, TypeError):
        return None
