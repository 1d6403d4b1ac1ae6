"""Derive the groups of a Citus cluster, and this group's card, from the cluster state."""

import hashlib
import json
import re
from collections.abc import Iterable, Mapping

from appliance.cluster.addresses import parse_address
from appliance.cluster.citus.policy import HIGHEST_GROUP, SECTION
from appliance.cluster.citus.values import COORDINATOR, CitusCard, RemovalStage, Trusted
from appliance.cluster.links.values import NAME, Addresses, Card, Link, LinkKind
from appliance.cluster.records import OperationKind
from appliance.cluster.state import ClusterState
from appliance.cluster.values import Member

MOST_WORKERS = 32
"""The coordinator's card lists all groups, and every member of every group watches it."""
_HOST = re.compile(r"[A-Za-z0-9_:][A-Za-z0-9_.:%-]{0,254}")


def own_group(state: ClusterState) -> int | None:
    section = state.config.document.get(SECTION)
    return section.get("group") if isinstance(section, Mapping) else None


def linked_groups(state: ClusterState) -> dict[int, Link]:
    """Return the accepted links by the peer's number: the coordinator's workers, or a worker's coordinator."""
    links = (link for link in state.links.values() if link.kind is LinkKind.CITUS)
    return {link.card.citus.group: link for link in links if link.card is not None and link.card.citus is not None}


def linked_epochs(state: ClusterState) -> int:
    """Return a number that changes whenever a linked group has opened a new primary."""
    cards = (link.card for link in linked_groups(state).values() if link.card is not None)
    return sum(card.citus.facts.epoch for card in cards if card.citus is not None)


def _listed(state: ClusterState) -> tuple[Trusted, ...]:
    link = linked_groups(state).get(COORDINATOR)
    return link.card.citus.groups if link is not None and link.card and link.card.citus else ()


def is_listed(state: ClusterState) -> bool:
    """Return whether this is a worker that its coordinator lists."""
    return any((each.group, each.cluster) == (own_group(state), state.name) for each in _listed(state))


def is_removed(state: ClusterState) -> bool:
    return COORDINATOR in linked_groups(state) and not is_listed(state)


def awaits_cleanup(state: ClusterState) -> bool:
    """Return whether the data may come from a backup, and may still list the shard moves of that time."""
    return state.citus.facts.restored_timeline != state.backups.restored_timeline


def lone_restores(state: ClusterState) -> dict[str, int]:
    """On the coordinator: return the timelines of the groups' restores that are not acknowledged, by cluster name."""
    if state.joint is not None and not state.joint.ended:  # the cards still have the timelines from before it
        return {}
    links = linked_groups(state).values() if own_group(state) == COORDINATOR else ()
    restored = {link.peer: link.card.citus.facts.restored_timeline for link in links if link.card and link.card.citus}
    restored |= {state.name: state.backups.restored_timeline} if restored else {}
    return {name: n for name, n in sorted(restored.items()) if n and n != state.citus.acknowledged.get(name)}


def removal_stage(state: ClusterState, link: str) -> RemovalStage | None:
    removal = state.citus.removal
    return removal.stage if removal is not None and removal.link == link else None


def trusted(state: ClusterState) -> tuple[Trusted, ...]:
    """Return the groups that may log in here, by number. All groups converge to the same list."""
    own = own_group(state)
    if own is None:
        return ()
    groups = {each.group: each for each in _listed(state)} if is_listed(state) else {}
    for number, link in linked_groups(state).items() if own == COORDINATOR else ():
        if link.card is not None and removal_stage(state, link.id) is not RemovalStage.UNLINKING:
            groups[number] = Trusted(number, link.peer, link.card.authorities.pem, _hosts(link.card.members))
    groups[own] = Trusted(own, state.name, state.authorities.pem, _hosts(state.members))
    return tuple(groups[number] for number in sorted(groups))


def _hosts(members: Mapping[str, Addresses | Member]) -> dict[str, tuple[str, ...]]:
    parsed = {name: map(parse_address, (m.postgres, m.raft)) for name, m in members.items() if m.postgres}
    return {name: tuple(sorted({each[0] for each in parsed[name] if each})) for name in sorted(parsed)}


def digest(groups: Iterable[Trusted]) -> str:
    described = [(each.group, each.cluster, each.pem, sorted(each.hosts.items())) for each in groups]
    return hashlib.sha256(json.dumps(described).encode()).hexdigest()[:16]


def citus_card(state: ClusterState) -> CitusCard | None:
    own, running = own_group(state), state.running_operation()
    if own is None:
        return None
    if own == COORDINATOR:
        return CitusCard(own, state.citus.facts, groups=trusted(state))
    switchover = running.id if running is not None and running.kind is OperationKind.SWITCHOVER else ""
    return CitusCard(own, state.citus.facts, switchover, is_removed(state))


def open_primary(card: Card) -> str:
    """Return the group's primary once the other groups can log in to it, or an empty string."""
    is_open = card.citus is not None and card.citus.facts.epoch == card.epoch and card.primary in card.members
    return card.primary if is_open else ""


def is_well_formed(card: Card) -> bool:
    """Check what a peer's card adds to pg_hba.conf and pg_ident.conf."""
    if card.citus is None:
        return True
    groups = (Trusted(card.citus.group, card.cluster, "", _hosts(card.members)), *card.citus.groups)
    return all(
        0 <= each.group <= HIGHEST_GROUP
        and each.pem.isascii()
        and all(map(NAME.fullmatch, (each.cluster, *each.hosts)))
        and all(_HOST.fullmatch(host) for hosts in each.hosts.values() for host in hosts)
        for each in groups
    )
