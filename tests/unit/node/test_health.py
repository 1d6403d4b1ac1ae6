"""Corruption errors in each format of PostgreSQL's log, and whose choice lets an unfit member open."""

import json
from random import Random
from types import SimpleNamespace

import pytest

from appliance.cluster.records import Phase
from appliance.frozen import replace
from appliance.node.health.checker import Result
from appliance.node.health.damage import corruption_in
from appliance.node.health.watch import HealthWatch
from tests.unit.ha.building import APPOINTED, FIT, POLICY, UNFIT, heard, operation, report, standby

ERROR = "invalid page in block 0 of relation base/5/16384"
FORMS = ("stderr", "csvlog", "jsonlog")


def logged(form, level, state, message):
    if form == "jsonlog":
        return json.dumps({"error_severity": level, "state_code": state, "message": message}) + "\n"
    if form == "csvlog":
        return "," * 11 + '{},{},"{}",\n'.format(level, state, message.replace('"', '""'))
    return f"2026-01-01 UTC [7] {state} app@app {level}:  " + message.replace("\n", "\n\t") + "\n"


@pytest.mark.parametrize("form", FORMS)
def test_an_error_is_recognized_by_its_sqlstate_or_its_text(form):
    log = logged(form, "ERROR", "XX002", "a user's value") + logged(form, "ERROR", "", ERROR)
    assert list(corruption_in(log, form)) == ["SQLSTATE XX002 in the log", ERROR]


@pytest.mark.parametrize("form", FORMS)
def test_a_quoted_error_is_not_damage_and_no_text_raises(form):
    rng, parts = (
        Random(1),
        [ERROR, "\n", "\r", '"', ",", "ERROR:  ", "XX001", *(logged(f, "ERROR", "XX001", ERROR) for f in FORMS)],
    )
    for _ in range(300):
        text = "".join(rng.choices(parts, k=5))
        log = logged(form, "ERROR", "22P02", f"invalid input syntax: {text}") + logged(form, "STATEMENT", "", text)
        assert not list(corruption_in(log, form)), log
        assert all(corruption_in(text[rng.randrange(len(text)) :], form))


def test_the_role_name_of_a_refused_login_is_not_damage():
    line = f"2026-01-01 UTC [7] 28P01 a ERROR:  {ERROR}@app FATAL:  password authentication failed\n"
    assert not list(corruption_in(line, "stderr"))


@pytest.mark.parametrize("state", ["", "28P01 "])
@pytest.mark.parametrize("level", ["FATAL", "DETAIL"])
@pytest.mark.parametrize(
    "names",
    [
        "XX001@app",
        "app@XX002",
        "a\nERROR:  XX001: x\n@app",
        f"a\nERROR:  {ERROR}\n@app",
        f"ERROR:  {ERROR}\n@app",
        f"ERROR:  {ERROR}\n\t@app",
        f"app@a ERROR:  {ERROR}\n\n",
    ],
)
def test_the_names_of_a_refused_login_neither_imitate_nor_hide_damage(names, level, state):
    prefix, start = f"%m [%p] {'%e ' * bool(state)}%q%u@%d ", "2026-01-01 00:00:00.000 UTC [7] "
    refused = f"{start}{state}{names} {level}:  password authentication failed\n"
    assert not list(corruption_in(refused, "stderr", prefix))
    for session in ("", "app@app "):
        real = f"{start}{'XX001 ' * bool(state)}{session}ERROR:  {ERROR}\n{start}{state}{session}CONTEXT:  a scan\n"
        assert list(corruption_in(refused + real + refused, "stderr", prefix)) == [ERROR]


@pytest.mark.parametrize(
    ("prefix", "head"), [("%e %u ", "XX002 app ERROR:  "), ("%u ", "app PANIC:  XX002: "), ("", "FATAL:  XX002: ")]
)
def test_the_sqlstate_is_read_from_its_place_in_the_line(prefix, head):
    assert list(corruption_in(f"{head}unlisted\n", "stderr", prefix)) == ["SQLSTATE XX002 in the log"]


@pytest.mark.parametrize(("requester", "holds"), [("uid 0", False), ("zone_failover", True)])
def test_only_an_operators_choice_opens_an_unfit_winner(requester, holds):
    state = replace(APPOINTED, format=3, operations=(operation(Phase.PROMOTING, "pg2", requester=requester),))
    watch = HealthWatch(SimpleNamespace(result=Result(1, UNFIT)), pytest.fail)
    seen = watch.observe(standby("pg2"), state, POLICY, heard(report("pg3", health=FIT)), 1, 15)
    assert seen.health.holds_gate is holds
