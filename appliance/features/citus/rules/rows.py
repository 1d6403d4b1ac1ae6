"""Plan the changes of pg_dist_node in one database from its rows and the groups' cards.

Citus keeps host and port unique, and cannot change a row's role. So a row that is in the way first moves to a name that
never resolves. The rows of unknown groups are never changed.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence

from appliance.cluster.addresses import parse_address
from appliance.cluster.citus.groups import digest, linked_groups, open_primary, removal_stage, trusted
from appliance.cluster.citus.values import COORDINATOR
from appliance.cluster.links.card import card_of
from appliance.cluster.links.values import Card
from appliance.cluster.state import ClusterState
from appliance.frozen import frozen
from appliance.ha.model.linked.citus import NodeRow
from appliance.ha.model.linked.links import LinkSeen

Address = tuple[str, int]


@frozen
class Wanted:
    primary: Address | None
    """None: the group has no open primary, and its rows stay"""
    secondary: Address | None = None
    may_add: bool = True


@frozen
class Move:
    row: NodeRow
    to: Address


@frozen
class Add:
    group: int
    role: str
    address: Address


@frozen
class Drop:
    row: NodeRow


def cards_of(state: ClusterState, heard: Mapping[str, LinkSeen]) -> dict[int, Card]:
    """Return this group's card and the highest one of each linked group, by number."""
    own = card_of(state, 0, "")
    cards = {own.citus.group: own} if own.citus is not None else {}
    for number, link in linked_groups(state).items():
        known = (link.card, heard[link.id].card if link.id in heard else None)
        fitting = (card for card in known if card is not None and card.citus and card.citus.group == number)
        cards[number] = max(fitting, key=lambda card: card.order)
    return cards


def wanted_of(state: ClusterState, cards: Mapping[int, Card], database: str, *, secondaries: bool) -> dict[int, Wanted]:
    """A group is added once every primary accepts it. An address that two groups claim is used for neither."""
    facts = {number: card.citus.facts for number, card in cards.items() if card.citus is not None}
    leaving = {number for number, link in linked_groups(state).items() if removal_stage(state, link.id)}
    current, registered = digest(trusted(state)), {COORDINATOR, *state.citus.facts.registered} - leaving
    claims = Counter(address for card in cards.values() for address in {m.postgres for m in card.members.values()})

    def address(card: Card, member: str) -> Address | None:
        found = card.members[member].postgres if member in card.members else ""
        return parse_address(found) if claims[found] == 1 else None

    def wanted(number: int) -> Wanted:
        accepted = all(facts[each].trust == current for each in {number, *registered} & facts.keys())
        primary, secondary = (address(cards[number], m) for m in (open_primary(cards[number]), facts[number].secondary))
        may_add = accepted and number not in leaving and database in facts[number].databases
        return Wanted(primary, secondary if secondaries and secondary != primary else None, may_add)

    return {number: wanted(number) for number in sorted(facts)}


def rows_of(rows: Iterable[NodeRow], group: int, role: str) -> list[NodeRow]:
    return sorted((row for row in rows if (row.group, row.role) == (group, role)), key=lambda row: row.id)


def lists_as_worker(rows: Iterable[NodeRow], group: int, state: ClusterState) -> bool:
    """Return whether the rows name a member of this cluster as that group.

    Newer versions of Citus give a removed worker the coordinator's number, but leave it the rest of its catalog.
    """
    own = {parse_address(member.postgres) for member in state.members.values()}
    return any(row.address in own for row in rows_of(rows, group, "primary"))


def _clearing(rows: Sequence[NodeRow], wanted: Mapping[int, Wanted], address: Address) -> tuple[Move, ...] | None:
    """Return the moves that free an address, or None if an unknown group has it."""
    holder = next((row for row in rows if row.address == address), None)
    if holder is None:
        return ()
    return (Move(holder, (f"node-{holder.id}.invalid", holder.port)),) if holder.group in wanted else None


def primary_moves(rows: Sequence[NodeRow], wanted: Mapping[int, Wanted], group: int) -> tuple[Move, ...]:
    """Return the moves of one transaction that points a group's rows at its new primary."""
    want, primaries = wanted[group], rows_of(rows, group, "primary")
    if want.primary is None or not primaries or primaries[0].address == want.primary:
        return ()
    if (clearing := _clearing(rows, wanted, want.primary)) is None:
        return ()
    moves, secondaries = (*clearing, Move(primaries[0], want.primary)), rows_of(rows, group, "secondary")
    taken = {row.address for row in rows} - {primaries[0].address}
    if secondaries and want.secondary is not None and want.secondary not in taken:
        return (*moves, Move(secondaries[0], want.secondary))
    return moves


def are_synced(rows: Iterable[NodeRow]) -> bool:
    return all(row.synced for row in rows if row.role == "primary" and row.active)


def other_steps(rows: Sequence[NodeRow], wanted: Mapping[int, Wanted]) -> Iterator[Move | Add | Drop]:
    """Yield the steps that are possible now, primaries first. Plan again after the first that succeeds.

    Citus sends a new or removed row to every worker at once, and refuses that while one is out of sync.
    """
    if any(primary_moves(rows, wanted, group) for group in wanted):
        return
    has_coordinator = bool(rows_of(rows, COORDINATOR, "primary"))
    for role in ("primary", "secondary"):
        for group, want in wanted.items():
            possible = want.primary is not None and (has_coordinator or group == COORDINATOR)
            step = _step(rows, wanted, group, role) if possible else None
            if step is not None and (isinstance(step, Move) or are_synced(rows)):
                yield step


def _step(rows: Sequence[NodeRow], wanted: Mapping[int, Wanted], group: int, role: str) -> Move | Add | Drop | None:
    want, present = wanted[group], rows_of(rows, group, role)
    address = want.primary if role == "primary" else want.secondary
    if bool(rows_of(rows, group, "primary")) is (role == "primary"):
        return None
    if address is None or len(present) > 1:  # Citus reads only from a group's first secondary
        return Drop(present[-1]) if present else None
    if present[0].address == address if present else not want.may_add:
        return None
    if (clearing := _clearing(rows, wanted, address)) != ():
        return clearing[0] if clearing else None
    return Move(present[0], address) if present else Add(group, role, address)


def registration(rows: Sequence[NodeRow], group: int, want: Wanted) -> str:
    """Compare a group's rows with its card."""
    primaries, secondaries = rows_of(rows, group, "primary"), rows_of(rows, group, "secondary")
    if not primaries:
        return "missing"
    if not primaries[0].active:
        return "inactive"
    if [row.address for row in (*primaries, *secondaries)] != [want.primary, *filter(None, [want.secondary])]:
        return "outdated"
    return "current" if primaries[0].synced else "syncing"
