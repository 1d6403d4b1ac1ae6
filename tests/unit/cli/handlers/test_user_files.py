"""Files and options as users write them: each is read as meant, or refused with its cause."""

import resource
import subprocess
import sys
from datetime import UTC, datetime

import pytest

from appliance.cli.client import contexts
from appliance.cli.handlers import config as config_commands
from appliance.cli.options import RunOptions, moment
from appliance.cli.term.exits import CommandError
from appliance.cli.term.output import Format
from appliance.cluster import patroni_keys
from appliance.cluster.config import read_policy
from appliance.cluster.config_input import problems
from appliance.config.instances import Instance
from appliance.config.model import NodeConfig
from appliance.config.tags import problem_of
from appliance.node.diagnostics.sql_metrics import SqlMetrics
from tests.unit.input.patroni import SHOW_CONFIG

NODE = """\
name: pg1
cluster: shop
members: {pg1: 127.0.0.11:7400, pg2: 127.0.0.12:7400, pg3: 127.0.0.13:7400}
raft: {listen: 127.0.0.11:7400}
"""
BOMB = "a0: &a0 x\n" + "".join(f"a{n + 1}: &a{n + 1} [{f'*a{n},' * 9}]\n" for n in range(9))


@pytest.fixture
def file(tmp_path):
    def write(content, name="given.yml"):
        (path := tmp_path / name).write_bytes(content.encode() if isinstance(content, str) else content)
        return path

    return write


@pytest.fixture
def check(appliance, file):
    return lambda content: appliance("node", "--check", "--config", file(content))


def proposed(node):
    return node.requests[-1].wish.patch


def test_parameters_in_a_file_stay_as_typed(appliance, node, config, file):
    typed = {"a.zip": "01234", "a.land": "NO", "a.v": "1.10", "a.at": "12:30", "a.t": "2026-01-01 10:00", "a.b": "true"}
    text = "postgresql:\n  parameters:\n" + "".join(f"    {name}: {value}\n" for name, value in typed.items())

    assert appliance("config", "apply", file(text.encode("utf-16")), "--yes", "--config", config).code == 0
    assert read_policy(proposed(node)).parameters == {"work_mem": "8MB", **typed}


@pytest.mark.parametrize("value", ["%m [%p] ", '"$user", public', "01234", "NO", "[%p] ", "a: b # c", "2027-01-31"])
def test_a_parameter_in_an_option_stays_as_typed(appliance, node, config, value):
    assert appliance("config", "set", f"postgresql.parameters.WORK_MEM={value}", "--yes", "--config", config).code == 0
    assert proposed(node)["postgresql"] == {"parameters": {"WORK_MEM": value}}


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("postgresql: {pg_hba: [x]}\npostgresql: {}\n", "line 2: duplicate key 'postgresql'"),
        ("postgresql: &a\n  parameters: *a\n", "line 2: an alias"),
    ],
)
def test_an_unreadable_configuration_is_not_sent(appliance, node, config, file, text, message):
    found = appliance("config", "validate", file(text), "--config", config)
    assert (found.code, message in found.err, node.requests) == (2, True, [])


def test_a_parameter_in_two_cases_reaches_the_check_that_refuses_it(appliance, node, config, file):
    appliance("config", "apply", file("postgresql: {parameters: {timezone: a, TimeZone: b}}"), "-y", "--config", config)
    assert "are the same parameter" in problems(proposed(node))[0]


def test_the_output_of_show_config_applies_with_notes(appliance, node, config, file):
    found = appliance("config", "apply", file(SHOW_CONFIG), "--replace", "--yes", "--config", config)

    assert (found.code, found.err.count("note: retry_timeout: a setting of Patroni that is not needed here")) == (0, 1)
    assert problems(proposed(node)) == ()


def test_files_and_settings_make_one_change(node, config, file, monkeypatch):
    monkeypatch.setenv("APPLIANCE_CONFIG", str(config))
    whole, more = file("{ttl: 20s, loop_wait: 2s}", "whole.yml"), file("{ttl: 21s, zones: [a]}")
    config_commands.combine(str(whole), str(more), ["ttl=22s"], RunOptions(True, False, True, 0.0, Format.TABLE))

    assert [request.wish.patch for request in node.requests] == [{"ttl": "22s", "loop_wait": "2s", "zones": ["a"]}]


