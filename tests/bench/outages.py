"""The write stops of tests/outages against those of release 0.3.0, which ends slow work after fixed times."""

from functools import partial

from tests.bench.result import alternate, ratio
from tests.compatibility.releases import RELEASES, install
from tests.harness.installation import UNDER_TEST
from tests.outages.scene import Scene
from tests.outages.situations import SITUATIONS

NOISE = 1.25


def outages(runs):
    """A stop that has not ended after 40 s counts as 40 s."""
    control = install(next(release for release in RELEASES if release.version == "0.3.0"))
    for what, situation in SITUATIONS.items():
        ours, theirs = alternate([partial(_stop_s, situation, each) for each in (UNDER_TEST, control)], runs)
        yield ratio(what.replace(" ", "-"), what, ours, theirs, limit=NOISE)


def _stop_s(situation, installation):
    with Scene(installation) as scene:
        return situation(scene).stop_s
