"""R29: for every short history of a file, no sound member is overruled, and replay completes a written page."""

from itertools import permutations, product

import pytest

from appliance.cluster.integrity.values import DISPUTED
from appliance.features.integrity.compare import judge, settle
from appliance.features.integrity.messages import Relation
from appliance.features.integrity.pages import Page

DAMAGED, ABSENT = "damaged", ()


def histories():
    """Yield the page after each record, the records with an image, and the checkpoints. A page is its changes' LSNs."""
    for records in product(("change", "checkpoint", "truncate"), repeat=6):
        pages, images, checkpoints = [(0,)], set(), [0]
        for lsn, record in enumerate(records, 1):
            checkpoints += [lsn] * (record == "checkpoint")
            if record == "truncate" or (record == "change" and max(pages[-1], default=0) <= checkpoints[-1]):
                images.add(lsn)
            pages.append({"change": (*pages[-1], lsn), "checkpoint": pages[-1], "truncate": ABSENT}[record])
        yield pages, images, checkpoints


def wrong_results(may_write):
    """Count the cases in which the standby shows a version that the primary did not have at that position."""
    count = 0
    for pages, images, checkpoints in histories():
        for source, standby in product(checkpoints, repeat=2):
            for fetched in filter(None, pages[source:]):  # the source's file has some version from its horizon on
                page = fetched if may_write(fetched[-1], standby, source) else DAMAGED
                for lsn in range(standby, len(pages)):
                    if lsn in images:
                        page = pages[lsn]
                    elif lsn in pages[lsn] and page != DAMAGED and lsn > max(page):
                        page = (*page, lsn)
                    count += page not in {DAMAGED, pages[lsn]}
    return count


@pytest.mark.gate("R29")
def test_r29_a_written_page_is_the_version_at_the_horizon():
    assert wrong_results(lambda lsn, standby, source: lsn <= standby <= source) == 0


def test_each_half_of_the_condition_is_needed():
    assert wrong_results(lambda lsn, standby, _source: lsn <= standby)
    assert wrong_results(lambda _lsn, standby, source: standby <= source)


def valid(lsn, contents=""):
    return Page("valid", lsn, f"{lsn}{contents}")


def tables(steps):
    """Yield a table's file, its entry in the catalog, and what a damaged member may have instead."""
    for records in product(("first", "last", "extend", "truncate", "analyze"), repeat=steps):
        file, relation, old = {0: valid(2), 1: valid(3)}, Relation(), []
        for lsn, record in enumerate(records, 4):
            old.append(file)
            if record in {"truncate", "analyze"}:
                file = dict(list(file.items())[: -1 if record == "truncate" else None])
                relation = Relation(pages=len(file), shrinks=True)
            else:
                block = {"first": 0, "last": max(file, default=0), "extend": len(file)}[record]
                file = file | {block: valid(lsn)}
        wrong = [*old, *(each | file for each in old)]  # replay overwrites the pages that change later
        for block, page in file.items():
            others = (Page("zeroed"), Page("invalid", page.lsn), valid(page.lsn, "changed"))
            wrong += [dict(list(file.items())[:block]), *(file | {block: other} for other in others)]
        yield file, relation, list({tuple(each.items()): each for each in wrong if each != file}.values())


def compared(relation, *files):
    """Return the kind of damage by member and block."""

    def read(member, blocks):
        return [files[member].get(block, Page("missing")) for block in blocks]

    horizons = dict.fromkeys(range(len(files)), 100)
    verdicts = {
        block: judge({member: read(member, [block])[0] for member in horizons}, horizons, 200, len(files), 0)
        for block in range(max(map(len, files)))
    }
    return {(member, block): kind for member, block, kind in settle(verdicts, relation, read)}


def overruled_sound_pages(steps, catalog=lambda relation: relation):
    count = 0
    for file, relation, wrong in tables(steps):
        foreign = dict.fromkeys(range(4), valid(50))
        cases = [*product([file], [file, *wrong], [*wrong, foreign]), *((file, each) for each in (*wrong, foreign))]
        for files in cases:
            found = compared(catalog(relation), *files)
            assert found, "every difference is reported"
            count += sum(k not in DISPUTED and files[m].get(b) == file.get(b) for (m, b), k in found.items())
    return count


@pytest.mark.parametrize("steps", [2, pytest.param(3, marks=pytest.mark.slow)])
def test_r29_damage_on_one_member_or_on_two_overrules_no_sound_page(steps):
    assert overruled_sound_pages(steps) == 0


def test_the_length_in_the_catalog_is_needed():
    assert overruled_sound_pages(1, lambda _: Relation())


def test_one_member_with_the_file_from_before_a_truncation_is_overruled():
    new, old = {0: valid(9)}, {0: valid(2), 1: valid(3)}
    for files in permutations((new, new, old)):
        member = files.index(old)
        assert compared(Relation(pages=1, shrinks=True), *files) == {(member, 0): "stale", (member, 1): "surplus"}


@pytest.mark.parametrize("rest", [{1: valid(3)}, {1: Page("zeroed"), 2: valid(4)}], ids=["short", "zeroed"])
def test_the_only_copy_of_a_page_is_not_surplus_without_the_catalog(rest):
    only, others = {0: valid(2), 1: valid(3), 2: valid(4)}, {0: valid(9), **rest}
    assert set(compared(Relation(pages=1, shrinks=True), only, others, others).values()) == DISPUTED
