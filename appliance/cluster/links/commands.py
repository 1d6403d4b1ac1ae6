"""The log commands of links. They are part of the union in appliance.cluster.commands."""

from dataclasses import dataclass

from appliance.cluster.links.values import Authorities, Card, Link, LinkKind
from appliance.cluster.records import BY_ITSELF, Order


@dataclass(frozen=True, slots=True)
class InviteLink:
    link: Link
    own: Authorities
    order: Order = BY_ITSELF


@dataclass(frozen=True, slots=True)
class UseInvitation:
    """Bind an invitation to the cluster that has presented its secret."""

    id: str
    digest: str
    card: Card
    now_unix_s: float
    order: Order = BY_ITSELF


@dataclass(frozen=True, slots=True)
class BeginLink:
    """Record a link whose invitation the peer has just confirmed."""

    id: str
    kind: LinkKind
    card: Card
    own: Authorities
    order: Order = BY_ITSELF


@dataclass(frozen=True, slots=True)
class NoteCard:
    id: str
    card: Card


@dataclass(frozen=True, slots=True)
class SetAuthorities:
    own: Authorities


@dataclass(frozen=True, slots=True)
class EndLink:
    id: str
    stopped: bool = False
    """an operator has stated that the peer is stopped"""
    order: Order = BY_ITSELF


LinkCommand = InviteLink | UseInvitation | BeginLink | NoteCard | SetAuthorities | EndLink
