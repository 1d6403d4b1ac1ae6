"""Runs of whole clusters for `./dev simulate --cluster`."""

from tests.simulation.cluster import profiles
from tests.simulation.cluster.world import World, lines
from tests.simulation.features import world as features
from tests.simulation.outages import runs as outages
from tests.simulation.raft.runner import Failure, Tally, profile_of
from tests.simulation.slow import world as slow

PROFILES = (*profiles.PROFILES, features.PROFILE.name, *slow.PROFILES, *outages.PROFILES)


def _world(seed, profile, **options):
    if profile == features.PROFILE.name:
        return features.World(seed, **options)
    if profile in slow.PROFILES:
        return slow.World(seed, profile, **options)
    if profile in outages.PROFILES:
        return outages.Run(seed, profile, **options)
    return World(seed, profile_of(seed, profile, profiles.PROFILES), **options)


def run_one(seed, profile):
    """One seed, as a tally."""
    result = _world(seed, profile).run()
    failures = [Failure(seed, result.profile, result.violation)] if result.violation is not None else []
    return Tally(1, result.virtual_s, failures, result.counts, seed)


def trace(seed, profile, *, whole):
    result = _world(seed, profile, full_story=whole).run()
    return result, lines(result)
