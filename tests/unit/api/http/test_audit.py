"""What the API records, and what a revocation does to an open response."""

import json

import httpx2
import pytest

from appliance.api.http.audit import AuditedRequest
from appliance.api.server import ApiServer
from appliance.cluster.api_tokens import digest, told
from appliance.cluster.commands import AddApiToken, DropApiToken
from appliance.cluster.records import ApiToken, Right
from appliance.frozen import replace
from appliance.ha.leader.operator_request import OperatorAnswer
from tests.unit.api.building import Node
from tests.unit.cluster.backups import after

SECRET = "Zm9vYmFyLWZvb2Jhci1mb29iYXItZm9vYmFy0123456"
TOKENS = {scope: ApiToken(f"{n}" * 8, scope.value, digest(SECRET), scope, "", "") for n, scope in enumerate(Right)}


@pytest.fixture(scope="module")
def served(tmp_path_factory):
    node, records, path = Node(), [], tmp_path_factory.mktemp("audit") / "api.sock"
    server = ApiServer(node, "127.0.0.1:0", path, "", record=records.append)
    server.start()
    with httpx2.Client(base_url="http://{}:{}".format(*server.addresses[0]), timeout=30) as client:
        yield node, records, client, path
    server.stop(5.0)


@pytest.fixture
def api(served):
    node, records, client, _ = served
    node.reset()
    records.clear()
    change(node, *(AddApiToken(token, 0.0) for token in TOKENS.values()))
    return node, records, client


def change(node, *commands):
    node.value = replace(node.value, state=after(node.value.state, *commands))


def bearer(scope):
    return {"authorization": f"Bearer {told(TOKENS[scope], SECRET)}", "if-match": "*"}


def summary(records):
    return [(each.requester.removesuffix(" from 127.0.0.1"), each.action, each.outcome) for each in records]


def test_changes_are_recorded_before_and_after_and_reads_are_not(api):
    _, records, client = api
    client.get("/api/v1/cluster", headers=bearer(Right.READ))
    client.post("/api/v1/switchovers?dry_run=true", headers=bearer(Right.OPERATE))
    answer = client.post("/api/v1/switchovers", json={"to": "pg2", "reason": "kernel"}, headers=bearer(Right.OPERATE))
    assert summary(records) == [("operate", "POST /api/v1/switchovers", each) for each in ("started", "accepted")]
    assert (records[1].details, records[1].operation) == ({"to": "pg2", "reason": "kernel"}, answer.json()["id"])


def test_patronis_routes_have_no_dry_run(api):
    _, records, client = api
    client.patch("/config?dry_run=true", json={"ttl": 30}, headers=bearer(Right.OPERATE))
    assert (records[0].action, records[0].details) == ("PATCH /config", {"settings": "ttl"})


def test_each_kind_of_denial_is_recorded(api):
    node, records, client = api
    client.post("/api/v1/switchovers")
    client.post("/restart", json={}, headers={"authorization": "Bearer guess"})
    client.post("/api/v1/switchovers", headers=bearer(Right.READ))
    client.post("/api/v1/members?dry_run=true", json={"name": "pg4"}, headers=bearer(Right.OPERATE))
    client.get("/api/v1/audit", headers=bearer(Right.OPERATE))
    change(node, DropApiToken(TOKENS[Right.ADMIN].id))
    assert client.get("/api/v1/cluster", headers=bearer(Right.ADMIN)).status_code == 200
    assert summary(records) == [
        ("no credential", "POST /api/v1/switchovers", "denied"),
        ("invalid token", "POST /restart", "denied"),
        ("read", "POST /api/v1/switchovers", "denied"),
        ("operate", "POST /api/v1/members", "denied"),
        ("operate", "GET /api/v1/audit", "denied"),
        ("revoked token admin", "GET /api/v1/cluster", "denied"),
    ]
    assert node.requests == []


def test_a_denial_by_the_raft_leader_is_one_too(api):
    node, records, client = api
    node.answer = OperatorAnswer("refused", "", "access.right", "needs the scope admin")
    client.patch("/api/v1/config", json={"postgresql": {"pg_hba": []}}, headers=bearer(Right.OPERATE))
    assert (records[1].outcome, records[1].code, records[1].id) == ("denied", "access.right", records[0].id)


