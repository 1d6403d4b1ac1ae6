"""`/api/v1/slots`: who may drop a logical slot, and what reaches the Raft leader."""

import pytest

from appliance.cluster.api_tokens import digest, told
from appliance.cluster.records import ApiToken, Right
from appliance.features.slots.rules.admission import DropSlot
from tests.unit.api.building import published, state
from tests.unit.features.slots.building import copy, having, keeping

TOKENS = {right: ApiToken(right.value, right.value, digest("s"), right, "", "") for right in Right}


@pytest.fixture(autouse=True)
def _one_slot(node):
    present = keeping(base=state(api_tokens=tuple(TOKENS.values())))
    node.value = published(state=present, report=having("pg1", copy(read=True)))


def test_anybody_can_list_the_slots(http):
    (slot,) = http.get("/api/v1/slots").json()["slots"]

    assert (slot["name"], slot["read_on"], slot["members"][0]["state"]) == ("cdc", "pg1", "ready")
    assert http.get("/api/v1/cluster").json()["logical_slots"] == [slot]


@pytest.mark.parametrize("verb", ["drop", "reset"])
def test_dropping_and_resetting_need_the_scope_admin(http, node, verb):
    def post(right):
        headers = {"authorization": f"Bearer {told(TOKENS[right], 's')}"} if right else {}
        return http.post(f"/api/v1/slots/cdc/{verb}", headers=headers).status_code

    assert [post(right) for right in (None, Right.READ, Right.OPERATE, Right.ADMIN)] == [401, 403, 403, 200]
    assert [request.wish for request in node.requests] == [DropSlot("cdc", reset=verb == "reset")]


def test_force_reason_and_dry_run_reach_the_raft_leader(trusted, node):
    trusted.post("/api/v1/slots/cdc/drop?dry_run=true", json={"force": True, "reason": "unused"})
    assert [(r.wish, r.reason, r.dry_run) for r in node.requests] == [(DropSlot("cdc", force=True), "unused", True)]


@pytest.mark.parametrize("name", ["CDC", "a-b", "a%20b", "a'b", "cdc%00", "%C3%BC", "a" * 64])
def test_a_name_that_no_slot_can_have_is_refused(trusted, node, name):
    assert trusted.post(f"/api/v1/slots/{name}/drop").status_code == 422
    assert node.requests == []
