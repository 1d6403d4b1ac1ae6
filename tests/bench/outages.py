"""The write stops of tests/outages against those of the last release."""

from functools import partial

from tests.bench.result import alternate, ratio
from tests.compatibility.releases import PREVIOUS, install
from tests.harness.installation import UNDER_TEST
from tests.outages.scene import Scene
from tests.outages.situations import SITUATIONS

NOISE = 1.25


def outages(runs):
    """A stop that has not ended after 40 s counts as 40 s."""
    control = install(PREVIOUS)
    for what, situation in SITUATIONS.items():
        ours, theirs = alternate([partial(_stop_s, situation, each) for each in (UNDER_TEST, control)], runs)
        yield ratio(what.replace(" ", "-"), what, ours, theirs, limit=NOISE)


def _stop_s(situation, installation):
    with Scene(installation) as scene:
        return situation(scene).stop_s