def test_tags_stay_as_typed_and_built_in_ones_get_their_type(appliance, node, config):
    settings = ("land=NO", "v=1.10", "note=[a", "nofailover=Yes", "zone=1", "sync_priority='0'")
    appliance("members", "tag", "pg2", *settings, "--yes", "--config", config)
    tags = node.requests[-1].wish.tags

    assert tags == {"land": "NO", "v": "1.10", "note": "[a", "nofailover": True, "zone": "1", "sync_priority": 0}
    assert problem_of(tags) == ""
    assert "nofailover" in problem_of({"nofailover": "true"}), "stored as text, it would have no effect"
    assert "the limit is 16384" in problem_of(dict.fromkeys("abc", "x" * 6000))


@pytest.mark.parametrize(
    "content",
    [
        NODE.replace("shop", "shop\t# ours"),
        NODE.encode("utf-16"),
        NODE.replace("\n", "\r\n").encode("utf-8-sig"),
        NODE + "log: {level: INFO}\nrole: Data\nwatchdog: no\n",
        NODE + "http:\n  socket:\n  tls: 'off'\n  rate_limit: '5'\npostgresql:\n  parameters:\n",
        NODE + "tags: {custom: {since: 2024-02-30}}\n",
        NODE + "bootstrap: {config: {postgresql: {parameters: {timezone: +5:30}}}}\n",
        NODE.replace("raft: {", "role: witness\nraft: {election_timeout: [5s, 10s], "),
    ],
    ids=range(8),
)
def test_an_ordinary_node_file_is_valid_without_a_warning(check, content):
    found = check(content)
    assert (found.code, found.err) == (0, "")


def test_an_old_mistake_in_the_first_configuration_fails_the_check_but_not_the_start(check, file):
    text = NODE + "bootstrap: {config: {slots: {feed: {tpye: physical}}}}"

    assert NodeConfig.load(file(text)).name == "pg1"
    assert "bootstrap.config.slots.feed.tpye: unknown setting" in check(text).err


def test_values_of_a_node_file_are_read_as_meant(file):
    text = NODE.replace("shop", "2024") + "tags: {nofailover: YES, nosync: 'false', custom: {land: NO, v: 1.10, n: 3}}"
    config = NodeConfig.load(file(text))

    assert config.cluster == "2024"
    assert config.tags.announced == {"nofailover": True, "nosync": False, "land": "NO", "v": "1.10", "n": 3}


@pytest.mark.parametrize(
    ("content", "code", "message"),
    [
        (f"# Köln\n{NODE}".encode("latin-1"), 2, "line 1: not UTF-8"),
        (NODE + "postgresql: {parameters: {timezone: UTC, TimeZone: UTC}}", 2, "are the same parameter"),
        (NODE + "postgresql: {pre_promote: /missing/fence}", 2, "pre_promote: the program /missing/fence does not"),
        (NODE + "postgresql: {callbacks: {on_stop: /etc/passwd}}", 2, "on_stop: /etc/passwd is not executable"),
        (NODE + "webhooks: {secret_file: /missing}", 2, "webhooks.secret_file: /missing: no such file"),
        (NODE + "initdb: [{waldir: /wal}]", 2, "initdb.waldir: is set by the appliance; use postgresql.wal_dir"),
        (NODE.replace("raft: {", "raft: {election_timeout: [5s, 10s], "), 2, "raft.election_timeout: 10s is too long"),
        (NODE + "tags: {replicatefrom: PG2}", 0, "did you mean pg2?"),
        (
            NODE.replace("listen: 127.0.0.11", "listen: 0.0.0.0"),
            0,
            "tls: not set, so a bootstrap, an adoption or a join",
        ),
        (NODE + "tls: {ca: /a, cert: /b, key: /c, required: no}", 2, "tls.required: is false"),
        (NODE + "bootstrap:\n  config:\n    " + SHOW_CONFIG.replace("\n", "\n    "), 0, "retry_timeout: a setting of"),
    ],
    ids=lambda value: value[-30:] if isinstance(value, str) else "",
)
def test_the_check_names_the_cause(check, content, code, message):
    found = check(content)
    assert (found.code, message in found.err) == (code, True), found.err


