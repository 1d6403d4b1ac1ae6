"""`appliance config`: what it shows, what it asks for, and the exit code of every refusal."""

import io
import json
from dataclasses import replace

import pytest

from appliance.cluster.config import read_policy
from appliance.cluster.config_defaults import with_defaults
from appliance.cluster.records import Config
from appliance.cluster.redaction import restored
from appliance.ha.leader.operator_request import OperatorAnswer
from appliance.ha.model.checks import Check
from appliance.ha.model.requests import Configure

PARAMETERS = {"postgresql": {"parameters": {"work_mem": "8MB"}}}


def test_it_shows_what_is_set(appliance, node, config):
    found = appliance("config", "show", "--config", config)
    assert found.code == 0
    assert [line.split(maxsplit=1) for line in found.out.splitlines()] == [
        ["SETTING", "VALUE"],
        ["postgresql.parameters.work_mem", "8MB"],
        ["ttl", "6s"],
    ]
    assert json.loads(appliance("config", "show", "-o", "json", "--config", config).out)["version"] == 3


def test_a_change_says_what_it_changes_and_asks_with_the_version_that_was_shown(appliance, node, config):
    said = appliance(
        "config", "set", "synchronous_mode=on", "failover.fencing=lease", "ttl=null", "--yes", "--config", config
    )
    assert said.code == 0
    assert said.err.splitlines() == [
        "  failover.fencing: (default) -> lease",
        "  synchronous_mode: (default) -> on",
        "  ttl: 6s -> (default)",
    ]
    assert said.out.splitlines() == [
        "✓ version 4 is stored, but not all of it applies yet:",
        "  ttl: effective at the next primary election; `appliance switchover` starts one",
    ]
    (request,) = node.requests
    document = PARAMETERS | {"synchronous_mode": True, "failover": {"fencing": "lease"}}
    assert request.wish == Configure(document, 3, whole=True)


def test_what_is_so_already_is_not_asked_for(appliance, node, config):
    found = appliance("config", "set", "ttl=6s", "--config", config)
    assert (found.code, found.out, node.requests) == (0, "nothing to change in version 3\n", [])


@pytest.mark.parametrize(
    ("answer", "code", "words"),
    [
        (OperatorAnswer("refused", code="config.invalid", message="ttl: no"), 4, "refused: ttl: no (config.invalid)"),
        (OperatorAnswer("refused", code="config.version", message="version 9 is current"), 7, "concurrent change"),
        (OperatorAnswer("no_quorum", code="quorum.none", message="no quorum"), 3, "no quorum"),
    ],
)
def test_each_refusal_has_its_exit_code(appliance, node, config, answer, code, words):
    node.answer = answer
    found = appliance("config", "set", "ttl=9s", "--yes", "--config", config)
    assert (found.code, words in found.err) == (code, True), found.err


@pytest.mark.parametrize("setting", ["ttl", "=1", "ttl=[", "ttl=1 ttl.x=2"])
def test_what_is_no_setting_is_a_mistake_in_usage(appliance, node, config, setting):
    assert appliance("config", "set", *setting.split(), "--yes", "--config", config).code == 2
    assert node.requests == []


def test_without_a_terminal_and_without_yes_nothing_is_changed(appliance, node, config, monkeypatch):
    monkeypatch.setattr("sys.stdin.isatty", lambda: False, raising=False)
    found = appliance("config", "set", "ttl=9s", "--config", config)
    assert (found.code, node.requests) == (4, [])


# The whole document


@pytest.fixture
def versions(node):
    """Version 3 is the present one."""
    one = Config(1, {"ttl": "9s"}, "2026-11-01T00:00:00+00:00", "anna", "first")
    two = Config(2, {"ttl": "9s", "postgresql": {"pg_hba": ["local all all peer", "host all all 10.0.0.0/8 scram"]}})
    node.value = replace(node.value, state=replace(node.value.state, configs=(one, two)))
    return one, two


def sent(node):
    (request,) = node.requests
    return request


def test_one_setting_is_read_by_its_name(appliance, node, config):
    assert appliance("config", "get", "postgresql.parameters.work_mem", "--config", config).out == "8MB\n"
    assert appliance("config", "get", "ttl", "-o", "json", "--config", config).out == '"6s"\n'
    absent = appliance("config", "get", "loop_wait", "--config", config)
    assert (absent.code, absent.out) == (1, "")
    misspelt = appliance("config", "get", "loop_wiat", "--config", config)
    assert (misspelt.code, "did you mean loop_wait?" in misspelt.err) == (2, True)
    assert "8MB" in appliance("config", "get", "postgresql", "--config", config).out


