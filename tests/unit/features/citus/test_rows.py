"""The planner of pg_dist_node."""

from dataclasses import replace
from random import Random

import pytest

from appliance.cluster.addresses import parse_address
from appliance.cluster.citus.commands import NoteGroup
from appliance.cluster.links.card import card_of
from appliance.features.citus.rules.rows import (
    Add,
    Drop,
    Move,
    Wanted,
    cards_of,
    lists_as_worker,
    other_steps,
    primary_moves,
    registration,
    wanted_of,
)
from appliance.ha.model.linked.citus import NodeRow
from appliance.ha.model.linked.links import LinkSeen
from tests.unit.cluster import citus
from tests.unit.cluster.building import state
from tests.unit.cluster.zones import after

UNKNOWN_GROUP = 9
A, B, C, D = ((host, 5432) for host in "abcd")
ROWS = [NodeRow("app", 1, 0, "primary", *D), NodeRow("app", 2, 1, "primary", *A), NodeRow("app", 3, 1, "secondary", *B)]


def performed(rows, step, number):
    """Refuse what Citus refuses."""
    assert isinstance(step, Move) or all(row.synced for row in rows if row.role == "primary")
    match step:
        case Move(moved, (host, port)):
            rows = [replace(row, host=host, port=port) if row.id == moved.id else row for row in rows]
            rows = [replace(row, synced=False) for row in rows]
        case Add(group, role, address):
            assert any((row.group, row.role) == (group, "primary") for row in rows) is (role == "secondary")
            rows = [*rows, NodeRow("app", number, group, role, *address)]
        case Drop(dropped):
            assert dropped.role == "secondary"
            rows = [row for row in rows if row.id != dropped.id]
    assert len({row.address for row in rows}) == len(rows)
    return rows


def some_case(rng):
    pool = [(f"host{i // 2}", 5432 + i % 2) for i in range(20)]
    places, rows = iter(rng.sample(pool, 20)), []
    for group in (0, 1, 2, 3, UNKNOWN_GROUP):
        for role in rng.sample(("primary", "secondary", "secondary", "other"), rng.randint(0, 4)):
            rows.append(NodeRow("app", len(rows), group, role, *next(places), synced=rng.random() < 0.8))
    places = iter(rng.sample(pool, 8))
    has_primary = [True, *(rng.random() < 0.8 for _ in range(3))]
    wanted = [Wanted(next(places) if has else None, rng.choice((None, next(places)))) for has in has_primary]
    return rows, dict(enumerate(wanted))


def test_any_rows_converge_and_no_step_repeats_an_address():
    for seed in range(1000):
        rows, wanted = some_case(rng := Random(seed))
        foreign = {row.address for row in rows if row.group == UNKNOWN_GROUP}
        for number in range(100, 160):
            moves = [each for group in wanted if (each := primary_moves(rows, wanted, group))]
            if possible := moves + [(step,) for step in other_steps(rows, wanted)]:
                for step in rng.choice(possible):
                    rows = performed(rows, step, number)
            elif all(row.synced for row in rows):
                break
            else:
                rows = [replace(row, synced=True) for row in rows]
        else:
            pytest.fail(f"seed {seed} does not converge")
        assert {row.address for row in rows if row.group == UNKNOWN_GROUP} == foreign
        for group, want in wanted.items():
            if want.primary and not {want.primary, want.secondary, wanted[0].primary} & foreign:
                assert registration(rows, group, want) == "current", seed


@pytest.mark.parametrize("secondary", [A, C])
def test_a_promoted_secondary_changes_places_in_one_transaction(secondary):
    moves = primary_moves(ROWS, {1: Wanted(B, secondary)}, 1)
    assert [(move.row.id, move.to) for move in moves] == [(3, ("node-3.invalid", 5432)), (2, B), (3, secondary)]


def test_a_group_without_a_primary_keeps_its_rows():
    wanted = {0: Wanted(D), 1: Wanted(None), 2: Wanted(C, may_add=False)}
    assert (primary_moves(ROWS, wanted, 1), list(other_steps(ROWS, wanted))) == ((), [])


def wanted(present, card=None, database="app"):
    cards = cards_of(present, {"group1": LinkSeen(card)} if card else {})
    return wanted_of(present, cards, database, secondaries=True)


def promoted(index, epoch=5, **changes):
    return replace(card_of(citus.group(1, epoch=epoch), index, ""), primary="pg3", epoch=5, **changes)


@pytest.mark.parametrize(
    ("card", "primary"),
    [
        (promoted(3), ("10.0.1.3", 5432)),
        (promoted(1), ("10.0.1.1", 5432)),
        (promoted(1, recovery=1), ("10.0.1.3", 5432)),
        (promoted(3, citus=None), ("10.0.1.1", 5432)),
        (promoted(3, epoch=4), None),
        (promoted(3, members=card_of(citus.group(2), 0, "").members), None),
    ],
    ids=["newer", "late", "after a quorum recovery", "no longer a group", "no login yet", "another group's address"],
)
def test_the_highest_card_decides(card, primary):
    assert wanted(citus.coordinator(), card)[1].primary == primary


def test_a_row_is_added_only_when_every_registered_primary_accepts_the_group():
    def addable(*arguments):
        return [group for group, want in wanted(*arguments).items() if want.may_add]

    present = citus.coordinator()
    unregistered = after(present, NoteGroup(replace(present.citus.facts, registered=(0, 2))))
    assert addable(present) == [0, 1, 2]
    assert addable(present, promoted(3)) == addable(present, None, "other") == []
    assert addable(unregistered, promoted(3)) == addable(citus.removing()) == [0, 2]


@pytest.mark.parametrize(("own_row", "expected"), [(1, True), (0, False)], ids=["removed worker", "coordinator"])
def test_a_removed_worker_is_told_from_a_former_coordinator_by_its_own_row(own_row, expected):
    own = parse_address(state().members["pg2"].postgres)
    rows = [NodeRow("app", 1, own_row, "primary", *own), NodeRow("app", 2, 1 - own_row, "primary", *A)]
    assert lists_as_worker(rows, 1, state()) is expected
