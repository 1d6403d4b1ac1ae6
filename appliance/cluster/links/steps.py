"""Apply the commands of links. The texts of their events are stored, so they cannot change within a format."""

from collections.abc import Callable, Iterator, Mapping
from typing import assert_never

from appliance.cluster.addresses import split_address
from appliance.cluster.citus import steps as citus
from appliance.cluster.commands import SetConfig
from appliance.cluster.links.card import card_refused
from appliance.cluster.links.commands import (
    BeginLink,
    EndLink,
    InviteLink,
    LinkCommand,
    NoteCard,
    SetAuthorities,
    UseInvitation,
)
from appliance.cluster.links.values import Card, Link, LinkKind
from appliance.cluster.records import Event, Order
from appliance.cluster.sites.roles import bound, link_of, peer_source
from appliance.cluster.sites.steps import NOT_LINKED
from appliance.cluster.sites.values import FACTS_SINCE_FORMAT, Cause, Site, Term
from appliance.cluster.standby.policy import SECTION as STANDBY_SECTION
from appliance.cluster.standby.values import StandbyStage
from appliance.cluster.state import ClusterState
from appliance.frozen import replace

Configure = Callable[[ClusterState, SetConfig], ClusterState | str]


def step(state: ClusterState, command: LinkCommand, configure: Configure) -> ClusterState | str:
    match command:
        case InviteLink(link=link):
            refused = citus.invitation_refused(state, link) or _not_another(state, link.kind, link.peer)
            return refused or _invited(replace(state, authorities=command.own), link)
        case UseInvitation():
            return _use(state, command, configure)
        case BeginLink(card=card):
            link = Link(command.id, command.kind, card.cluster, card)
            return _begin(replace(state, authorities=command.own), link, command.order, configure)
        case NoteCard():
            return _note(state, command)
        case SetAuthorities(own=own):
            same = own == state.authorities
            return "link.old: these CAs are already recorded" if same else replace(state, authorities=own)
        case EndLink():
            return _end(state, command, configure)
        case _:
            assert_never(command)


def _not_another(state: ClusterState, kind: LinkKind, peer: str) -> str | None:
    """A new link may only replace one to the same peer, for example after that has lost its CA."""
    if kind is LinkKind.ARBITER and state.site is None:
        return NOT_LINKED
    if kind is not LinkKind.CITUS and (present := link_of(state, kind)) is not None and present.peer != peer:
        return (
            f"link.exists: this cluster is already linked to {kind} {present.peer}; see `appliance link remove --help`"
        )
    return None


def _replaces(link: Link, other: Link) -> bool:
    """A Citus coordinator has a link for each worker. Of the other kinds, a cluster has one."""
    return other.kind is link.kind and (link.kind is not LinkKind.CITUS or other.peer == link.peer)


def _invited(state: ClusterState, link: Link) -> ClusterState | str:
    """A new invitation cancels an open one."""
    if link.id in state.links:
        return f"link.exists: the ID {link.id} is in use"
    kept = {name: other for name, other in state.links.items() if other.card or not _replaces(link, other)}
    return replace(state, links={**kept, link.id: replace(link, card=None)})


def _use(state: ClusterState, command: UseInvitation, configure: Configure) -> ClusterState | str:
    link, card = state.links.get(command.id), command.card
    if link is None or not link.digest or link.digest != command.digest:
        return "link.token: the token is unknown, or was replaced by a newer one; run `appliance link invite` again"
    if link.card is not None:
        repeated = link.card.authorities == card.authorities
        return state if repeated else f"link.token: the token was already used by {link.peer}"
    if command.now_unix_s > link.expires_unix_s:
        return "link.token: the token has expired; run `appliance link invite` again"
    accepted = replace(link, peer=card.cluster, card=card)
    refused = card_refused(card, link.peer) or _not_another(state, link.kind, link.peer)
    return refused or _begin(state, accepted, command.order, configure)


def _begin(state: ClusterState, link: Link, order: Order, configure: Configure) -> ClusterState | str:
    card = link.card
    assert card is not None
    refused = card_refused(card) or citus.link_refused(state, link.kind, card)
    if (refused := refused or _not_another(state, link.kind, link.peer)) is not None:
        return refused
    others = {name: other for name, other in state.links.items() if not _replaces(link, other)}
    if link.id in others:
        return f"link.exists: the ID {link.id} is in use"
    if link.peer in {state.authorities.cluster, *(other.peer for other in others.values())}:
        return f"link.name: the name {link.peer} is already in use; linked clusters and arbiters need different names"
    linked = replace(state, links={**others, link.id: link})
    if link.kind is not LinkKind.SITE:
        return linked
    site = _site_refused(state, card) or _first_term(state, card)
    if isinstance(site, str):
        return site
    document = {key: value for key, value in state.config.document.items() if key != STANDBY_SECTION}
    return _configured(_with_source(replace(linked, site=site)), document, order, configure)


