"""What must hold between the clients' ledger, the recovery windows and the data restored to a moment. Pure."""

from collections.abc import Iterator, Sequence
from itertools import pairwise
from random import Random

from tests.chaos.checks import Contents, bank, told
from tests.chaos.ledger import Kind, Operation, acknowledged

Span = tuple[float, float]
MARGIN_S = 0.001
"""for the conversion from the ledger's monotonic clock to the time of day"""


def check_restored(
    operations: Sequence[Operation], final: Contents, restored: Contents | None, moment_s: float
) -> list[str]:
    """Check one segment's tables. `final` is what they held at its end; `restored` is None if they do not exist.

    A restore follows the cluster's history. So a write that a failover gave up must be absent even if it was archived,
    and even if mode off had acknowledged it. Whether it could be given up is checked at the end of the segment.
    """
    written = [each for each in operations if each.kind is not Kind.READ]
    due = [each for each in acknowledged(written) if each.ended_s < moment_s - MARGIN_S and final.has(each)]
    absent = [each for each in due if restored is None or not restored.has(each)]
    violations = list(told("acknowledged before the moment and not restored", absent))
    if restored is None:
        return violations
    late = [each for each in written if each.begun_s > moment_s + MARGIN_S and restored.has(each)]
    reordered = [key for key, items in restored.lists.items() if final.lists.get(key, ())[: len(items)] != items]
    return [
        *violations,
        *told("sent after the moment and restored", late),
        *told("restored, but not in the cluster's history", sorted(restored.ids() - final.ids())),
        *told("restored lists that are not the beginning of the final ones", reordered),
        *bank((), restored),
    ]


def check_archive(
    windows: Sequence[dict], gaps: Sequence[dict], dropped: Sequence[tuple[int, int]], run: Span
) -> Iterator[str]:
    """The windows must cover the run, given in Unix times, except where a node logged that it `dropped` WAL."""
    for gap in gaps:
        if not _covered(gap["start_lsn"], gap["end_lsn"], dropped):
            yield f"the archive has a gap that no full disk explains: {gap}"
    if not windows or windows[0]["start_s"] > run[0] or windows[-1]["end_s"] < run[1]:
        yield f"the recovery windows do not cover the run from {run[0]:.3f} to {run[1]:.3f}: {windows}"
    for before, after in pairwise(windows):
        if not any(gap["start_lsn"] == before["end_lsn"] for gap in gaps):
            yield f"the recovery window is split without a gap: {before}, {after}"


def _covered(start_lsn: int, end_lsn: int, ranges: Sequence[tuple[int, int]]) -> bool:
    for first_lsn, last_lsn in sorted(ranges):
        if first_lsn <= start_lsn:
            start_lsn = max(start_lsn, last_lsn)
    return start_lsn >= end_lsn


def steady_spans(windows: Sequence[Span], offsets: Sequence[tuple[float, float]]) -> list[Span]:
    """Leave out the times around each step of this machine's clock. `offsets` has times and the clock's offset then."""
    spans = list(windows)
    for (before_s, old_s), (after_s, new_s) in pairwise(offsets):
        if abs(new_s - old_s) > MARGIN_S / 2:
            repeated_s = max(0.0, old_s - new_s)
            cut = (
                ((start, min(end, before_s - repeated_s)), (max(start, after_s + repeated_s), end))
                for start, end in spans
            )
            spans = [(start, end) for parts in cut for start, end in parts if start < end]
    return spans


def moments(rng: Random, windows: Sequence[Span], run: Span, count: int) -> list[float]:
    """Divide the restorable time of the run into equal parts, and pick one moment in each, in ascending order."""
    spans = [(max(start, run[0]), min(end, run[1])) for start, end in windows if start < run[1] and run[0] < end]
    part_s, found = sum(end - start for start, end in spans) / count, []
    for number in range(count):
        left_s = (number + rng.random()) * part_s
        for start, end in spans:
            if left_s < end - start:
                found.append(start + left_s)
                break
            left_s -= end - start
    return found
