"""R9a: a partitioned primary answers no read beside its successor, and each part of the rule is needed."""

import pytest

from appliance.cluster.commands import SetConfig
from appliance.ha.model import read_lease
from tests.model.clauses import constant, everywhere
from tests.simulation.cluster.profiles import Profile
from tests.simulation.cluster.test_clusters import alone
from tests.simulation.cluster.world import World
from tests.simulation.raft.checks import Violation

DOCUMENT = {"synchronous_mode": "quorum"}
SLOW = {**DOCUMENT, "failure_timeout": "10s", "ttl": "30s"}


def partition(document=DOCUMENT, then=None):
    """Cut the primary off, optionally change the configuration, and run until it has stopped."""
    world = World(1, "directed", profile=Profile("directed", document=document))
    with world.formed():
        old = world.primary().host
        world.schedule.run(world.now_s + 40.0)
        assert not world.counts["reads that wait"]
        alone(world, old)
        if then is not None:
            world.until(lambda: world.leader() is not None and world.leader().name != old.name, 20)
            world.propose(world.leader(), SetConfig(world.leader().view().state.config.version, then))
        world.until(lambda: old.server is None or not old.server.writable, 40)
        assert world.primary().host is not old
    return world


def test_reads_wait_on_a_partitioned_primary():
    assert partition().counts["reads that wait"]


@pytest.mark.slow
def test_an_election_waits_for_a_read_lease_from_before_the_timeout_was_lowered():
    assert partition(SLOW, then={**SLOW, "failure_timeout": "2s"}).counts["reads that wait"]


@pytest.mark.parametrize(("name", "value"), [("granted_s", None), ("granted_s", 3.0), ("needs_own_vote", True)])
def test_a_longer_read_lease_gives_stale_reads(monkeypatch, name, value):
    everywhere(name, constant(value), read_lease)(monkeypatch)
    with pytest.raises(Violation, match="is read and lacks"):
        partition()


@pytest.mark.slow
def test_an_election_by_the_lowered_timeout_alone_gives_stale_reads(monkeypatch):
    monkeypatch.setattr(read_lease, "has_expired", lambda now, silent_s: silent_s > now.policy.failure_timeout_s)
    with pytest.raises(Violation, match="is read and lacks"):
        partition(SLOW, then={**SLOW, "failure_timeout": "2s"})
