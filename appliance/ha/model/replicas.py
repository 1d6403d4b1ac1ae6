"""The members of the Raft group, as its leader sees them."""

from collections.abc import Collection, Mapping
from dataclasses import field
from typing import Literal

from appliance.frozen import frozen
from appliance.ha.model.reports import ReportSeen, only_fresh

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
    return Replicas(leader, roles, frozenset({leader, *(only_fresh(reports).keys() & connected)}))


def quorum_problem(replicas: Replicas, *, removed: Collection[str] = (), disabled: Collection[str] = ()) -> str | None:
    """Return why Raft would have no quorum without these votes, or None. Every path that takes a vote away asks this.

    A `removed` voter leaves the group, so the majority may shrink. A `disabled` one still counts, but cannot vote: its
    key is revoked, its certificate is no longer trusted, or its host is down.
    """
    names = ", ".join(sorted({*removed, *disabled}))
    left = replicas.voters.difference(removed)
    up = (left & replicas.up).difference(disabled)
    if not left:
        return f"{names} is the last voter" if len(removed) == 1 else f"{names} are the last voters"
    if 2 * len(up) <= len(left):
        return f"without {names} only {len(up)} of {len(left)} voters would be up"
    return None
