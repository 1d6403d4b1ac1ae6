"""The safeguards cost a cluster with few members, or with one that stays away, no more than any other."""

import pytest

from appliance.ha.model import requests
from appliance.node.features.majority_clock import MajorityClock
from tests.simulation.cluster.profiles import SHAPES
from tests.simulation.outages import promises
from tests.simulation.outages.world import World


@pytest.mark.parametrize("client", ["writing", "sleeping"])
@pytest.mark.parametrize("shape", SHAPES)
def test_a_session_that_ignores_interrupts_does_not_hold_up_a_switchover(shape, client):
    with World(0, kinds=SHAPES[shape]).healthy() as world:
        world.connect("n1", client)
        world.checks.disturbed()
        assert world.operator.ask(requests.Switchover("n2")).outcome == "accepted"
        world.settle()
        assert world.active.state.primary == "n2"
        assert world.checks.longest_outage_s < promises.RESUME_S


@pytest.mark.parametrize("shape", SHAPES)
def test_writes_and_expiry_go_on_without_a_member_that_stays_away(shape):
    with World(0, kinds=SHAPES[shape]).healthy() as world:
        primary = world.hosts["n1"]
        world.checks.disturbed()
        world.active.power_off(world.hosts["n2"], restart=False)
        world.wait(promises.RESUME_S)
        assert world.checks.acknowledged_s > world.now_s - 1
        world.active.kill_node(primary)
        world.wait(30.0)
        assert world.checks.acknowledged_s > world.now_s - 1
        if shape == "learner":  # the simulated Raft leader compares no clocks, and here there is no other one
            present = primary.node.loop.snapshots.present(primary.clock())
            assert MajorityClock().now_s(present.snapshot) is not None
