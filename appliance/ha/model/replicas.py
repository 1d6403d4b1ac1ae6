"""The members of the Raft group, as its leader sees them."""

from collections.abc import Collection, Mapping
from dataclasses import field
from typing import Literal

from appliance.frozen import frozen
from appliance.ha.model.reports import FRESH_S, ReportSeen

ReplicaRole = Literal["voter", "learner", "joining"]
"""A joining replica becomes a voter when it has caught up."""


@frozen
class Replicas:
    """The Raft leader's view of its peers."""

    leader: str
    roles: Mapping[str, ReplicaRole]
    up: frozenset[str]
    """the peers that are connected and reporting, including the Raft leader"""
    addresses: Mapping[str, str] = field(default_factory=dict)
    disconnected: Mapping[str, str] = field(default_factory=dict)
    """the reason, for each peer without a connection"""
    lossy: frozenset[str] = frozenset()
    """the peers to which the Raft leader has recently lost packets"""

    @property
    def voters(self) -> frozenset[str]:
        return frozenset(name for name, role in self.roles.items() if role == "voter")


def seen_by(
    leader: str, roles: Mapping[str, ReplicaRole], connected: Collection[str], reports: Mapping[str, ReportSeen]
) -> Replicas:
    """Count a peer as up only if it is both connected and reporting.

    A connected host may be hung, and a recent report may have been the node's last.
    """
    fresh = {name for name, seen in reports.items() if seen.age_s <= FRESH_S}
    return Replicas(leader, roles, frozenset({leader, *fresh.intersection(connected)}))


def without_a_majority(replicas: Replicas, name: str) -> str | None:
    """Return why Raft would have no quorum without this member's vote, or None."""
    left = replicas.voters - {name}
    up = left & replicas.up
    if not left:
        return f"{name} is the last voter"
    if 2 * len(up) <= len(left):
        return f"without {name} only {len(up)} of {len(left)} voters would be up"
    return None
