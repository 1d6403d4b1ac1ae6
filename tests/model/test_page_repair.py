"""R29: for every short history of one page, a repair and the replay after it give the primary's version or none."""

from itertools import product

import pytest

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
