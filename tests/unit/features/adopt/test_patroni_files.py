"""Patroni's files and variables are read as Patroni reads them. Its own classes are the judges."""

import json
import socket
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest
import yaml

from appliance.cli.term.exits import CommandError
from appliance.config.tags import TagsSection, contradictions
from appliance.features.adopt.managers import patroni_config, patroni_files, patroni_process
from appliance.features.adopt.managers.patroni import Patroni
from appliance.frozen import replace
from tests.harness.places import free_ports
from tests.unit.cluster.building import member

# A process of its own, because Patroni changes the environment and the socket module.
JUDGE = """
import json, os, sys
from patroni.config import Config
from patroni.dcs import Member

def settings(path, variables):
    os.environ.clear()
    os.environ.update(variables)
    return Config(path, validator=None).local_configuration

def effect(tags):
    member = Member(0, "a", 0, {"tags": tags, "conn_url": "postgres://a"})
    return [bool(getattr(member, name)) for name in ("nofailover", "nosync", "noloadbalance", "clonefrom")]

print(json.dumps([globals()[sys.argv[1]](*case) for case in json.load(sys.stdin)]))
"""
FILE = """
name: a
restapi: {listen: "127.0.0.1:1", allowlist: [10.0.0.1], certfile: /a.crt, authentication: {username: u, password: 010}}
postgresql: {data_dir: /a, data_dir: /later}
tags: {nofailover: "false", nosync: no, 7: 1_0}
"""
VARIABLES = {
    f"PATRONI_{name}": "text"
    for name in (  # noqa: SIM905
        "NAME SCOPE NAMESPACE RESTAPI_LISTEN RESTAPI_CONNECT_ADDRESS RESTAPI_CERTFILE RESTAPI_KEYFILE RESTAPI_CAFILE"
        " RESTAPI_KEYFILE_PASSWORD RESTAPI_CIPHERS RESTAPI_VERIFY_CLIENT RESTAPI_USERNAME RESTAPI_PASSWORD CTL_CACERT"
        " RESTAPI_SERVER_TOKENS CTL_CERTFILE CTL_KEYFILE CTL_USERNAME CTL_PASSWORD POSTGRESQL_LISTEN POSTGRESQL_PGPASS"
        " POSTGRESQL_CONNECT_ADDRESS POSTGRESQL_PROXY_ADDRESS POSTGRESQL_CONFIG_DIR POSTGRESQL_DATA_DIR LOGLEVEL"
        " POSTGRESQL_BIN_DIR POSTGRESQL_BIN_PG_CTL SUPERUSER_PASSWORD REPLICATION_SSLMODE REWIND_USERNAME ETCD3_HOST"
        " CITUS_DATABASE RAFT_SELF_ADDR LOG_DIR CONSUL_TOKEN KUBERNETES_NAMESPACE POSTGRESQL_CALLBACKS TAGS_NOSYNC"
    ).split()
}


def judged(function, cases):
    argv = [sys.executable, "-c", JUDGE, function]
    return json.loads(subprocess.run(argv, input=json.dumps(cases), capture_output=True, text=True, check=True).stdout)


def test_files_and_variables_give_the_settings_that_patroni_has(tmp_path):
    (file := tmp_path / "patroni.yml").write_text(FILE)
    (directory := tmp_path / "conf.d").mkdir()
    (directory / "10.yaml").write_text(FILE)
    (directory / "9.yml").write_text("restapi: {allowlist: null, listen: '127.0.0.1:2'}\ntags: {rack: 1}")
    (directory / "ignored.yml.bak").write_text("name: b")
    (directory / "nested.yml").mkdir()
    lists = ("10.0.0.0/8, host", "[a, b]", "- a\n- b", "'::1'", "", "[]", "::1", "10.0.0.0/8, ::1")
    environments = [
        {},
        VARIABLES,
        {"PATRONI_NAME": "", "PATRONI_scope": "x"},
        {"PATRONI_CONFIGURATION": "{name: whole, restapi: {allowlist: [b]}}", "PATRONI_NAME": "single"},
        *({"PATRONI_RESTAPI_ALLOWLIST": text} for text in lists),
        *({"PATRONI_RESTAPI_ALLOWLIST_INCLUDE_MEMBERS": text, "PATRONI_CTL_INSECURE": text} for text in ("On", "0")),
    ]
    cases = [(path, variables) for path in (str(file), str(directory), "") for variables in environments]
    for (path, variables), theirs in zip(cases, judged("settings", cases), strict=True):
        ours = patroni_files.read(Path(path) if path else None, variables)
        assert json.loads(json.dumps(ours)) == {key: value for key, value in theirs.items() if value}, (path, variables)


def test_no_variable_is_dropped_silently():
    variables = {**VARIABLES, "PATRONI_RESTAPI_ALLOWLIST": "10.0.0.0/8,host", "PATRONI_RESTAPI_NEW": "1", "HOME": "/"}
    settings, not_kept = patroni_config.node_settings(patroni_files.read(None, variables), {}, "4.1.0")
    assert settings["http"] == {"listen": "text", "advertise": "text", "allowlist": ["10.0.0.0/8", "host"]}
    assert not_kept.keys() >= {"restapi.authentication", "restapi.verify_client", "postgresql.bin_name", "etcd3"}
    unknown = patroni_files.unknown_variables(variables)
    assert unknown == ["PATRONI_POSTGRESQL_CALLBACKS", "PATRONI_RESTAPI_NEW", "PATRONI_TAGS_NOSYNC"]