@pytest.mark.parametrize("key", [*patroni_keys.LOCAL_NOT_NEEDED, *patroni_keys.LOCAL_REFUSED])
def test_each_key_of_patronis_file_is_noted_or_refused_with_its_counterpart(key):
    value = "x"
    for part in reversed(key.split(".")):
        value = {part: value}
    document = {"name": "a", "cluster": "b", "members": {"a": "h:1"}, **value}

    if key in patroni_keys.LOCAL_NOT_NEEDED:
        assert NodeConfig.read(document).advice() == (patroni_keys.note(key, patroni_keys.LOCAL_NOT_NEEDED[key]),)
    else:
        with pytest.raises(ValueError, match="a setting of Patroni") as refused:
            NodeConfig.read(document)
        assert refused.value.problems == (patroni_keys.refusal(key, patroni_keys.LOCAL_REFUSED[key]),)


@pytest.mark.parametrize(
    ("queries", "message"),
    [
        ("orders: {qeury: SELECT 1 AS value}", "orders.qeury: unknown setting; did you mean query?"),
        ("a: {query: SELECT 1}\na: {query: SELECT 2}", "line 2: duplicate key 'a'"),
    ],
)
def test_a_broken_queries_file_is_named_by_the_check_and_in_the_log(check, file, queries, message):
    path, logged = file(queries, "queries.yml"), []
    found = check(NODE + f"http: {{queries: {path}}}")
    SqlMetrics(path, path.parent, 1, lambda: "", lambda _, problem: logged.append(problem)).poll(0.0)

    assert found.code == 2
    assert [message in text and str(path) in text for text in (found.err, *logged)] == [True, True]


@pytest.mark.parametrize("content", [BOMB, "tags: " + "[" * 5000, None], ids=["aliases", "depth", "endless"])
def test_a_limit_is_reached_before_memory_or_time_runs_out(file, content):
    def limit():
        resource.setrlimit(resource.RLIMIT_AS, (1 << 30, 1 << 30))
        resource.setrlimit(resource.RLIMIT_CPU, (6, 6))

    path = "/dev/zero" if content is None else file(content)
    argv = [sys.executable, "-c", "from appliance.cli.main import main; main()", "node", "--check", "--config", path]
    ended = subprocess.run(argv, preexec_fn=limit, capture_output=True, text=True, timeout=60, check=False)
    assert (ended.returncode, "the limit of" in ended.stderr) == (2, True), ended.stderr


def test_contexts_are_read_with_a_byte_order_mark_and_written_back_intact(appliance, file, tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    (tmp_path / "appliance").mkdir()
    file(
        'current = "a"\r\n[contexts.a]\r\napi = "http://127.0.0.1:1"\r\n'.encode("utf-8-sig"), "appliance/contexts.toml"
    )

    assert appliance("contexts", "add", "b😀", "http://127.0.0.1:2").code == 0
    assert appliance("contexts", "list", "-o", "name").out.split() == ["a", "b😀"]
    file("[contexts]\na = 1\n", "appliance/contexts.toml")
    found = appliance("contexts", "list")
    assert (found.code, "contexts.a is not valid" in found.err) == (2, True)


@pytest.mark.parametrize("text", ["2027-01-31 02:00 UTC", "2027-01-31t02:00z", "2027-01-31 03:00:00 +0100"])
def test_a_time_is_read_in_its_usual_forms(text):
    assert datetime.fromisoformat(moment("--at", text)) == datetime(2027, 1, 31, 2, tzinfo=UTC)


@pytest.mark.parametrize("text", ["2027-01-31", "2027-01-31 02:00:30"])
def test_the_hint_for_a_time_is_accepted(text):
    with pytest.raises(CommandError) as refused:
        moment("--at", text)
    assert moment("--at", str(refused.value).partition("for example ")[2].split()[0].rstrip(",")).startswith("2027-01")


def test_a_time_that_is_too_far_ahead_names_the_limit():
    with pytest.raises(CommandError, match="at most 100y"):
        moment("--at", "+99999999999d")


def test_edit_config_uses_both_its_file_and_its_options(appliance, node, config, file):
    appliance("edit-config", "-p", "work_mem=1MB", "--apply", file("ttl: 20s"), "--force", "--config", config)
    assert proposed(node) == {"ttl": "20s", "postgresql": {"parameters": {"work_mem": "1MB"}}}


@pytest.mark.parametrize("is_member", [False, True])
def test_a_new_context_does_not_redirect_the_commands_on_a_member(tmp_path, monkeypatch, is_member):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    monkeypatch.setattr(contexts, "installed", lambda: [Instance()] * is_member)
    contexts.add("crm", "https://127.0.0.1:8008", "", "")
    assert contexts.read()[0] == ("" if is_member else "crm")