def test_the_versions_are_listed_compared_and_gone_back_to(appliance, node, config, versions):
    listed = appliance("config", "history", "-o", "tsv", "--config", config).out.splitlines()
    versions, changes = zip(*(line.rsplit("\t", 1) for line in listed[1:]), strict=True)
    assert versions == ("3\t-\t-\t-", "2\t-\t-\t-", "1\t2026-11-01T00:00:00+00:00\tanna\tfirst")
    assert changes[0].startswith("postgresql.parameters.work_mem: (default) -> 8MB; ")
    assert changes[0].endswith("; ttl: 9s -> 6s")
    changed = appliance("config", "diff", "-o", "tsv", "--config", config).out.splitlines()
    lines = "[local all all peer, host all all 10.0.0.0/8 scram]"
    assert changed == [
        "SETTING\tVERSION 2\tVERSION 3",
        "postgresql.parameters.work_mem\t(default)\t8MB",
        f"postgresql.pg_hba\t{lines}\t(default)",
        "ttl\t9s\t6s",
    ]
    assert appliance("config", "show", "1", "--config", config).out.split()[-1] == "9s"
    assert appliance("config", "rollback", "1", "--yes", "--config", config).code == 0
    assert (sent(node).wish, sent(node).reason) == (
        Configure({"ttl": "9s"}, 3, whole=True),
        "rollback to version 1",
    )
    gone = appliance("config", "rollback", "7", "--yes", "--config", config)
    assert (gone.code, "the history has versions 1 to 4" in gone.err) == (2, True)


def test_a_file_is_merged_or_is_all_there_is(appliance, node, config, tmp_path):
    file = tmp_path / "document.yml"
    file.write_text("postgresql:\n  parameters:\n    auto_explain.log_min_duration: 1s\nttl: null\n")
    said = appliance("config", "apply", file, "--reason", "tuning", "--yes", "--config", config)
    assert said.err.splitlines() == [
        "  postgresql.parameters.auto_explain.log_min_duration: (default) -> 1s",
        "  ttl: 6s -> (default)",
    ]
    parameters = {"work_mem": "8MB", "auto_explain.log_min_duration": "1s"}
    assert sent(node).wish.patch == {"postgresql": {"parameters": parameters}}
    assert sent(node).reason == "tuning"
    node.requests.clear()
    file.write_text("{loop_wait: 2s}")
    assert appliance("config", "apply", file, "--replace", "--yes", "--config", config).code == 0
    assert sent(node).wish.patch == {"loop_wait": "2s"}


def test_a_parameter_with_a_dot_in_its_name_is_one(appliance, node, config):
    name = "postgresql.parameters.auto_explain.log_min_duration"
    assert appliance("config", "set", f"{name}=1s", "--yes", "--config", config).code == 0
    assert sent(node).wish.patch["postgresql"]["parameters"]["auto_explain.log_min_duration"] == "1s"


def test_a_file_is_validated_by_the_members_and_changes_nothing(appliance, node, config, tmp_path):
    file = tmp_path / "document.yml"
    file.write_text("ttl: 9s\n")
    checks = (Check("config.parameters", "pg2", ok=False, detail="work_mem: no"),)
    node.answer = OperatorAnswer("refused", code="config.parameters", message="pg2: work_mem: no", checks=checks)
    found = appliance("config", "validate", file, "--config", config)
    assert (found.code, sent(node).dry_run, sent(node).wish) == (4, True, Configure({"ttl": "9s"}, 3, whole=True))
    assert "work_mem: no" in found.err


@pytest.mark.parametrize(
    ("text", "words"), [("[1, 2]", "expected settings"), ("a: [", "invalid YAML"), (None, "no such file or directory")]
)
def test_what_is_no_document_is_a_mistake_in_usage(appliance, node, config, tmp_path, text, words):
    file = tmp_path / "document.yml"
    if text is not None:
        file.write_text(text)
    found = appliance("config", "apply", file, "--yes", "--config", config)
    assert (found.code, words in found.err.lower() or words in found.err, node.requests) == (2, True, []), found.err


