"""Commands, connection strings and custom parameters are hidden whole from readers without scope admin."""

import json
import zipfile

import httpx2
import pytest

from appliance.cli.main import run
from appliance.cluster.api_tokens import digest, told
from appliance.cluster.apply import apply
from appliance.cluster.commands import SetConfig
from appliance.cluster.records import ApiToken, Right
from appliance.cluster.redaction import HIDDEN, is_redacted
from appliance.ha.leader.operator_request import OperatorAnswer
from appliance.ha.model.checks import Check
from appliance.ha.model.observation import Drift, Pending
from appliance.status.snapshot import LogLine
from tests.unit.api.building import published, report, state

COMMAND = "AZURE_STORAGE_KEY=FAKE1 WALG_LIBSODIUM_KEY=FAKE2 sshpass -p FAKE3 push --password FAKE4 -u bob:FAKE5 %p"
POSTGRESQL = {
    "parameters": {"archive_command": COMMAND, "app.encryption_key": "FAKE6", "app.pin": 987654321, "work_mem": "8MB"},
    "parameters_standby": {"Archive_Cleanup_Command": "clean FAKE7"},
    "recovery_conf": {"restore_command": "fetch FAKE8 %f %p"},
    "pg_hba": ["host all all all ldap ldapurl=ldap://FAKE9/ ldapport=389", "host all all all scram-sha-256"],
}
TOKENS = {right.value: ApiToken(right.value, right.value, digest("s"), right, "", "") for right in Right}
READS = (
    "/", "/patroni", "/cluster", "/config", "/history", "/metrics",
    *(f"/api/v1/{name}" for name in (
        "cluster", "members", "members/pg1", "config", "config/history", "events", "explain", "overview", "operations",
        "history", "checks", "logs", "slots",
    )),
)  # fmt: skip


def leaks(text):
    return "FAKE" in text or "987654321" in text


@pytest.fixture(autouse=True)
def _secrets_everywhere(node):
    present = state(api_tokens=tuple(TOKENS.values()))
    for ttl in ("6s", "7s"):
        present = apply(present, SetConfig(present.config.version, {"ttl": ttl, "postgresql": POSTGRESQL})).state
    own = report(
        "pg1",
        primary=True,
        pending={"app.key": Pending("FAKE10", "FAKE11"), "max_connections": Pending("100", "200")},
        drift=(Drift("postgresql.auto.conf", "primary_conninfo", "user=FAKE12", effective=True),),
        trouble='invalid value for parameter "app.key": "FAKE13"',
    )
    node.value = published(state=present, report=own)
    node.lines = (LogLine("pg1", "2999-01-01T00:00:00Z", "error", "webhook.failed", {"url": "https://h/FAKE14"}),)


@pytest.fixture
def as_scope(url):
    with httpx2.Client(base_url=url, timeout=30, headers={"if-match": "*"}) as client:

        def authorized(scope):
            client.headers["authorization"] = f"Bearer {told(TOKENS[scope], 's')}" if scope in TOKENS else "none"
            return client

        yield authorized


@pytest.mark.parametrize("scope", ["none", "read", "operate"])
def test_no_route_shows_a_secret_without_scope_admin(as_scope, scope):
    http = as_scope(scope)
    answers = {path: http.get(path) for path in READS}
    assert {path for path, answer in answers.items() if answer.is_error} == (
        {"/api/v1/logs"} if scope == "none" else set()
    )
    assert [path for path, answer in answers.items() if leaks(answer.text)] == []
    for path in ("/api/v1/events/stream", "/api/v1/overview/stream"):
        with http.stream("GET", path) as stream:
            data = next(line for line in stream.iter_lines() if line.startswith("data:"))
        assert (HIDDEN in data, leaks(data)) == (True, False)
    shown = answers["/config"].json()["postgresql"]
    assert (shown["parameters"]["work_mem"], shown["pg_hba"][1]) == ("8MB", POSTGRESQL["pg_hba"][1])
    assert answers["/patroni"].json()["pending_restart_reason"]["max_connections"]["new_value"] == "200"


def test_scope_admin_reads_the_real_values(as_scope):
    http = as_scope("admin")
    assert http.get("/config").json()["postgresql"] == POSTGRESQL
    assert http.get("/api/v1/config").json()["document"]["postgresql"] == POSTGRESQL
    assert http.get("/api/v1/members/pg1").json()["pending_restart"]["app.key"]["new_value"] == "FAKE11"


