"""A rule that raises fails its operation and becomes a finding, and the cluster still fails over."""

from unittest.mock import patch

import pytest

from appliance.cluster.records import Phase, RestartWish
from appliance.features.upgrade.rules.admission import UpgradeRequest
from appliance.ha.model import requests
from tests.simulation.features.requests import BACKUPS
from tests.simulation.features.world import World
from tests.suite.defects import survived

UPGRADE = UpgradeRequest("start", 15)


@pytest.fixture
def world():
    with World(0).formed() as world, survived(), patch("tests.simulation.features.services.FAILURES", 0):
        site = world.active
        world.until(lambda: [len(each.wanted.members) for each in site.state.sync] == [2], "not all are synchronous")
        yield world


def broken(name):
    def fail(*_, **__):
        raise KeyError("a secret")

    return patch(f"appliance.{name}", fail)


def expect_finding_and_failover(world, code="node.rule_failed"):
    world.wait(2.0)
    found = [f.message for f in world.hosts["n2"].node.findings if f.code == code]
    assert found
    assert all("KeyError" in message and "secret" not in message for message in found)
    old = world.checks.writer
    world.active.power_off(old.host, restart=False)
    world.until(lambda: world.checks.writer is not old, "no other member accepts writes")


def slow(*values):
    return pytest.param(*values, marks=pytest.mark.slow)


@pytest.mark.parametrize(
    ("function", "asked"),
    [
        ("cluster.upgrade.generation.switch", UPGRADE),
        ("ha.agent.upgrade._stop_primary", UPGRADE),
        slow("cluster.upgrade.generation.stopped_with_primary", UPGRADE),
        slow("ha.leader.upgrade._is_late", UPGRADE),
        slow("ha.agent.upgrade._before_switch", UPGRADE),
        slow("ha.leader.switchover._may_stop", requests.Switchover()),
        slow("ha.agent.fencing.stop", requests.Switchover()),
        slow("cluster.operations.begin_step", requests.Reinit("n3")),
        slow("ha.agent.operations.stop_after_checkpoints", requests.Restart(RestartWish(("n3",)))),
        slow("ha.leader.restore._replace_data", None),
        slow("ha.agent.restore.stop_after_checkpoints", None),
    ],
)
def test_an_operation_fails_alone(world, function, asked):
    with broken(function):
        world.operator.ask(asked) if asked else world.operator.restore()
        world.settle()
        operation = [each for each in world.active.state.operations if each.requester][-1]
        assert (operation.phase, "internal error" in operation.message) == (Phase.FAILED, True)
        expect_finding_and_failover(world)


@pytest.mark.parametrize(
    "function",
    [
        "ha.agent.restore.appointed",
        slow("ha.leader.plan._is_over"),
        slow("ha.slots.agent.preparation"),
        slow("node.leader.coordinator.next_change"),
        slow("status.findings._clocks"),
    ],
)
def test_a_rule_that_always_raises_prevents_no_failover(world, function):
    with broken(function):
        expect_finding_and_failover(world)


@pytest.mark.slow
def test_a_feature_whose_findings_raise_prevents_no_failover(world):
    site = world.active
    world.operator.insist(lambda: "backup" in site.state.config.document, requests.Configure(BACKUPS), site)
    with broken("features.backup.status.backup_findings"):
        expect_finding_and_failover(world, "feature.failed")


def test_a_request_that_raises_is_refused_and_stays_out_of_the_log(world):
    with broken("ha.admission.config._new_problems"):
        assert world.operator.configure({"ttl": "7s"}).code == "command.failed"
    with broken("cluster.maintenance.pause"):
        answer = world.operator.ask(requests.Pause())
    assert (answer.outcome, answer.code) == ("refused", "command.failed")
    logged = world.active.leader()._engine._applier._remembered.values()
    assert not any("command.failed" in (refused or "") for _, refused in logged)


def test_a_stopped_primary_is_not_started_past_a_rule_that_raises(world):
    old = world.checks.writer
    with broken("ha.agent.restore.appointed"):
        old.end()
        world.until(lambda: world.checks.writer is not old, "no other member accepts writes")
        assert old.host.server is None
    world.settle()