def test_the_document_is_edited_as_text(appliance, node, config, tmp_path, monkeypatch):
    monkeypatch.setattr("sys.stdin.isatty", lambda: True, raising=False)
    editor = tmp_path / "editor"
    editor.write_text("#!/bin/sh\nsed -i 's/6s/7s/' \"$1\"\n")
    editor.chmod(0o755)
    monkeypatch.delenv("VISUAL", raising=False)
    monkeypatch.setenv("EDITOR", str(editor))
    assert appliance("config", "edit", "--yes", "--config", config).code == 0
    assert sent(node).wish.patch == PARAMETERS | {"ttl": "7s"}
    monkeypatch.setenv("EDITOR", "false")
    failed = appliance("config", "edit", "--yes", "--config", config)
    assert (failed.code, len(node.requests)) == (1, 1)
    monkeypatch.setenv("EDITOR", "no-such-editor")
    assert "no such file" in appliance("config", "edit", "--yes", "--config", config).err.lower()


EMPTY = (b"", b" \r\n\n", b"# nothing\n", b"null", b"~\n", b"---\n...\n", b"\xef\xbb\xbf", b"\xff\xfe")


@pytest.mark.parametrize("empty", EMPTY)
def test_an_empty_input_changes_nothing(appliance, node, config, tmp_path, monkeypatch, empty):
    file = tmp_path / "cluster.yml"
    file.write_bytes(empty)
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(empty)))
    monkeypatch.setattr("sys.stdin.isatty", lambda: True)
    monkeypatch.setenv("VISUAL", f"cp {file}")
    for words in (
        ("config", "apply", file, "--replace", "--yes"),
        ("config", "apply", "-", "--yes"),
        ("config", "validate", file),
        ("config", "edit", "--yes"),
        ("edit-config", "--replace", file, "--force"),
    ):
        found = appliance(*words, "--config", config)
        assert (found.code, "is empty" in found.err, node.requests) == (2, True, []), found.err


def test_empty_braces_remove_every_setting(appliance, node, config, tmp_path):
    (tmp_path / "none.yml").write_text("{}\n")
    assert appliance("config", "apply", tmp_path / "none.yml", "--replace", "--yes", "--config", config).code == 0
    assert sent(node).wish == Configure({}, 3, whole=True)


def test_a_rollback_does_not_repeat_a_drop(appliance, node, config):
    old = Config(1, {"ttl": "9s", "databases": {"a.b": {"absent": True}}})
    node.value = replace(node.value, state=replace(node.value.state, configs=(old,)))
    done = appliance("config", "rollback", "1", "--reason", "undo", "--dry-run", "--config", config)
    assert (sent(node).wish.patch, "databases.a.b: left out" in done.err) == ({"ttl": "9s"}, True)


@pytest.mark.parametrize("output", ["yaml", "json"])
def test_the_shown_document_is_read_back(appliance, node, config, tmp_path, output):
    parameters = {"jit": False, "cpu_tuple_cost": 0.01, "app.code": "007", "archive_command": "cp %p /a/%f"}
    held = {"ttl": "6s", "postgresql": {"parameters": parameters, "pg_hba": ["host all all all ldap ldapbindpasswd=x"]}}
    node.value = replace(node.value, state=replace(node.value.state, config=Config(3, held)))
    shown, file = appliance("config", "show", "-o", output, "--config", config).out, tmp_path / "shown"
    file.write_text(shown.replace("6s", "9 seconds").replace("=x", "=[HIDDEN]"))
    assert appliance("config", "apply", file, "--replace", "--yes", "--config", config).code == 0
    assert sent(node).wish.patch == {**held, "ttl": "9s"}


def test_a_hidden_line_survives_an_edit_of_its_list_unless_it_is_ambiguous():
    one, edited = "host all all all ldap a=1", {"pg_hba": ["new", "host all all all ldap a=[HIDDEN]"]}
    assert restored(edited, {"pg_hba": [one]}) == {"pg_hba": ["new", one]}
    assert restored(edited, {"pg_hba": [one, f"{one}2"]}) == edited


def test_defaults_are_shown(appliance, config):
    assert "the default applies: 1s" in appliance("config", "get", "loop_wait", "--config", config).err
    assert appliance("config", "get", "backup.keep", "--defaults", "--config", config).out == "14d\n"
    assert "sun 01:00" in appliance("config", "show", "--defaults", "--config", config).out


@pytest.mark.parametrize("document", [{}, {"synchronous_mode": "off"}, {"citus": {"group": 0, "database": "app"}}])
def test_the_shown_defaults_are_those_in_force(document):
    """Two timeouts also end work that progresses once they are written into the configuration."""
    written = replace(read_policy(document), start_timeout_set=True, stop_timeout_set=True)
    assert read_policy(with_defaults(document)) == written
