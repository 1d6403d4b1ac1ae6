"""Restart, reload, reinit and cancel: whose PostgreSQL, and the exit code of every end."""

from dataclasses import replace

import pytest

from appliance.cluster.records import Phase, RestartWish
from appliance.features.reload.rules import ReloadRequest
from appliance.ha.leader.operator_request import OperatorAnswer
from appliance.ha.model.requests import Cancel, Reinit, Restart
from tests.unit.api.building import ending


@pytest.mark.parametrize(
    ("arguments", "wish"),
    [
        (("restart", "pg2", "pg3"), Restart(RestartWish(("pg2", "pg3")))),
        (("restart", "--all", "--rolling"), Restart(RestartWish(rolling=True))),
        (("restart", "--pending"), Restart(RestartWish(pending=True))),
        (
            ("restart", "--role", "standby", "--below-version", "15.9"),
            Restart(RestartWish(role="standby", below_version=150009)),
        ),
        (("reload",), ReloadRequest(RestartWish())),
        (("reload", "pg2"), ReloadRequest(RestartWish(("pg2",)))),
        (("reinit", "pg2"), Reinit("pg2")),
    ],
)
def test_what_is_asked_for(appliance, node, config, arguments, wish):
    with ending(node, Phase.DONE, message="done"):
        assert appliance(*arguments, "--yes", "--config", config).code == 0
    assert node.requests[0].wish == wish


def test_one_that_fails_is_1_and_one_that_goes_on_5(appliance, node, config):
    with ending(node, Phase.FAILED, message="pg2 did not come back"):
        found = appliance("restart", "pg2", "--yes", "--config", config)
    assert (found.code, "pg2 did not come back" in found.err) == (1, True)
    found = appliance("restart", "pg2", "--yes", "--timeout", "200ms", "--config", config)
    assert (found.code, node.requests[-1].id in found.err) == (5, True)


def test_a_restart_with_a_time_is_scheduled(appliance, node, config):
    found = appliance("restart", "--all", "--at", "2099-01-01T02:00:00Z", "--yes", "--config", config)
    assert (found.code, "is scheduled" in found.out) == (0, True)


@pytest.mark.parametrize(
    "arguments",
    [
        ("restart",),
        ("restart", "pg2", "--all"),
        ("restart", "--all", "--below-version", "new"),
        ("restart", "--all", "--at", "soon"),
    ],
)
def test_a_restart_of_nobody_known_is_2(appliance, node, config, arguments):
    assert appliance(*arguments, "--yes", "--config", config).code == 2
    assert node.requests == []


def test_cancelling(appliance, node, config):
    appliance("restart", "--all", "--at", "2099-01-01T02:00:00Z", "--yes", "--config", config)
    operation = node.requests[0].id
    scheduled = node.value.state.operations[0]
    node.put(replace(scheduled, phase=Phase.CANCELLED))
    found = appliance("operations", "cancel", operation, "--yes", "--config", config)
    assert (found.code, found.out) == (0, f"✓ restart {operation} is cancelled\n")
    assert node.requests[-1].wish == Cancel(operation)
    node.answer = OperatorAnswer("refused", code="operation.too_late", message="comes to its end")
    assert appliance("operations", "cancel", operation, "--yes", "--config", config).code == 4
