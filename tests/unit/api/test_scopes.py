"""The security page's tables say what the code does."""

import re
from pathlib import Path

import pytest

from appliance.cluster.api_tokens import digest, told
from appliance.cluster.records import ApiToken, Right
from appliance.frozen import replace
from appliance.ha.admission.config_scope import OPERATE_KEYS, OUTPUT_PLUGINS, TUNING_PARAMETERS
from appliance.ha.leader.operations import KINDS, spec_of

PAGE = (Path(__file__).parents[3] / "docs/reference/access.md").read_text()
KINDS_BY_COMMAND = {
    "bootstrap": "bootstrap", "switchover": "switchover", "failover": "failover", "restart": "restart",
    "reload": "reload", "reinit": "reinit", "operations cancel": "cancel", "pause": "pause", "resume": "resume",
    "maintenance": "maintenance", "members tag": "tag", "members remove": "remove", "config set": "config",
    "raft transfer-leader": "raft_transfer", "tokens create": "give_token", "tokens revoke": "revoke_token",
    "slots drop": "drop_slot", "backup now": "backup", "backup drill": "drill", "backup check": "backup_check",
    "backup verify": "backup_verify", "backup pin": "pin", "backup unpin": "unpin", "backup expire": "expire",
    "restore": "restore", "backup find": "find", "backup open": "open", "backup extract": "extract",
    "backup close": "backup_close", "adopt": "adopt", "upgrade postgres": "upgrade", "zones": "zone",
    "lost drop": "drop_lost", "promote-cluster": "force_promotion", "link invite": "link_invite",
    "link accept": "link_accept", "link remove": "link_remove", "site switchover": "site_switchover",
    "site promote": "site_force", "citus rebalance": "citus_rebalance", "citus remove": "citus_remove",
    "citus acknowledge-restore": "citus_acknowledge", "verify": "verify", "repair": "repair",
    "router invite": "router_invite", "router revoke": "router_revoke",
}  # fmt: skip
ROUTES = {
    "status": ("GET", "/api/v1/cluster"),
    "events": ("GET", "/api/v1/events"),
    "config get": ("GET", "/api/v1/config"),
    "logs": ("GET", "/api/v1/logs"),
    "logs --postgres": ("GET", "/api/v1/logs/postgres"),
    "activity --since": ("GET", "/api/v1/activity/queries"),
    "GET /api/v1/config/overrides": ("GET", "/api/v1/config/overrides"),
    "tokens list": ("GET", "/api/v1/tokens"),
    "activity": ("GET", "/api/v1/activity"),
    "activity cancel": ("POST", "/api/v1/activity/cancel"),
    "activity terminate": ("POST", "/api/v1/activity/terminate"),
    "audit": ("GET", "/api/v1/audit"),
    "members add": ("POST", "/api/v1/members"),
    "GET /api/v1/backups/results/{operation}": ("GET", "/api/v1/backups/results/{operation}"),
}


def table(heading):
    section = PAGE.partition(f"# {heading}\n")[2].partition("\n#")[0]
    rows = [line.strip("|").split("|") for line in section.splitlines() if line.startswith("|")][2:]
    return [[cell.strip() for cell in row] for row in rows]


def quoted(cell):
    return re.findall(r"`([^`]+)`", cell)


DOCUMENTED = {item: row[0].strip("`") for row in table("Who can do what") for item in quoted(row[2])}


def test_every_request_and_option_has_its_scope():
    assert sorted(KINDS_BY_COMMAND.values()) == sorted(KINDS)
    expected = {}
    for command, kind in KINDS_BY_COMMAND.items():
        expected[command] = "operate"
        for need in (need for need in spec_of(kind).needs if need.scope is Right.ADMIN):
            expected[command if need.option == "this request" else f"{command} {need.option}"] = "admin"
    assert {item: scope for item, scope in DOCUMENTED.items() if item not in ROUTES} == expected


@pytest.fixture
def least_scope(node, http):
    tokens = {scope: ApiToken(f"{n}" * 8, scope.value, digest("s"), scope, "", "") for n, scope in enumerate(Right)}
    node.value = replace(node.value, state=replace(node.value.state, api_tokens=tuple(tokens.values())))

    def find(method, path):
        for scope in ("None", "read", "operate"):
            headers = {"authorization": f"Bearer {told(tokens[Right(scope)], 's')}"} if scope != "None" else {}
            body = {"name": "pg4"} if method != "GET" else None
            with http.stream(method, re.sub(r"{\w+}", "pg1", path), headers=headers, json=body) as answer:
                if answer.status_code not in {401, 403}:
                    return scope
        return "admin"

    return find


def test_every_route_needs_what_the_page_says(least_scope, http):
    closed = {route: DOCUMENTED[item] for item, route in ROUTES.items()}
    for path, methods in http.get("/openapi.json").json()["paths"].items():
        for route in ((method.upper(), path) for method in methods):
            if route in closed or route[0] == "GET":
                assert least_scope(*route) == closed.get(route, "None"), route
            else:
                assert http.request(route[0], re.sub(r"{\w+}", "pg1", path), json={}).status_code == 401, route


def test_the_settings_of_operate_are_listed():
    listed = {row[0]: tuple(quoted(row[1])) for row in table("Settings for `operate`")}
    assert listed == {"Cluster settings": OPERATE_KEYS, "Plugins of slots": OUTPUT_PLUGINS, **TUNING_PARAMETERS}