@pytest.mark.parametrize("path", ["/config", "/api/v1/config"])
@pytest.mark.parametrize("method", ["PUT", "PATCH"])
def test_writing_back_what_was_read_keeps_the_real_values(node, as_scope, path, method):
    http, version = as_scope("operate"), node.value.state.config.version
    answer = http.request(method, path, json=http.get("/config").json() | {"ttl": "9s"})
    assert (answer.status_code, leaks(answer.text)) == (200, False)
    assert node.value.state.config.document == {"ttl": "9s", "postgresql": POSTGRESQL}
    assert node.requests[0].wish.version == version, "the Raft leader refuses it if this node's copy was outdated"


@pytest.mark.parametrize(
    "change", [{"parameters": {"app.other": HIDDEN}}, {"parameters": {"archive_command": f"nice {HIDDEN}"}}]
)
def test_a_placeholder_that_stands_for_nothing_is_left_for_the_raft_leader_to_refuse(node, as_scope, change):
    as_scope("admin").patch("/api/v1/config?dry_run=true", json={"postgresql": change})
    assert is_redacted(node.requests[0].wish.patch)


def test_a_refusal_quotes_no_secret(node, as_scope):
    detail = f"postgresql.pg_hba: {POSTGRESQL['pg_hba'][0]!r}: not supported; archive_command is {COMMAND!r}"
    node.answer = OperatorAnswer(
        "refused", "", "config.invalid", detail, checks=(Check("config.invalid", "", False, detail),)
    )
    answer = as_scope("operate").patch("/api/v1/config", json={"ttl": "9s"})
    assert (answer.status_code, "not supported" in answer.text, leaks(answer.text)) == (409, True, False)


def test_the_support_bundle_of_an_administrator_has_no_secret(node, socket_path, tmp_path, monkeypatch):
    node.lines += (
        LogLine("pg1", "2026", "error", "action.failed", {"error": "/bin/fence: exit code 1: + login\nFAKE23"}),
        LogLine("pg1", "2026", "warning", "metrics.failed", {"problem": 'syntax error at or near "FAKE24"'}),
    )
    monkeypatch.setenv("APPLIANCE_API", "")
    monkeypatch.setenv("APPLIANCE_CONFIG", str(tmp_path / "node.yml"))
    settings = {
        "name": "pg1",
        "cluster": "shop",
        "members": {"pg1": "10.0.0.1:7400"},
        "state_dir": str(tmp_path),
        "http": {"socket": str(socket_path)},
        "webhooks": {"urls": ["https://hooks.example.com/FAKE15"]},
        "postgresql": {
            "data_dir": str(tmp_path / "data"),
            "parameters": {"app.key": "FAKE16"},
            "pre_promote": "/bin/fence FAKE17",
            "callbacks": {"on_start": "/bin/tell FAKE18"},
        },
        "bootstrap": {
            "config": {"postgresql": POSTGRESQL},
            "restore": "/bin/restore FAKE21",
            "post_bootstrap": "/bin/x FAKE22",
        },
    }
    (tmp_path / "node.yml").write_text(f"# FAKE19\n{json.dumps(settings)}")
    (tmp_path / "data").mkdir()
    (tmp_path / "data" / "appliance.conf").write_text(
        f"archive_command = '{COMMAND}'\napp.key = 'FAKE20'\njit = 'off'\n"
    )
    (tmp_path / "postgres.log").write_text(
        f"[0] STATEMENT:  SELECT '{'LOG:  FAKE25 ' * 200_000}'\n"
        "[0] STATEMENT:  ALTER ROLE a PASSWORD $$FAKE26$$\n"
        f'[1] LOG:  parameter "archive_command" changed to "{COMMAND}"\n'
        f"[2] DETAIL:  The failed archive command was: {COMMAND}\n"
        '[3] WARNING:  archive_cleanup_command "clean FAKE7": child process exited with exit code 1\n'
    )
    assert run(["report", "--file", str(tmp_path / "r.zip")]) == 0
    with zipfile.ZipFile(tmp_path / "r.zip") as bundle:
        parts = {name: bundle.read(name).decode() for name in bundle.namelist()}
    assert {name: text for name, text in parts.items() if leaks(text)} == {}
    assert "jit = 'off'" in parts["pg1/appliance.conf"]
    assert "exited with exit code 1" in parts["pg1/postgres.log"]
    assert "10.0.0.1:7400" in parts["pg1/node.yml"]
    assert json.loads(parts["cluster/config.json"])["document"]["postgresql"]["parameters"]["work_mem"] == "8MB"
