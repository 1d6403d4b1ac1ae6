"""Pause, maintenance and tags: what is asked for, when it counts as done, and every exit code."""

import time
from dataclasses import replace

import pytest

from appliance.cluster.values import Rest
from appliance.ha.leader.operator_request import OperatorAnswer
from appliance.ha.model.requests import Maintain, Pause, Resume, Tag


def change(node, **changes):
    node.value = replace(node.value, state=replace(node.value.state, **changes))


def resting(node, name):
    """As if somebody already worked on that member's host."""
    members = node.value.state.members
    worked_on = replace(members[name], maintenance=Rest("dba", "new disk", "2026-11-23T06:00:00+00:00"))
    change(node, members={**members, name: worked_on})


def test_a_pause_says_until_when(appliance, node, config):
    until_unix_s = time.time() + 1800
    change(node, pause=Rest("dba", "upgrade", "2026-11-23T06:00:00+00:00", until_unix_s))
    found = appliance("pause", "--for", "30min", "--reason", "upgrade", "--yes", "--config", config)

    until = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(until_unix_s))
    assert (found.code, found.out) == (0, f"✓ paused until {until}; run `appliance resume` to end the pause\n")
    (asked,) = node.requests
    assert isinstance(asked.wish, Pause)
    assert asked.wish.until_unix_s == pytest.approx(until_unix_s, abs=60)
    assert asked.reason == "upgrade"


def test_resuming(appliance, node, config):
    assert appliance("resume", "--yes", "--config", config).code == 0
    assert node.requests[0].wish == Resume()


def test_maintenance_is_done_when_the_host_can_be_stopped(appliance, node, config):
    options = ("--yes", "--config", config, "--timeout", "300ms")
    primary = appliance("maintenance", "on", "pg1", *options)
    assert (primary.code, "still" in primary.err) == (5, True)
    resting(node, "pg3")
    standby = appliance("maintenance", "on", "pg3", *options)
    assert standby.out == "✓ pg3 can be stopped; run `appliance maintenance off pg3` when it is back\n"
    assert appliance("maintenance", "off", "pg3", "--yes", "--config", config).code == 0
    assert [r.wish for r in node.requests] == [Maintain("pg1", True), Maintain("pg3", True), Maintain("pg3", False)]


def test_maintenance_with_a_limit_says_that_it_ends_by_itself(appliance, node, config):
    resting(node, "pg3")
    found = appliance("maintenance", "on", "pg3", "--for", "10min", "--yes", "--config", config)
    assert (found.code, "ends by itself after 10min" in found.err, "primary" in found.err) == (0, True, False)


def test_without_waiting_maintenance_does_not_claim_that_a_primary_can_be_stopped(appliance, config):
    done = appliance("maintenance", "on", "pg1", "--no-wait", "--yes", "--config", config)
    assert (done.code, "pg1 is entering maintenance and must not be stopped yet" in done.out) == (0, True)


def test_tags_are_read_as_yaml(appliance, node, config):
    settings = ("nofailover=true", "failover_priority=2", "rack=b7", "zone=null")
    assert appliance("members", "tag", "pg2", *settings, "--yes", "--config", config).code == 0
    wanted = {"nofailover": True, "failover_priority": 2, "rack": "b7", "zone": None}
    assert node.requests[0].wish == Tag("pg2", wanted)


@pytest.mark.parametrize(
    "arguments",
    [("members", "tag", "pg2", "nofailover"), ("members", "tag", "pg2", "a=1", "a=2"), ("maintenance", "on", "a/b")],
)
def test_what_cannot_be_meant_is_2(appliance, node, config, arguments):
    assert appliance(*arguments, "--yes", "--config", config).code == 2
    assert node.requests == []


@pytest.mark.parametrize("arguments", [("pause",), ("resume",), ("maintenance", "on", "pg2")])
def test_refused_not_confirmed_and_without_a_quorum(appliance, node, config, monkeypatch, arguments):
    monkeypatch.setattr("sys.stdin.isatty", lambda: False)
    assert appliance(*arguments, "--config", config).code == 4
    assert node.requests == []
    node.answer = OperatorAnswer("refused", code="quorum.kept", message="no")
    assert appliance(*arguments, "--yes", "--config", config).code == 4
    assert appliance(*arguments, "--dry-run", "--config", config).code == 4
    node.answer = OperatorAnswer("no_quorum")
    assert appliance(*arguments, "--yes", "--config", config).code == 3
