"""Patroni's changing routes over real HTTP: its codes and texts."""

import base64
from contextlib import nullcontext
from dataclasses import replace

import pytest

from appliance.api.patroni import operations
from appliance.cluster.records import Phase, RestartWish
from appliance.cluster.state import FORMAT
from appliance.cluster.values import Rest
from appliance.features.reload.rules import ReloadRequest
from appliance.ha.leader.operator_request import OperatorAnswer
from appliance.ha.model.requests import Cancel, Configure, Failover, Reinit, Restart, Switchover
from tests.unit.api.building import ending

LATER = "2099-12-01T02:00:00+01:00"


def post(client, path, body, node=None, *, phase=None, primary=None, message=""):
    """Post, and let the operation end that way meanwhile."""
    with nullcontext() if phase is None else ending(node, phase, primary=primary, message=message):
        answer = client.post(path, json=body)
    assert answer.headers["content-type"].startswith("text/html")
    return answer.status_code, answer.text


def test_a_switchover(trusted, node):
    body = {"leader": "pg1", "candidate": "pg2"}
    answer = post(trusted, "/switchover", body, node, phase=Phase.DONE, primary="pg2")
    assert answer == (200, 'Successfully switched over to "pg2"')
    assert node.requests[0].wish == Switchover("pg2", "pg1")


def test_a_switchover_to_anybody(trusted, node):
    answer = post(trusted, "/switchover/", {"leader": "pg1"}, node, phase=Phase.DONE, primary="pg3")
    assert answer == (200, 'Successfully switched over to "pg3"')


@pytest.mark.parametrize(("candidate", "zone"), [("", "west"), ("pg3", "")])
def test_a_switchover_to_a_site_chooses_in_that_zone_unless_it_has_a_candidate(trusted, node, candidate, zone):
    node.value = replace(node.value, state=replace(node.value.state, format=FORMAT))
    node.answer = OperatorAnswer("refused", message="no member fits")
    assert post(trusted, "/switchover", {"leader": "pg1", "site": "west", "candidate": candidate})[0] == 412
    assert node.requests[0].wish == Switchover(candidate, "pg1", zone=zone)


def test_a_switchover_that_ends_elsewhere(trusted, node):
    body = {"leader": "pg1", "member": "pg2"}
    answer = post(trusted, "/switchover", body, node, phase=Phase.DONE, primary="pg3")
    assert answer == (200, 'Switched over to "pg3" instead of "pg2"')


def test_a_failover(trusted, node):
    answer = post(trusted, "/failover", {"candidate": "pg2"}, node, phase=Phase.DONE, primary="pg2")
    assert answer == (200, 'Successfully failed over to "pg2"')
    assert node.requests[0].wish == Failover("pg2")


def test_a_failover_from_a_leader_is_a_switchover(trusted, node):
    body = {"leader": "pg1", "candidate": "pg2"}
    assert post(trusted, "/failover", body, node, phase=Phase.DONE, primary="pg2")[0] == 200
    assert node.requests[0].wish == Switchover("pg2", "pg1")


def test_one_that_fails_and_one_that_does_not_end(trusted, node, monkeypatch):
    monkeypatch.setattr(operations, "RESULT_LIMIT_S", 0.3)
    body = {"leader": "pg1"}
    answer = post(trusted, "/switchover", body, node, phase=Phase.FAILED, message="pg2 <b> went away")
    assert answer == (503, "Switchover failed: pg2 &lt;b> went away")
    assert post(trusted, "/switchover", body) == (503, "Switchover status unknown")


@pytest.mark.parametrize(
    ("code", "said"),
    [
        ("cluster.primary_name", "leader name does not match"),
        ("member.unknown", "candidate does not exists"),
        ("candidate.lagging", "switchover is not possible"),
    ],
)
def test_a_refusal_is_412_and_says_why(trusted, node, code, said):
    node.answer = OperatorAnswer("refused", "", code, "because", "do this")
    assert post(trusted, "/switchover", {"leader": "pg1"}) == (412, f"{said}: because: do this")


def test_no_quorum_and_unknown_are_503(trusted, node):
    node.answer = OperatorAnswer("no_quorum")
    assert post(trusted, "/switchover", {"leader": "pg1"}) == (503, "switchover is not possible: no quorum")
    node.answer = OperatorAnswer("unknown", "", "", "no answer")
    status, text = post(trusted, "/failover", {"candidate": "pg2"})
    assert status == 503
    assert text.startswith("Failover status unknown: no answer; operation ")


@pytest.mark.parametrize(
    ("path", "body", "status"),
    [
        ("/switchover", {}, 400),
        ("/switchover", {"candidate": "pg2"}, 400),
        ("/switchover", {"leader": "pg1", "candidate": "pg1"}, 400),
        ("/switchover", {"leader": ["pg1"]}, 400),
        ("/failover", {"candidate": "x" * 201}, 400),
        ("/switchover", [], 400),
        ("/failover", {}, 400),
        ("/failover", {"leader": "pg1"}, 400),
        ("/switchover", {"leader": "pg1", "scheduled_at": "soon"}, 422),
        ("/switchover", {"leader": "pg1", "scheduled_at": "2001-12-01T02:00+01:00"}, 422),
    ],
)
def test_bodies_that_do_not_do(trusted, node, path, body, status):
    assert post(trusted, path, body)[0] == status
    assert node.requests == []


def test_a_switchover_with_a_time_can_be_taken_back(trusted, node):
    assert trusted.delete("/switchover").status_code == 404
    assert post(trusted, "/switchover", {"leader": "pg1", "scheduled_at": LATER}) == (202, "Switchover scheduled")
    assert trusted.delete("/switchover").text == "scheduled switchover deleted"
    assert node.requests[-1].wish == Cancel(node.requests[0].id)


