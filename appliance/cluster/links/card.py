"""Make this cluster's card, and check a peer's."""

from appliance.cluster.addresses import parse_address, reachable_address
from appliance.cluster.citus.groups import citus_card, is_well_formed
from appliance.cluster.links.values import NAME, Addresses, Card
from appliance.cluster.sites.card import site_card
from appliance.cluster.state import ClusterState
from appliance.cluster.zones.members import zone_of

_MOST_MEMBERS = 64
_PEM_LIMIT = 32 << 10


def card_of(state: ClusterState, index: int, link: str) -> Card:
    """Return the card for the peer of this link, from the state that was applied up to `index`."""
    appointment, peer = state.appointment, state.links[link].card if link in state.links else None
    return Card(
        authorities=state.authorities,
        members={m.name: Addresses(m.raft, m.postgres, m.api_url, zone_of(m)) for m in state.members.values()},
        recovery=state.recovery.number,
        index=index,
        system_identifier=state.system_identifier,
        standby=state.last_primary is None,
        primary=state.primary or "" if appointment is not None and appointment.opened else "",
        epoch=appointment.epoch if appointment is not None else 0,
        trusts=peer.authorities.names if peer is not None else (),
        site=site_card(state),
        citus=citus_card(state),
    )


def card_refused(card: Card, peer: str = "") -> str | None:
    """Check what will be stored, shown and connected to. `peer` is the expected name, if one is known."""
    if not all(map(NAME.fullmatch, (card.cluster, *card.members))) or not is_well_formed(card):
        return "link.card: the peer has sent an invalid name"
    if peer and card.cluster != peer:
        return f"link.name: the link is for {peer}, not for {card.cluster}"
    if not 0 < len(card.members) <= _MOST_MEMBERS or not 0 < len(card.authorities.pem) <= _PEM_LIMIT:
        return f"link.card: {card.cluster} has sent no or too many members or CA certificates"
    if not card.authorities.pem.isascii():
        return f"link.card: {card.cluster} has sent CA certificates that are not PEM"
    addresses = (address for m in card.members.values() for address in (m.raft, m.postgres or m.raft))
    if not all((parse_address(address) or ("", 0))[1] for address in addresses):
        return f"link.card: {card.cluster} has sent an invalid address"
    return None


def new_card_refused(card: Card, peer: str = "") -> str | None:
    """Check a card as it arrives. `apply` keeps to `card_refused`, so that stored logs replay unchanged."""
    if (refused := card_refused(card, peer)) is not None:
        return refused
    for name, member in card.members.items():
        api = member.api_url.removeprefix("https://").removeprefix("http://")
        try:
            for address in filter(None, (member.raft, member.postgres, api)):
                reachable_address(address)
        except ValueError:
            return f"link.card: {card.cluster} has sent an invalid address for {name}; correct its node.yml"
        if member.zone and not NAME.fullmatch(member.zone):
            return f"link.card: {card.cluster} has sent an invalid zone for {name}"
    return None
