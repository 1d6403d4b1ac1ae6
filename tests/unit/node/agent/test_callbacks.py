"""What the operator's programs are told, when, and what becomes of those that do not end."""

import stat
import time
from dataclasses import replace

import pytest

from appliance.cluster.records import OperationKind
from appliance.node.agent.callbacks import Callbacks, Stand, due, kept
from appliance.postgres.util.user_scripts import SAID_LIMIT_BYTES, run_program
from tests.unit.api.building import published
from tests.unit.ha.building import turn
from tests.unit.node.building import Said

UP = Stand(True, "replica", "monday", "1", (4, ""))
DOWN = Stand(False, "replica")


@pytest.mark.parametrize(
    ("before", "now", "told"),
    [
        (None, UP, None),
        (Stand(False, ""), UP, "on_start"),
        (DOWN, UP, "on_start"),
        (UP, DOWN, "on_stop"),
        (DOWN, DOWN, None),
        (UP, replace(UP, role="primary"), "on_role_change"),
        (Stand(False, "primary"), UP, "on_role_change"),
        (UP, replace(UP, started="tuesday"), "on_restart"),
        (UP, replace(UP, loaded="2"), None),
        (UP, replace(UP, asked=(5, "")), None),
        (UP, replace(UP, loaded="2", asked=(5, "")), "on_reload"),
        (UP, replace(UP, loaded="2", asked=(4, "r1")), "on_reload"),
    ],
)
def test_what_is_told_of_a_change(before, now, told):
    assert due(before, now) == told


def test_new_settings_are_told_of_once_they_are_read():
    agreed = replace(UP, asked=(5, ""))
    read = replace(agreed, loaded="2")
    assert due(kept(UP, agreed), read) == "on_reload"
    assert due(kept(agreed, read), read) is None


@pytest.fixture
def program(tmp_path):
    """Writes down what it is told."""

    def make(body):
        path = tmp_path / "tell.sh"
        path.write_text(f"#!/bin/sh\n{body}\n")
        path.chmod(stat.S_IRWXU)
        return str(path)

    return make


def wait_for(events, count):
    until_s = time.monotonic() + 20
    while len(events.named("callback.ended")) < count and time.monotonic() < until_s:
        time.sleep(0.01)
    return events.named("callback.ended")


def test_all_are_told_in_order_and_none_is_ended_for_the_next(program, tmp_path):
    """Patroni ends the one that runs."""
    events, telling = Said(), program(f'sleep 0.2; echo "$@" >> {tmp_path}/told')
    callbacks = Callbacks(dict.fromkeys(("on_role_change", "on_stop"), (telling, "to")), "shop", 10, events)
    shown = published("pg1")
    seen = shown.observation
    standby = replace(shown, observation=replace(seen, instance=replace(seen.instance, in_recovery=True)))
    down = replace(standby, observation=replace(seen, postmaster=None, instance=None))
    silent = replace(shown, observation=replace(seen, instance=None))
    for each in (shown, silent, standby, standby, down):
        callbacks.see(each)

    assert [end["problem"] for end in wait_for(events, 2)] == ["", ""]
    told = (tmp_path / "told").read_text().splitlines()
    assert told == ["to on_role_change replica shop", "to on_stop replica shop"]


def test_scripts_for_patroni_3_get_the_role_master():
    events, shown = Said(), published("pg1")
    callbacks = Callbacks({"on_stop": ("/bin/echo",)}, "shop", 10, events, "master")
    callbacks.see(shown)
    callbacks.see(replace(shown, observation=replace(shown.observation, postmaster=None, instance=None)))
    assert [end["said"] for end in wait_for(events, 1)] == ["on_stop master shop"]


def test_a_reload_that_was_asked_of_another_node_is_not_told_here():
    from appliance.node.agent.callbacks import stand

    shown = published("pg1")
    mine = replace(shown, state=turn(OperationKind.RELOAD, "pg1"))
    theirs = replace(shown, state=turn(OperationKind.RELOAD, "pg2"))
    assert (stand(mine, None).asked[1], stand(theirs, None).asked[1]) == ("r1", "")


@pytest.mark.parametrize(
    ("body", "problem", "said"),
    [
        ("echo well", "", "well"),
        ("echo no >&2; exit 3", "exit code 3", "no"),
        ("kill -9 $$", "signal 9", ""),
        ("sleep 60 & sleep 60", "killed after 0.3 s", ""),
    ],
)
def test_how_one_ended_is_known(program, body, problem, said):
    assert run_program([program(body)], 0.3 if "sleep" in body else 20)[:2] == (problem, said)


def test_one_that_is_not_there_or_says_too_much(program):
    assert run_program(["/nowhere/tell.sh"], 1) == ("cannot be run: No such file or directory", "", None)
    problem, said, _ = run_program([program("yes | head -c 100000; echo end")], 20)
    assert (problem, len(said) <= SAID_LIMIT_BYTES, said[-3:]) == ("", True, "end")