def test_a_restart_is_of_the_node_that_is_asked(trusted, node):
    assert post(trusted, "/restart", {}, node, phase=Phase.DONE) == (200, "restarted successfully")
    assert node.requests[-1].wish == Restart(RestartWish(("pg1",)))
    only = {"role": "master", "postgres_version": "15.9", "timeout": 30, "restart_pending": True}
    assert post(trusted, "/restart", only, node, phase=Phase.FAILED, message="gone")[0] == 503
    assert node.requests[-1].wish == Restart(RestartWish(("pg1",), "primary", True, 150009, timeout_s=30.0))


def test_a_restart_needs_no_body(trusted, node):
    node.answer = OperatorAnswer("refused", message="nobody fits")
    answer = trusted.post("/restart")
    assert (answer.status_code, answer.text) == (503, "restart is not possible: nobody fits")


def test_one_restart_can_be_scheduled_and_taken_back(trusted, node):
    body = {"schedule": LATER}
    assert trusted.delete("/restart").status_code == 404
    assert post(trusted, "/restart", body) == (202, "Restart scheduled")
    assert post(trusted, "/restart", body) == (409, "Another restart is already scheduled")
    assert trusted.delete("/restart").text == "scheduled restart deleted"
    node.value = replace(node.value, state=replace(node.value.state, pause=Rest("dba", "", "now")))
    assert post(trusted, "/restart", body) == (500, "Can't schedule restart in the paused state")


@pytest.mark.parametrize(
    "body", [{"role": "boss"}, {"postgres_version": "new"}, {"timeout": "soon"}, {"colour": "red"}, {"timeout": -1}]
)
def test_restarts_of_nobody_known(trusted, node, body):
    assert post(trusted, "/restart", body)[0] == 400
    assert node.requests == []


def test_reload_and_reinitialize(trusted, node):
    assert post(trusted, "/reload", {}, node, phase=Phase.DONE) == (202, "reload scheduled")
    assert post(trusted, "/reinitialize", {"force": True}) == (200, "reinitialize started")
    assert [r.wish for r in node.requests] == [ReloadRequest(RestartWish(("pg1",))), Reinit("pg1")]
    node.answer = OperatorAnswer("refused", message="pg1 is the primary")
    assert post(trusted, "/reinitialize", {}) == (503, "pg1 is the primary")


def test_a_reload_that_fails_or_does_not_end_is_no_success(trusted, node, monkeypatch):
    monkeypatch.setattr(operations, "RESULT_LIMIT_S", 0.3)
    assert post(trusted, "/reload", {}, node, phase=Phase.FAILED, message="typo") == (503, "reload failed: typo")
    assert post(trusted, "/reload", {})[0] == 503


def test_an_empty_value_is_not_read_as_an_absent_one(trusted, node):
    bodies = ({"schedule": ""}, {"role": ""}, {"postgres_version": ""})
    assert [post(trusted, "/restart", body)[0] for body in bodies] == [422, 400, 400]
    assert trusted.put("/config", json={}).status_code == 400
    assert node.requests == []


@pytest.mark.parametrize("name", ["schedule", "role", "postgres_version"])
def test_a_null_in_a_restart_is_an_absent_value(trusted, node, name):
    assert post(trusted, "/restart", {name: None}, node, phase=Phase.DONE) == (200, "restarted successfully")
    assert [request.wish for request in node.requests] == [Restart(RestartWish(("pg1",)))]


def test_a_boolean_can_be_text(trusted, node):
    for text in ("false", "on"):
        post(trusted, "/reinitialize", {"from_leader": text})
    assert [request.wish for request in node.requests] == [Reinit("pg1"), Reinit("pg1", "pg1")]


def test_the_configuration_is_merged_or_replaced(trusted, node):
    answer = trusted.patch("/config", json={"ttl": 20})
    assert (answer.status_code, answer.json()["ttl"]) == (200, 20)
    trusted.put("/config", json={"ttl": 20})
    assert [r.wish for r in node.requests] == [Configure({"ttl": 20}), Configure({"ttl": 20}, whole=True)]
    for code, status in (("config.version", 409), ("config.invalid", 400)):
        node.answer = OperatorAnswer("refused", code=code, message="ttl: no")
        assert trusted.patch("/config", json={"ttl": 0}).status_code == status
    assert trusted.patch("/config", content=b"").status_code == 400


def test_bodies_that_are_none(trusted):
    assert trusted.post("/switchover", content=b"").status_code == 400
    assert trusted.post("/switchover", content=b"{").status_code == 400
    assert trusted.post("/switchover", content=(part for part in [b"{}"])).status_code == 411
    assert trusted.post("/switchover", content=b" " * 70000).status_code == 413


def test_a_name_that_no_answer_could_repeat_is_refused(trusted, node):
    """JSON may hold halves of characters."""
    for path, body in (("/failover", b'{"candidate": "\\udfff"}'), ("/switchover", b'{"leader": "\\ud800"}')):
        answer = trusted.post(path, content=body)
        assert (answer.status_code, answer.text) == (
            400,
            "the request body is not valid JSON: a value is not valid Unicode; write it in UTF-8",
        )
    assert node.requests == []


def test_it_needs_a_token_and_takes_it_as_a_password_too(http, node):
    denied = http.post("/switchover", json={"leader": "pg1"})
    assert denied.status_code == 401
    assert "Basic" in denied.headers["www-authenticate"]
    assert node.requests == []
    basic = base64.b64encode(b"anybody:s3cret-token").decode()
    allowed = http.post("/switchover", json={}, headers={"authorization": f"Basic {basic}"})
    assert allowed.status_code == 400
