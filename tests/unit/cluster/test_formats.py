"""Each format of log and state is what it was: a change here would part clusters that run (docs/decisions/0013)."""

import json

import pytest

from appliance.cluster.backup.commands import NameStanza
from appliance.cluster.codec import SINCE, THIS, encode_command
from appliance.cluster.commands import BeginBootstrap, BootstrapFromBackup, SetConfig, StartOperation
from appliance.cluster.records import OperationKind
from appliance.cluster.state import FORMAT, ClusterState
from appliance.node.runtime.state_machine import ClusterMachine
from tests.unit.cluster.backups import backup, refusal
from tests.unit.cluster.building import AT, PLAN, STANZA, state
from tests.unit.cluster.recorded_formats import ADDED_IN, read, shapes, trials_of, tried_before

FORMATS = range(1, FORMAT + 1)


@pytest.mark.parametrize("number", FORMATS)
def test_the_commands_of_a_format_are_what_they_were(number):
    """Another command, field or value needs the next format, and a name of its own in SINCE."""
    assert shapes(number) == read(number, "shapes")


@pytest.mark.parametrize("number", FORMATS)
def test_a_log_of_a_format_comes_to_what_it_came_to(number):
    """Begins at a state, and ends at one, as they were written then."""
    machine = ClusterMachine()
    for walk in read(number, "log"):
        present = machine.load(walk["begin"].encode())
        applied = []
        for entry, _ in walk["steps"]:
            present, verdict = machine.apply(present, entry.encode())
            applied.append(verdict.refused is None)
        assert applied == [was for _, was in walk["steps"]]
        assert present == machine.load(walk["end"].encode())


def test_the_recorded_log_tries_every_command_of_the_first_format_in_both_ways():
    outcomes = {(json.loads(entry)["type"], was) for walk in read(1, "log") for entry, was in walk["steps"]}
    first = {name for name in THIS.commands if THIS.format_of(name) == 1}
    assert {name for name, was in outcomes if was} == first - {"RaiseFormat"}
    assert {name for name, was in outcomes if not was} == first


def test_the_recorded_log_tries_every_command_of_the_second_format_in_both_ways():
    outcomes = {(json.loads(entry)["type"], was) for walk in read(2, "log") for entry, was in walk["steps"]}
    assert outcomes >= {(name, was) for name, number in SINCE.items() if number == 2 for was in (True, False)}


@pytest.mark.parametrize("later", FORMATS[2:])
def test_the_recorded_log_applies_every_command_of_a_later_format(later):
    applied = {json.loads(entry)["type"] for walk in read(later, "log") for entry, was in walk["steps"] if was}
    assert applied >= {name for name, number in SINCE.items() if number == later}


def test_each_walk_in_the_newest_log_tries_something_new():
    tried = tried_before()
    for walk in read(FORMAT, "log"):
        assert trials_of(walk) - tried
        tried |= trials_of(walk)


@pytest.mark.parametrize("kind", ADDED_IN)
@pytest.mark.parametrize("due_unix_s", [None, 2e9])
def test_a_command_of_the_first_format_cannot_start_a_later_kind_of_operation(kind, due_unix_s):
    start = StartOperation("op1", OperationKind(kind), "me", "", "pg2", 4, AT, due_unix_s=due_unix_s)
    assert refusal(state(), start) == "operation.kind"


@pytest.mark.parametrize("section", [{}, {"enabled": False}, {"enabled": True}], ids=str)
def test_the_first_format_has_no_backup_settings(section):
    assert refusal(state(format=1), SetConfig(1, {"backup": section})) == "config.invalid"
    new = ClusterState(members=state().members)
    assert refusal(new, BeginBootstrap("shop", "pg1", {"backup": section})) == "config.invalid"


@pytest.mark.parametrize(
    "command",
    [NameStanza(STANZA, 1e9), backup(), BootstrapFromBackup(BeginBootstrap("shop", "pg1", {}), PLAN)],
    ids=lambda command: type(command).__name__,
)
def test_a_backup_command_does_not_enter_a_log_of_the_first_format(command):
    assert ClusterMachine().objection(state(format=1), encode_command(command)).startswith("format.ahead")


def test_what_came_later_is_a_command_that_there_is_and_of_a_format_that_there_is():
    assert set(SINCE) <= set(THIS.commands)
    assert all(1 < number <= FORMAT for number in SINCE.values())
    assert all(shapes(number) != shapes(number - 1) for number in FORMATS[1:])
