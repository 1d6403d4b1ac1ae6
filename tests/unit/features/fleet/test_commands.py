"""The output and the exit codes of `--all-contexts`."""

import asyncio
import time
from dataclasses import replace
from unittest.mock import Mock

import pytest
import yaml

from appliance.api.http.auth import Admission
from appliance.cli.top.screens import LiveTable
from appliance.cluster.backup.policy import BackupPolicy
from appliance.cluster.backup.values import Attempt, Backups
from appliance.cluster.config import Policy
from appliance.features.fleet.rows import screen
from appliance.features.fleet.survey import Survey
from tests.unit.api.page.test_backups import CATALOG, FULL
from tests.unit.cli.handlers.test_status import critical, degraded, stale

ALL = "--all-contexts"
USAGE = {"status": 2, "doctor": 2, "top": 2, "check": 3}


def test_each_worse_cluster_comes_first_and_decides_the_exit_code(fleet, appliance, rows):
    standbys = {name: fleet.node(me=name) for name in ("pg2", "pg3")}
    for health, url, codes in (
        ("healthy", fleet.node(urls=standbys), [0, 0, 0, 0]),
        ("degraded", fleet.node(degraded), [0, 10, 10, 1]),
        ("invalid", "not a URL", [2, 2, 2, 3]),
        ("denied", fleet.node(admission=Admission("none")), [6, 6, 6, 3]),
        ("unreachable", fleet.refusing(), [3, 3, 3, 3]),
        ("stale", fleet.node(stale), [3, 3, 11, 2]),
        ("critical", fleet.node(critical), [3, 11, 11, 2]),
    ):
        fleet.add(health, url)
        lines = ("status", "status --exit-code", "doctor", "check")
        assert [appliance(*line.split(), ALL).code for line in lines] == codes, health
        first, *_ = rows().values()
        assert (first["context"], first["health"]) == (health, health)


@pytest.mark.parametrize("command", ["status", "doctor"])
def test_a_row_in_every_format(fleet, appliance, rows, command):
    catalog = replace(CATALOG, backups=(replace(FULL, finished_s=time.time() - 7300),))
    backups = Backups("shop-1", catalog, last_drill=Attempt(False, time.time() - 3 * 86400, 1.0, "no space"))
    policy = Policy(backup=BackupPolicy(enabled=True))
    fleet.add("eu", fleet.node(lambda v: replace(v, policy=policy, state=replace(v.state, backups=backups))))
    cells = ["eu", "degraded", "pg1", "15.14", "0.1.0", "0 B", "2 h ago", "failed 3 d ago"]

    assert appliance(command, ALL, "-o", "tsv").out.splitlines()[1].split("\t")[:-1] == cells
    assert f"{' '.join(cells)} the last restore drill failed" in " ".join(appliance(command, ALL).out.split())
    assert appliance(command, ALL, "-o", "name").out == "eu\n"
    assert yaml.safe_load(appliance(command, ALL, "-o", "yaml").out) == [rows(command)["eu"]]


def test_a_standby_cluster(fleet, appliance):
    view = fleet.view()
    fleet.add("b", fleet.answering({**view, "primary": None, "standby": {"leader": "pg2"}}))
    assert appliance("status", ALL, "-o", "tsv").out.splitlines()[1:] == [
        "b\thealthy\tpg2 (standby)\t15.14\t0.1.0\t0 B\toff\toff\t-",
    ]


def test_check_applies_the_lag_thresholds(fleet, appliance):
    view = fleet.view()
    fleet.add("near", fleet.answering(view))
    view["members"][1]["lag_bytes"] = 2 << 20
    fleet.add("far", fleet.answering(view))
    found = appliance("check", ALL, "--warning-lag", "1MB", "--critical-lag", "3MB")

    assert found.out.splitlines()[0] == (
        "APPLIANCE WARNING - 2 clusters: 1 degraded, 1 healthy; see far"
        " | clusters=2 ok=1 warning=1 critical=0 unknown=0"
    )
    assert "replication lag is 2.0 MB (limit 1.0 MB)" in found.out
    assert (found.code, appliance("check", ALL, "--critical-lag", "2MB").code) == (1, 2)


def test_doctor_reports_hosts_that_it_could_not_check(fleet, appliance):
    fleet.add("shop", fleet.node(urls={"pg2": fleet.node(me="pg3")}))
    found = appliance("doctor", ALL)
    assert found.code == 10
    for words in ("this is the API of pg3", "connection refused", "check the network connection", "2 problems"):
        assert words in found.out


def test_hostile_text_stays_in_its_row(fleet, appliance, rows):
    text = "a\x1b[2J\nb\t|\u202e[/bold]" + "x" * 5000
    problem = {"member": text, "code": text, "severity": text, "message": text + "\ud800", "hint": text}
    fleet.add(text, fleet.answering({**fleet.view(), "primary": text, "problems": [problem]}))
    for line, count in (("status", 4), ("status -o tsv", 2), ("status -o name", 1), ("check", 3), ("doctor", 12)):
        out = appliance(*line.split(), ALL).out
        assert (len(out.splitlines()), {*out} & {"\x1b", "\u202e"}) == (count, set()), line
    assert appliance("check", ALL).out.count("|") == 1
    assert len(appliance("status", ALL).out) < 1500
    assert rows()[text]["primary"] == text


@pytest.mark.parametrize("option", ["--api", "--config", "--token", "--group"])
def test_options_for_one_cluster_are_refused(fleet, appliance, option):
    fleet.add("shop", url := fleet.answering({}))
    for command, code in USAGE.items():
        found = appliance(command, ALL, option, url if option == "--api" else "0")
        assert (found.code, f"omit {option}" in found.out + found.err) == (code, True)
    assert "omit the member 'pg1'" in appliance("check", ALL, "pg1").out
    assert not fleet.requests


@pytest.mark.parametrize(("content", "words"), [(None, "no contexts in"), ("", "no contexts in"), ("[", "TOML")])
def test_no_contexts_is_an_error(fleet, appliance, content, words):
    if content is not None:
        fleet.file.write_text(content)
    for command, code in USAGE.items():
        found = appliance(command, ALL)
        assert (found.code, words in found.out + found.err) == (code, True)


def test_watch_reads_again_until_interrupted(fleet, appliance, monkeypatch):
    fleet.add("shop", url := fleet.answering(fleet.view()))
    monkeypatch.setattr("appliance.cli.handlers.status.time", Mock(sleep=Mock(side_effect=[None, KeyboardInterrupt])))
    found = appliance("status", ALL, "--watch", "-o", "name")
    assert (found.code, found.out, len(fleet.requests[url])) == (0, "shop\nshop\n", 2)


def test_top_refreshes_the_rows_and_quits(fleet, appliance):
    fleet.add("[/bold]", url := fleet.answering(fleet.view()))
    survey = Survey()
    app = LiveTable(lambda: screen(survey.rows()), 0.1)

    async def shown():
        async with app.run_test() as pilot, asyncio.timeout(60):
            while len(fleet.requests.get(url, ())) < 2:
                await pilot.pause(0.05)
            found = str(app._body.render())
            await pilot.press("q")
            return found

    assert "[/bold]  healthy  pg1" in asyncio.run(shown())
    assert app.return_code == 0
    assert "top needs a terminal" in appliance("top", ALL).err
