"""Logs, psql, checks for monitoring, a report without secrets, contexts, completion, and patronictl's names."""

import json
import os
import re
import subprocess
import sys
import zipfile

import pytest
import yaml

from appliance.cli.client import api
from appliance.cli.client.http import Answer
from appliance.cluster.records import OperationKind, Phase
from appliance.cluster.redaction import HIDDEN, redacted
from appliance.ha.model.requests import Cancel, Configure
from appliance.postgres.config.include import REPLICATION_FILE
from appliance.status.snapshot import LogLine
from tests.unit.cli.conftest import TOKEN

LINES = (
    LogLine("pg1", "2099-11-23T06:00:00.100Z", "info", "lease.gained", {"epoch": "4"}),
    LogLine("pg2", "2099-11-23T06:00:00.200Z", "error", "loop.failed", {"error": "no"}),
)


def test_logs_of_all_members_in_one_stream(appliance, node, config):
    node.lines = LINES
    found = appliance("logs", "--config", config)
    assert found.out.splitlines() == [
        "2099-11-23T06:00:00.100Z  pg1  info  lease.gained  epoch=4",
        "2099-11-23T06:00:00.200Z  pg2  error  loop.failed  error=no",
    ]
    assert "pg3 is unreachable" in found.err
    assert "pg1" not in appliance("logs", "--level", "warning", "--config", config).out
    assert json.loads(appliance("logs", "--member", "pg1", "-o", "json", "--config", config).out)[0]["node"] == "pg1"
    assert appliance("logs", "pg2", "--config", config).out.splitlines() == found.out.splitlines()[1:]
    assert appliance("logs", "--level", "loud", "--config", config).code == 2


def test_logs_are_not_for_everybody(appliance, url, monkeypatch):
    assert appliance("logs", "--api", url).code == 6
    assert appliance("logs", "--api", url, "--token", TOKEN).code == 0


def test_psql_takes_over_with_a_password_that_does_not_show(appliance, config, tmp_path, monkeypatch):
    (tmp_path / "application.password").write_text("hush\n")
    ran = []
    monkeypatch.setattr(os, "execve", lambda program, words, environment: ran.append((words, environment)))
    appliance("psql", "--config", config, "--", "-c", "SELECT 1")
    ((program, place, *rest), environment) = ran[0]
    assert (program, rest, environment["PGPASSWORD"]) == ("psql", ["-c", "SELECT 1"], "hush")
    assert "target_session_attrs=read-write" in place
    assert "hush" not in place


@pytest.mark.parametrize(
    ("arguments", "code", "begins"),
    [
        ((), 0, "APPLIANCE OK - shop: primary pg1, 3 members | lag=0B;;;0 members=3"),
        (("pg2", "--warning-lag", "1GB"), 0, "APPLIANCE OK - shop: primary pg1, 1 member | lag=0B;1073741824;;0"),
        (("pg9",), 3, "APPLIANCE UNKNOWN - pg9 is not a member of the cluster"),
    ],
)
def test_one_line_for_monitoring(appliance, config, arguments, code, begins):
    found = appliance("check", *arguments, "--config", config)
    assert (found.code, found.out.startswith(begins), found.out.count("\n")) == (code, True, 1)


def test_monitoring_hears_that_nobody_answers(appliance):
    found = appliance("check", "--api", "http://127.0.0.1:9")
    assert (found.code, "UNKNOWN" in found.out) == (3, True)


def test_a_report_holds_no_secret(appliance, node, config, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "application.password").write_text("k33p-m3\n")
    (tmp_path / "api.token").write_text(TOKEN)
    (tmp_path / "pgpass").write_text("*:*:*:appliance_replication:r3pl1cate\n")
    said = "r3pl1cate k33p-m3 postgres://app:0ther@db/x CREATE ROLE a PASSWORD 'th1rd'"
    (tmp_path / "postgres.log").write_text(f"{said}\n")
    (tmp_path / "data").mkdir(exist_ok=True)
    upstream = "primary_conninfo = 'host=pg2 password=f0urth'\nrecovery_min_apply_delay = '1h'\n"
    (tmp_path / "data" / REPLICATION_FILE).write_text(upstream)
    node.lines = (LogLine("pg1", LINES[0].at, "info", "job.ended", {"output": f"token={TOKEN}"}),)

    made = appliance("report", "--file", "r.zip", "--config", config)
    assert (made.code, made.out) == (0, "r.zip\n")
    assert (tmp_path / "r.zip").stat().st_mode & 0o777 == 0o600
    with zipfile.ZipFile(tmp_path / "r.zip") as bundle:
        parts = {name: bundle.read(name).decode() for name in bundle.namelist()}
    assert {"cluster/cluster.json", "cluster/logs.json", "pg1/node.yml", "pg1/postgres.log"} <= parts.keys()
    text = "\n".join(parts.values())
    assert not [secret for secret in ("r3pl1cate", "k33p-m3", "0ther", "th1rd", "f0urth", TOKEN) if secret in text]
    assert "recovery_min_apply_delay = '1h'" in parts["pg1/replication.conf"]
    assert HIDDEN in parts["pg1/postgres.log"]
    assert appliance("report", "--file", "r.zip", "--config", config).code == 4


