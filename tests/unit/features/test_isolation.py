"""A feature that fails in the API or the command line is reported, and the core keeps working."""

import sys
from importlib.util import resolve_name

import httpx2
import pytest

from appliance.api.page.overview import overview
from appliance.api.server import ApiServer
from appliance.cli.main import run
from appliance.features.registry import FEATURES
from appliance.frozen import replace
from appliance.status import features
from appliance.status.cluster import cluster_view
from tests.suite.defects import survived
from tests.unit.api.building import TAKEN_S, Node, published
from tests.unit.api.citus import sharded

PARTS = [
    pytest.param(each, reference, id=f"{each.name}{reference}")
    for each in FEATURES
    for reference in (*each.findings, *each.notices, *each.views.values(), each.primary_findings)
    if reference
]


@pytest.fixture(autouse=True)
def _survived():
    with survived():
        yield


@pytest.fixture
def http(monkeypatch):
    server = ApiServer(Node(), "127.0.0.1:0", None, "token")
    server.start()
    url = f"http://127.0.0.1:{server.addresses[0][1]}"
    monkeypatch.setenv("APPLIANCE_API", url)
    with httpx2.Client(base_url=url, timeout=60, headers={"authorization": "Bearer token"}) as client:
        yield client
    server.stop(5.0)


def fail(*_):
    raise KeyError("a secret")


def path_of(feature, reference):
    return resolve_name(reference.replace(":", "."), f"appliance.features.{feature.name}")


def problems(http):
    return [each["message"] for each in http.get("/api/v1/cluster").json()["problems"]]


@pytest.mark.parametrize(("feature", "reference"), PARTS)
def test_a_part_that_raises_degrades_the_status(monkeypatch, feature, reference):
    features.preload()  # or a module would keep the replacement
    monkeypatch.setattr(features, "FEATURES", [replace(feature, used=lambda _: True)])
    assert cluster_view(published(), TAKEN_S).verdict == "healthy"
    monkeypatch.setattr(path_of(feature, reference), fail)
    view = cluster_view(published(), TAKEN_S)
    (found,) = view.problems
    assert (view.verdict, view.primary, found.code) == ("degraded", "pg1", "feature.failed")
    assert f"the feature {feature.name} fails" in found.message
    assert "secret" not in found.message


def test_metrics_that_raise_are_reported_until_they_succeed(http, monkeypatch):
    complete = http.get("/metrics").text
    for feature in (each for each in FEATURES if each.metrics):
        with monkeypatch.context() as patch:
            patch.setattr(path_of(feature, feature.metrics[0]), fail)
            text = http.get("/metrics").text
        assert 'severity="degraded"} 1' in text
        assert "appliance_raft_term{" in text
        assert problems(http) == [f"pg1: the feature {feature.name} fails: internal error in its metrics (KeyError)"]
        assert (http.get("/metrics").text, problems(http)) == (complete, [])


def test_a_feature_that_cannot_be_imported_leaves_the_rest_of_the_api(http, monkeypatch):
    fields = http.get("/api/v1/cluster").json().keys()
    with monkeypatch.context() as patch:
        for module in ("routes", "status", "logical_status", "metrics"):
            patch.setitem(sys.modules, f"appliance.features.slots.{module}", None)
        answer = http.get("/api/v1/slots")
        assert (answer.status_code, answer.json()["code"]) == (503, "feature.failed")
        for path in ("/primary", "/metrics", "/api/v1/members", "/api/v1/overview"):
            assert http.get(path).status_code == 200
        for path in ("/api/v1/switchovers", "/api/v1/reloads"):
            assert http.post(path, params={"dry_run": True}).status_code == 200
        assert "feature.failed" in {each["code"] for each in http.get("/api/v1/checks").json()["checks"]}
        assert http.get("/api/v1/cluster").json().keys() == fields
        assert "its routes (ModuleNotFoundError)" in problems(http)[0]
        assert run(["status", "--exit-code"]) == 10
    assert [http.get(path).status_code for path in ("/api/v1/slots", "/api/v1/unknown")] == [200, 404]


def test_a_panel_that_raises_is_a_problem_on_the_status_page(monkeypatch):
    monkeypatch.setattr("appliance.features.citus.page.citus_shown", fail)
    shown = overview(sharded(), TAKEN_S)
    assert (shown.citus, shown.verdict, shown.problems[-1].code) == (None, "degraded", "feature.failed")


def test_a_command_does_not_take_a_failed_view_for_an_empty_one(http, monkeypatch, capsys):
    monkeypatch.setattr("appliance.features.zones.lost.lost_views", fail)
    assert run(["lost"]) == 1
    assert "the feature zones fails" in capsys.readouterr().err


def test_commands_that_cannot_be_imported_leave_the_others(http, monkeypatch, capsys):
    for feature in FEATURES:
        monkeypatch.setitem(sys.modules, f"appliance.features.{feature.name}.commands", None)
    assert [run(words.split()) for words in ("--help", "status", "upgrade check --help")] == [0, 0, 0]
    assert run(["backup", "now", "--full"]) == 1
    assert "cannot load the feature backup" in capsys.readouterr().err
