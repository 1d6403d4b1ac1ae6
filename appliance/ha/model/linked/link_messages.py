"""The link messages that confirm a site's term (R25)."""

from collections.abc import Mapping
from dataclasses import field

from appliance.cluster.joint.values import Standing
from appliance.cluster.links.values import Card
from appliance.cluster.records import RouterToken, RouterTokenTerms
from appliance.cluster.values import Position
from appliance.frozen import frozen
from appliance.ha.model.linked.citus import GroupView
from appliance.ha.model.linked.links import Arbitration, Progress

SETTINGS = "settings"
"""A capability: the site sends and logs the settings that follow the term's owner."""
JOINT = "joint"
"""A capability: the cluster takes part in restores and upgrades of several clusters (R30)."""


@frozen
class Watch:
    """Exchange cards. The answer comes when the receiver's has changed, or after a second."""

    card: Card
    known: str = ""
    """`Answer.version` of the last answer; empty: answer at once"""
    current: bool = False
    """the sender is in contact with its quorum, and asks for a confirmation of its term"""
    position: Position | None = None
    """the primary's, for the arbiter"""
    takes_over: bool = False
    """asks the arbiter for the next term"""
    capabilities: tuple[str, ...] = ()
    """what every member of the sender supports; unknown names are ignored"""
    copied: tuple[int, ...] = ()
    """the version of the receiver's settings that the sender has logged"""


@frozen
class Answer:
    card: Card
    version: str = ""
    current: bool = False
    """from the arbiter, or from the Raft leader after a barrier (R2)"""
    leader: str = ""
    """otherwise: the member to ask instead"""
    confirmed: int = 0
    """the term in which the asking site may accept writes; 0: none"""
    progress: Progress | None = None
    arbitration: Arbitration | None = None
    groups: tuple[GroupView, ...] = ()
    """a Citus worker's own status; from the coordinator, that of all groups"""
    capabilities: tuple[str, ...] = ()
    joint: Standing | None = None
    working: bool = False
    """slow work progresses in this cluster, or behind one of its other links"""
    router_tokens: tuple[RouterToken, ...] = ()
    """of a site"""
    router_token_terms: Mapping[str, RouterTokenTerms] = field(default_factory=dict)
    """of a site"""
    revoked_keys: tuple[str, ...] = ()
    """of the hosts that were removed from the sender's cluster, or replaced"""