def test_invalid_yaml_is_reported_without_its_text():
    with pytest.raises(CommandError, match="PATRONI_CONFIGURATION: invalid YAML in line 1") as caught:
        patroni_files.read(None, {"PATRONI_CONFIGURATION": "password: [s3cret"})
    assert "s3cret" not in str(caught.value)


def test_a_priority_above_the_highest_is_lowered_and_listed():
    tags = {"failover_priority": 2000, "sync_priority": 1000}
    settings, not_kept = patroni_config.node_settings({"tags": tags}, {}, "4.1.0")
    assert TagsSection.model_validate(settings["tags"]).announced == dict.fromkeys(tags, 1000)
    assert [name for name in not_kept if name.startswith("tags.")] == ["tags.failover_priority"]


def test_adopted_tags_have_the_effect_that_they_had_in_patroni():
    flags = (None, True, False, "true", "false", "garbage", "", 0, 2)
    priorities = (None, 0, -1, 5, "5", "0", "high", 2.0)
    cases = [
        {"nofailover": flag, "failover_priority": priority, "nosync": flag, "sync_priority": priority}
        | {"noloadbalance": flag, "clonefrom": flag, "rack": [1], "zones": "own"}
        for flag in flags
        for priority in priorities
    ]
    for tags, theirs in zip(cases, judged("effect", [[tags] for tags in cases]), strict=True):
        settings, not_kept = patroni_config.node_settings({"tags": tags}, {}, "4.1.0")
        section = TagsSection.model_validate(settings["tags"])
        ours = replace(member("pg1"), tags=section.announced)
        assert [ours.nofailover, ours.nosync, section.noloadbalance, section.clonefrom] == theirs, tags
        assert (list(contradictions(section)), "tags.rack" in not_kept, ours.tags["zones"]) == ([], True, "own")


@contextmanager
def listening(directory, port, *arguments, **variables):
    """Run a program named patroni that only listens."""
    program = directory / "patroni"
    program.write_text(f"import socket\nkept = socket.create_server(('127.0.0.1', {port}))\nprint(flush=True)\ninput()")
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen([sys.executable, program, *arguments], cwd=directory, env=variables, **pipes) as process:
        process.stdout.readline()
        try:
            yield process.pid
        finally:
            process.kill()


def test_the_process_is_found_by_its_file_or_its_address(tmp_path, monkeypatch):
    monkeypatch.setattr("socket.inet_ntop", socket._socket.inet_ntop)  # PySyncObj breaks it
    one, other = free_ports(2)
    file, foreign, missing = (tmp_path / name for name in ("a.yml", "b.yml", "none.yml"))
    for each in (file, foreign):
        each.write_text(yaml.safe_dump({"name": each.stem}))
    with (
        listening(tmp_path, other, "b.yml", PATRONI_RESTAPI_LISTEN=f"127.0.0.1:{other}"),
        listening(tmp_path, one, "a.yml", PATRONI_RESTAPI_LISTEN=f"127.0.0.1:{one}") as pid,
    ):
        found = patroni_process.find(file, None)
        assert (found.pid, found.settings) == (pid, {"name": "a", "restapi": {"listen": f"127.0.0.1:{one}"}})
        assert patroni_process.find(missing, None) is None
    with (
        listening(tmp_path, other, "a.yml", PATRONI_POSTGRESQL_DATA_DIR="/other"),
        listening(tmp_path, one, "a.yml", PATRONI_POSTGRESQL_DATA_DIR="/one") as pid,
    ):
        assert patroni_process.find(file, None, Path("/one")).pid == pid
        with pytest.raises(CommandError, match="several Patronis"):
            patroni_process.find(file, None)
    with listening(tmp_path, other, "b.yml"), pytest.raises(CommandError, match=r"was started with .*b\.yml"):
        patroni_process.find(file, ("127.0.0.1", other))
    with listening(tmp_path, one, PATRONI_CONFIGURATION="name: whole"):
        assert patroni_process.find(missing, None).settings == {"name": "whole"}
        assert patroni_process.find(file, ("127.0.0.1", one)).settings == {"name": "whole"}
        assert patroni_process.find(missing, ("127.0.0.1", other)) is None, "that is another cluster's"


def test_the_login_is_read_from_a_patroni_that_starts_just_before_it_answers(tmp_path, monkeypatch):
    planned = {"restapi": {"listen": "127.0.0.1:1"}, "postgresql": {"data_dir": str(tmp_path)}}
    settings = patroni_files.patched(planned, {"restapi": {"authentication": {"username": "a", "password": "b"}}})
    running = []

    def start_and_answer(_path):
        running.append(patroni_process.Running(1, {}, settings))
        return {"state": "stopped"}

    monkeypatch.setattr(patroni_process, "find", lambda *_: next(iter(running), None))
    patroni = Patroni(tmp_path / "none", planned)
    monkeypatch.setattr(patroni, "_ask", start_and_answer)
    assert patroni._own_status() == {"state": "stopped"}
    assert patroni._local == settings