def _site_refused(state: ClusterState, card: Card) -> str | None:
    if state.initialised and card.system_identifier not in {"", state.system_identifier}:
        return (
            f"link.system: {card.cluster} has system identifier {card.system_identifier}, but"
            f" {state.authorities.cluster} has {state.system_identifier}; link a cluster that is not bootstrapped yet"
        )
    changing = state.standby is not None and state.standby.stage is not StandbyStage.FOLLOWING and state.site is None
    if changing or any(step is not None for step in (state.bootstrap, state.adoption, state.upgrade)):
        return "operation.running: finish the bootstrap, adoption, major upgrade or change of role first"
    return None


def _first_term(state: ClusterState, card: Card) -> Site | str:
    """Keep the term that either site has. Without one, the site that accepts writes owns the first."""
    me, peer = state.authorities.cluster, card.cluster
    if state.site is not None and card.site is not None and max(state.site.term.number, card.site.term.number) > 1:
        return state.site
    writable = [name for name, is_writable in ((me, state.last_primary), (peer, not card.standby)) if is_writable]
    known = state.site.term if state.site is not None else card.site.term if card.site is not None else None
    if len(writable) != 1 or (known is not None and known.owner != writable[0]):
        found = " and ".join(writable) or "neither"
        return f"link.roles: a link needs one primary site and one standby cluster; now writable: {found}"
    return state.site or Site(peer, replace(known, end=None) if known else Term(1, writable[0], Cause.LINK))


def _with_source(state: ClusterState) -> ClusterState:
    source = peer_source(state)
    if state.standby is None or source is None:
        return state
    return replace(state, standby=replace(state.standby, source=source))


def _configured(
    state: ClusterState, document: Mapping[str, object], order: Order, configure: Configure
) -> ClusterState | str:
    if not state.initialised or document == state.config.document:
        return state
    return configure(
        state, SetConfig(state.config.version, document, order.at, order.requester, "the link has changed")
    )


def _note(state: ClusterState, command: NoteCard) -> ClusterState | str:
    link = state.links.get(command.id)
    if link is None or link.card is None:
        return f"link.unknown: there is no link {command.id}"
    if command.card.order <= link.card.order:
        return f"link.old: a newer description of {link.peer} is already recorded"
    if link.card.citus is not None and link.card.citus.group != getattr(command.card.citus, "group", None):
        return f"link.card: {link.peer} is no longer Citus group {link.card.citus.group}"
    noted = replace(state, links={**state.links, link.id: replace(link, card=command.card)})
    return card_refused(command.card, link.peer) or _with_source(noted)


def _end(state: ClusterState, command: EndLink, configure: Configure) -> ClusterState | str:
    """A standby site goes on as an ordinary standby cluster. The arbiter's link ends with the site's."""
    link, site, standby = state.links.get(command.id), state.site, state.standby
    if link is None:
        return f"link.unknown: there is no link {command.id}"
    if link.kind is LinkKind.CITUS and link.card is not None:
        return citus.unlinked(state, link, stopped=command.stopped)
    if link.kind is not LinkKind.SITE or link.card is None or site is None:
        return replace(state, links={name: other for name, other in state.links.items() if name != link.id})
    if site.waits or (standby is not None and standby.stage is not StandbyStage.FOLLOWING):
        return "site.busy: this site is changing its role; wait for that, or see `appliance site promote`"
    if (site.agreed or bound(state)) and not command.stopped:
        return (
            f"site.bound: automatic site failover is in force; remove site_failover from the configuration first, or"
            f" power off {site.peer} and confirm that with --stopped {site.peer}"
        )
    unlinked = replace(state, links={}, site=None)
    if standby is None:
        return unlinked
    if state.format >= FACTS_SINCE_FORMAT:  # nothing would advance the copies
        unlinked = replace(unlinked, logical_slots=replace(state.logical_slots, kept={}))
    hosts, ports = (
        zip(*map(split_address, standby.source.addresses), strict=True) if standby.source.addresses else ((), ())
    )
    document = {**state.config.document, STANDBY_SECTION: {"host": ",".join(hosts), "port": list(ports)}}
    return _configured(unlinked, document, command.order, configure)


def events_of(before: ClusterState, command: LinkCommand, after: ClusterState) -> Iterator[Event]:
    if isinstance(command, NoteCard | SetAuthorities):
        return
    name, order = command.link.id if isinstance(command, InviteLink) else command.id, command.order
    old, new = before.links.get(name), after.links.get(name)
    link = new or old
    if link is not None and old != new:
        what = "removed" if new is None else "invited" if new.card is None else "accepted"
        text = f"the link to {link.kind} {link.peer or '(any name)'} is {what}"
        yield Event(0, order.at, f"link.{what}", link.peer, text, order.requester, order.reason)
