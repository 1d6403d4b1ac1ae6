"""Divide the seeds of a randomized test between the gate and the full run."""

import pytest

IN_THE_GATE = 2
PORTION = 5


def portions(count):
    """Return parameters that cover `range(count)`: a sample for the gate, and the rest in portions marked `slow`."""
    rest = (range(first, min(first + PORTION, count)) for first in range(IN_THE_GATE, count, PORTION))
    return [_named(range(IN_THE_GATE), ()), *(_named(seeds, pytest.mark.slow) for seeds in rest)]


def _named(seeds, marks):
    return pytest.param(seeds, marks=marks, id=f"seeds {seeds[0]}..{seeds[-1]}")
