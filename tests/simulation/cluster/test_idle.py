"""Idle nodes skip most of the control loop, and still decide the same things at the same moments (decision 0088)."""

from unittest.mock import patch

import pytest

from appliance.cluster.commands import SetMaintenance
from appliance.cluster.records import Order
from appliance.cluster.values import Rest
from appliance.frozen import replace
from appliance.ha.agent.startup import REPLACED_KEPT_S
from appliance.node.agent.idle import IdleWatch
from tests.simulation.cluster import node
from tests.simulation.cluster.profiles import Profile
from tests.simulation.cluster.world import World
from tests.suite.seeds import portions

SKIPPED = "idle iterations"
CALM = Profile("directed", document={"synchronous_mode": "quorum"})


def with_and_without_shortcut(run):
    """Return the story of `run`, which must be the same if every iteration is a full one."""
    short = run()
    with patch.object(IdleWatch, "is_idle", return_value=False):
        full = run()
    assert not full.counts[SKIPPED]
    assert list(short.story) == list(full.story)
    return short


@pytest.mark.parametrize("seeds", portions(20, in_the_gate=2))
def test_faults_that_meet_idle_nodes_lead_to_the_same_decisions(seeds):
    skipped = 0
    for seed in seeds:
        result = with_and_without_shortcut(lambda seed=seed: World(seed, "idle", full_story=True).run())
        assert result.violation is None
        skipped += result.counts[SKIPPED]
    assert skipped


class OldCopy(node.Observer):
    """Finds a replaced data directory on n2, which is due to be removed after 22.2 s."""

    def _with_features(self, seen, state, policy, reports):
        if self.host.name != "n2" or self.world.counts["rule discard_replaced"]:
            return seen
        return replace(seen, replaced_kept_s=REPLACED_KEPT_S - 22.2 + self.world.now_s - self.world.formed_s)


def calm_run(begin=lambda _: None):
    world = World(1, "directed", profile=CALM, full_story=True)
    world.formed_s = 1e3
    with world.formed():
        world.formed_s = world.now_s
        world.clients.may_pause = True
        begin(world)
        world.schedule.run(world.now_s + 24.0)
    return world


def test_a_timer_of_a_node_fires_in_the_same_iteration():
    with (
        patch.object(node.Node, "make_observer", OldCopy),
        patch.object(node.Local, "discard_replaced", lambda _: None, create=True),
    ):
        world = with_and_without_shortcut(calm_run)
    assert world.counts["rule discard_replaced"]
    assert world.counts[SKIPPED]


def test_a_timer_of_the_raft_leader_fires_in_the_same_iteration():
    def begin_maintenance(world):
        leader = world.leader()
        rest = Rest("operator", "", "", until_unix_s=int(leader.host.clock()) + 20)
        world.propose(leader, SetMaintenance("n3", rest, Order()))

    world = with_and_without_shortcut(lambda: calm_run(begin_maintenance))
    assert any("the maintenance window of n3 has expired" in text for _, _, text in world.story)
    assert world.counts[SKIPPED]
