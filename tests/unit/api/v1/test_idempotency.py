"""An idempotency key on its way through the API, the Raft leader's checks, Raft's duplicate detection and the log."""

from dataclasses import replace
from datetime import UTC, datetime, timedelta
from uuid import uuid4

import pytest

from appliance.api.patroni import operations as patroni
from appliance.api.v1 import operations
from appliance.cluster.records import RestartWish
from appliance.ha.admission.idempotency import digest_of
from appliance.ha.leader.operator_request import OperatorRequest
from appliance.ha.model.requests import Pause, Restart, Tag
from appliance.node.leader.request_handler import RequestHandler
from appliance.node.runtime.rpc import decode, encode
from raft import Refused
from tests.unit.cluster.building import state
from tests.unit.node.building import done
from tests.unit.node.leader.test_request_handler import Deciding, everybody

LATER = "2099-01-01T00:00:00+00:00"
RESTARTS = Restart(RestartWish(("pg2",))), Restart(RestartWish(("pg3",)))
TAGS = Tag("pg2", {"nosync": True}), Tag("pg3", {"nosync": True})


class Leader(Deciding):
    def __init__(self):
        super().__init__(state())
        self.outcomes = {}
        self.change()

    def change(self):
        self.handler = RequestHandler(self, everybody)

    def propose(self, command, command_id, limit_s):
        if command_id not in self.outcomes:
            self.outcomes[command_id] = super().propose(command, command_id, limit_s)
        return self.outcomes[command_id]

    def ask(self, request):
        return self.handler.handle(OperatorRequest("k", "anna", request, digest=digest_of(request)))


@pytest.fixture
def leader():
    return Leader()


@pytest.fixture
def send(leader, node, trusted, monkeypatch):
    def submit(request, _limit_s):
        answer = leader.handler.handle(decode(encode(request)))
        raft = replace(node.value.raft, index=node.value.raft.index + 1)
        node.value = replace(node.value, state=leader.state, raft=raft)
        return done(answer)

    monkeypatch.setattr(node, "submit", submit)
    node.value, headers = replace(node.value, state=leader.state), {"idempotency-key": uuid4().hex, "if-match": "*"}
    return lambda route, body: trusted.request(*route.split(), json=body, headers=headers)


@pytest.mark.parametrize(
    ("route", "body", "change"),
    [
        ("POST /api/v1/restarts", {"members": ["pg2"]}, {"members": ["pg3"]}),
        ("POST /api/v1/restarts", {"members": ["pg2"]}, {"reason": "another"}),
        ("POST /api/v1/switchovers", {"to": "pg2"}, {"allow_slot_loss": True}),
        ("POST /api/v1/switchovers", {"to": "pg2"}, {"at": LATER}),
        ("PUT /api/v1/pause", {"for": "1h"}, {"for": "2h"}),
        ("PUT /api/v1/members/pg3/maintenance", {"for": "1h"}, {"for": ""}),
        ("PATCH /api/v1/config", {"ttl": "20s"}, {"ttl": "21s"}),
        ("POST /restart", {"schedule": LATER}, {"timeout": 5}),
        ("POST /switchover", {"leader": "pg1", "scheduled_at": LATER}, {"candidate": "pg3"}),
        ("PATCH /config", {"ttl": 20, "pause": True}, {"pause": False}),
    ],
)
def test_a_retry_changes_nothing_and_another_request_is_refused(send, leader, route, body, change):
    first, logged = send(route, body), len(leader.commands)
    assert (first.is_success, logged > 0) == (True, True), first.text
    assert send(route, body).status_code == first.status_code
    other = send(route, body | change)
    assert (other.status_code, "a different request" in other.text, len(leader.commands)) == (422, True, logged)


@pytest.mark.parametrize(
    ("route", "body"), [("POST /api/v1/restarts", {"at": LATER}), ("POST /restart", {"schedule": LATER})]
)
def test_a_retry_may_name_a_time_that_has_passed(send, monkeypatch, route, body):
    class Later(datetime):
        @classmethod
        def now(cls, _zone):
            return datetime.now(UTC) + timedelta(days=40000)

    assert send(route, body).status_code == 202
    for module in (operations, patroni):
        monkeypatch.setattr(module, "datetime", Later)
    assert send(route, body).status_code == 202


def test_a_retry_returns_no_unregistered_secret(send):
    assert send("POST /api/v1/tokens", {"name": "ci", "valid_for": "1h"}).status_code == 201
    assert send("POST /api/v1/tokens", {"name": "ci", "valid_for": "1h"}).json()["code"] == "token.told"


def test_the_operation_shows_its_request(send, leader):
    stored = send("POST /api/v1/switchovers", {"allow_slot_loss": True}).json()["request"]
    assert stored["allow_slot_loss"]


@pytest.mark.parametrize("pair", [RESTARTS, TAGS])
def test_the_next_raft_leader_never_accepts_another_request(leader, pair):
    assert leader.ask(pair[0]).outcome == "accepted"
    leader.change()
    assert leader.ask(pair[1]).code == "idempotency.mismatch"
    assert (leader.ask(pair[0]).outcome, len(leader.commands)) == ("accepted", 1)


@pytest.mark.parametrize("pair", [RESTARTS, TAGS])
@pytest.mark.parametrize("step", ["status", "propose"])
@pytest.mark.parametrize("same", [True, False])
def test_only_one_of_two_concurrent_requests_is_applied(leader, pair, step, same):
    answers, original = [], getattr(leader, step)

    def interleaved(*arguments):
        setattr(leader, step, original)
        answers.append(leader.ask(pair[not same]))
        return original(*arguments)

    setattr(leader, step, interleaved)
    answers.append(leader.ask(pair[0]))
    refusals = [each.code for each in answers if each.outcome != "accepted"]
    assert (refusals, len(answers), len(leader.commands)) == (["idempotency.mismatch"] * (not same), 2, 1)


def test_a_refusal_by_the_log_does_not_use_the_key_up(leader):
    leader.outcomes["op-k"] = done(Refused("epoch.moved: earlier", leader.index))
    assert (leader.ask(Pause()).outcome, leader.state.pause is not None) == ("accepted", True)


def test_an_operation_that_is_no_longer_listed_does_not_run_again():
    (leader := Leader()).ask(RESTARTS[0])
    leader.state, leader.outcomes = replace(leader.state, operations=()), {}
    assert (leader.ask(RESTARTS[0]).code, len(leader.commands)) == ("operation.ended", 1)


def test_the_key_of_an_operation_that_no_request_has_started_is_taken(leader):
    leader.ask(RESTARTS[0])
    leader.state = replace(leader.state, receipts=())
    leader.change()
    assert (leader.ask(RESTARTS[0]).code, len(leader.commands)) == ("idempotency.mismatch", 1)
