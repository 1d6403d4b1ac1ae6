"""`appliance tokens`: told once, kept as a digest, taken back by name or id."""

import json
import time
from dataclasses import replace

from appliance.cluster.api_tokens import owner
from appliance.cluster.records import Right
from appliance.ha.leader.operator_request import OperatorAnswer
from appliance.ha.model.requests import GiveToken, RevokeToken


def given(node):
    """The last token that was asked for, as if it were in the state."""
    token = node.requests[-1].wish.token
    node.value = replace(node.value, state=replace(node.value.state, api_tokens=(token,)))
    return token


def test_only_the_new_token_is_on_stdout(appliance, node, config):
    made = appliance("tokens", "create", "grafana", "--valid-for", "90d", "--config", config)
    token = given(node)
    assert (made.code, made.err) == (0, "")
    assert owner(node.value.state, made.out.removesuffix("\n"), time.time()) == token
    assert isinstance(node.requests[0].wish, GiveToken)
    assert (token.name, token.right) == ("grafana", Right.READ)


def test_the_list_holds_no_secret(appliance, node, config):
    secret = appliance("tokens", "create", "ci", "--scope", "operate", "--config", config).out.strip()
    token = given(node)
    listed = appliance("tokens", "list", "-o", "json", "--config", config)
    assert [(t["name"], t["id"], t["token"]) for t in json.loads(listed.out)] == [("ci", token.id, None)]
    assert secret not in listed.out
    assert token.digest not in listed.out


def test_it_is_revoked_by_its_name(appliance, node, config):
    appliance("tokens", "create", "ci", "--config", config)
    token = given(node)
    assert appliance("tokens", "revoke", "ci", "--yes", "--config", config).code == 0
    assert node.requests[-1].wish == RevokeToken(token.id)


def test_refusals(appliance, node, config):
    assert appliance("tokens", "create", "ci", "--scope", "all", "--config", config).code in {2, 4}
    assert appliance("tokens", "create", "ci", "--valid-for", "soon", "--config", config).code in {2, 4}
    assert appliance("tokens", "revoke", "a/b", "--yes", "--config", config).code == 2
    assert node.requests == []
    node.answer = OperatorAnswer("refused", code="token.unknown", message="no token x")
    assert appliance("tokens", "revoke", "x", "--yes", "--config", config).code == 4