def test_no_secret_is_recorded(api):
    _, records, client = api
    headers = bearer(Right.ADMIN)
    client.patch("/api/v1/config", json={"postgresql": {"parameters": {"app.key": "hunter2"}}}, headers=headers)
    client.post("/api/v1/links", json={"token": "hunter2", "reason": "password=hunter2"}, headers=headers)
    client.delete(f"/api/v1/tokens/{told(TOKENS[Right.READ], SECRET)}", headers=headers)
    client.post(f"/api/v1/{SECRET}", headers={"authorization": "Bearer hunter2"})
    written = json.dumps([(each.requester, each.action, each.details) for each in records])
    assert (len(records), "hunter2" in written, SECRET[:12] in written) == (7, False, False)
    assert "postgresql.parameters.app.key" in written


def test_the_user_behind_sudo_counts_only_on_the_socket(api, served):
    node, _, client = api
    client.post("/api/v1/switchovers", headers={**bearer(Right.OPERATE), "appliance-user": "ada"})
    with httpx2.Client(transport=httpx2.HTTPTransport(uds=str(served[3])), base_url="http://node") as local:
        local.put("/api/v1/pause", json={}, headers={"appliance-user": "ada"})
    assert ["ada" in request.requester for request in node.requests] == [False, True]


@pytest.mark.parametrize("path", ["/api/v1/events/stream", "/api/v1/overview/stream"])
def test_a_stream_ends_with_its_token(api, path):
    node, _, client = api
    with client.stream("GET", path, headers=bearer(Right.ADMIN)) as stream:
        change(node, DropApiToken(TOKENS[Right.ADMIN].id))
        assert b"was revoked" not in stream.read()


def test_a_replaced_configuration_records_only_what_differs(api):
    node, records, client = api
    document = {**node.value.state.config.document, "loop_wait": "2s"}
    client.put("/api/v1/config", json=document, headers={**bearer(Right.ADMIN), "if-match": "*"})
    assert records[-1].details == {"settings": "loop_wait", "changes": "loop_wait: (default) -> 2s"}


def test_the_values_of_a_refused_configuration_are_not_recorded(api):
    _, records, client = api
    client.patch("/api/v1/config", json={"pasword": "hunter2"}, headers={**bearer(Right.ADMIN), "if-match": "*"})
    assert (records[-1].outcome, records[-1].details) == ("refused", {"settings": "pasword"})


@pytest.mark.parametrize(
    ("body", "shown"),
    [
        ({"from": "pg1"}, "pg1"),
        ({"for": "10min"}, "10min"),
        ({"since": "2027-01-05T07:00:00Z"}, "2027-01-05T07:00:00Z"),
        ({"target": {"lsn": "0/F04B1B0", "timeline": 2}}, "0/F04B1B0"),
        ({"target": {"backup": "20270105-070000F_20270105-080000I"}}, "20270105-070000F_20270105-080000I"),
        ({"label": "20270105-070000F_20270105-080000D"}, "20270105-070000F_20270105-080000D"),
    ],
)
def test_a_record_shows_from_where_for_how_long_and_back_to_which_point(body, shown):
    records = []
    scope = {"method": "POST", "path": "/api/v1/restores", "query_string": b""}
    request = AuditedRequest(records.append, scope, "dba", identified=True, ignored_token=False)
    request.begin_change(json.dumps(body).encode(), {})
    (value,) = records[0].details.values()
    assert shown in value


@pytest.mark.parametrize("field", ["for", "from", "since", "target"])
@pytest.mark.parametrize(
    "value", ["postgresql://dba:hunter2@pg1/shop", "host=pg1 password=hunter2", {"password": "hunter2"}, SECRET]
)
def test_a_secret_in_a_public_field_stays_hidden(field, value):
    records = []
    scope = {"method": "POST", "path": "/api/v1/restores", "query_string": b""}
    request = AuditedRequest(records.append, scope, "dba", identified=True, ignored_token=False)
    request.begin_change(json.dumps({field: value}).encode(), {})
    assert "hunter2" not in records[0].details[field]
    assert SECRET not in records[0].details[field]