def test_what_is_no_secret_stays():
    for text in ("password_encryption = scram-sha-256", '"tokens": []', "the token for changes"):
        assert redacted(text, ()) == text


def test_contexts_name_clusters(appliance, url, tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    secret = tmp_path / "token"
    secret.write_text(f"{TOKEN}\n")
    first = appliance("contexts", "add", "shop", url, "--token-file", secret)
    assert (first.code, "now use the context 'shop'" in first.err) == (0, True)
    second = appliance("contexts", "add", "other", "http://127.0.0.1:9")
    assert (second.code, second.err) == (0, "")
    assert appliance("status").code == 0
    assert appliance("tokens", "list").code == 0, "with the token of its file"
    monkeypatch.setenv("APPLIANCE_CONTEXT", "other")
    assert appliance("status").code == 3
    monkeypatch.delenv("APPLIANCE_CONTEXT")
    assert [line.split()[:2] for line in appliance("contexts", "list").out.splitlines()[1:]] == [
        ["other", "-"],
        ["shop", "in"],
    ]
    assert appliance("contexts", "use", "nobody").code == 2
    assert appliance("contexts", "remove", "shop").code == 0
    (tmp_path / "appliance" / "contexts.toml").write_text("current = ")
    assert appliance("status").code == 2


def test_a_shell_completes_commands_and_members(url):
    script = subprocess.run(
        [sys.executable, "-m", "appliance.cli.main", "completion", "bash"], capture_output=True, text=True, check=True
    )
    assert "_APPLIANCE_COMPLETE=complete_bash" in script.stdout
    words = {"COMP_WORDS": "appliance check pg", "COMP_CWORD": "2", "APPLIANCE_API": url}
    asked = os.environ | words | {"_APPLIANCE_COMPLETE": "complete_bash"}
    found = subprocess.run(
        [sys.executable, "-m", "appliance.cli.main"], capture_output=True, text=True, env=asked, check=True
    )
    assert found.stdout.split() == ["pg1", "pg2", "pg3"]


def test_patronictls_names(appliance, node, config):
    assert appliance("list", "shop", "--config", config).out.startswith("shop")
    shown = yaml.safe_load(appliance("show-config", "--config", config).out)
    assert shown["postgresql"]["parameters"]["work_mem"] == "8MB"
    edited = appliance("edit-config", "shop", "-s", "ttl=7s", "-p", "work_mem=9MB", "--force", "--config", config)
    assert edited.code == 0, edited.err
    assert isinstance(node.requests[-1].wish, Configure)
    listed = re.findall(r"^\W*(\S+)  ", appliance("--help").out, re.MULTILINE)
    assert ("status" in listed, "list" in listed) == (True, False)

    later = ("--at", "2099-01-01T02:00:00Z", "--yes", "--config", config)
    appliance("restart", "--all", *later)
    scheduled = node.value.state.operations[-1]
    assert scheduled.kind is OperationKind.RESTART
    assert scheduled.phase is Phase.SCHEDULED
    listed = appliance("schedule", "list", "-o", "tsv", "--config", config).out.splitlines()
    assert listed[1].split("\t")[:3] == [scheduled.id, "restart", "2099-01-01T02:00:00Z"]
    assert appliance("flush", "shop", "switchover", "--force", "--config", config).code == 1
    assert appliance("flush", "shop", "restart", "--force", "--config", config).code == 0
    assert node.requests[-1].wish == Cancel(scheduled.id)


def test_doctor_reports_a_host_that_answers_with_an_error(appliance, url, monkeypatch):
    monkeypatch.setattr(api.Client, "get", lambda client, _: Answer(503, {"detail": "no API"}, client.endpoints[0]))
    found = appliance("doctor", "--api", url)

    assert found.code == 10
    assert "pg1, pg2, pg3: could not be checked: no API" in found.out
