"""The command line understands what a user of psql or patronictl types, or names the right command."""

import json
import os
import random
import re
import shlex
import socket
import subprocess
import sys

import pytest
from psycopg.conninfo import conninfo_to_dict
from typer.main import get_command

from appliance.cli import psql_arguments, tasks
from appliance.cli.app import app
from appliance.cli.handlers import status
from appliance.cli.handlers.check_table import prompt_lines
from appliance.cli.term.exits import CommandError
from tests.manual.cli import walk
from tests.unit.docs.test_hints import problem

COMMANDS = dict(walk(get_command(app)))


class ExecutedError(Exception):
    pass


@pytest.fixture
def psql(appliance, config, tmp_path, monkeypatch):
    """Return the connection, the other arguments and the password with which psql would start."""
    (tmp_path / "application.password").write_text("hush\n")
    monkeypatch.delenv("PGPASSWORD", raising=False)

    def execute(_program, words, environment=os.environ):
        raise ExecutedError(words[1:], environment.get("PGPASSWORD"))

    monkeypatch.setattr(os, "execve", execute)
    monkeypatch.setattr(os, "execv", execute)

    def start(line):
        with pytest.raises(ExecutedError) as raised:
            appliance("--config", config, "psql", *shlex.split(line))
        words, password = raised.value.args
        place = next(word for word in words if "dbname=" in word and "port=" in word)
        words.remove(place)
        return conninfo_to_dict(place.removeprefix("--dbname=")), words, password

    return start


@pytest.mark.parametrize(
    ("line", "user", "database", "passed"),
    [
        ("-c 'SELECT 1'", "app", "shop", "-c 'SELECT 1'"),
        ("-XAtc 'SHOW hba_file' -v a=1 -f -", "app", "shop", "-XAtc 'SHOW hba_file' -v a=1 -f -"),
        ("'-cSHOW hba_file' -l --csv", "app", "shop", "'-cSHOW hba_file' -l --csv"),
        ("-c --superuser -c -h", "app", "shop", "-c --superuser -c -h"),
        ("crm -At", "app", "crm", "-At"),
        ("-- crm report", "report", "crm", ""),
        ("-Atd crm", "app", "crm", "-Atd crm"),
        ("-AtUreport --db crm", "report", "crm", "-AtUreport --db crm"),
        ("-c x --user report", "report", "shop", "-c x"),
        ("-c x --superuser crm", "postgres", "crm", "-c x"),
        ("-U postgres", "postgres", "postgres", "-U postgres"),
        ("--role any -- --help", "app", "shop", "--help"),
    ],
)
def test_psql_gets_its_options_and_only_the_users_own_password(psql, line, user, database, passed):
    place, words, password = psql(line)
    assert (place["user"], place["dbname"], words) == (user, database, shlex.split(passed))
    assert password == ("hush" if user == "app" else None)
    assert "password" not in place


@pytest.mark.parametrize("line", ["-- -h localhost", "-- -p 5432", "--superuser -- -h 127.0.0.1 -p 5432"])
def test_psql_accepts_the_primarys_own_address_as_released_versions_do(psql, line):
    assert psql(line)[0] == psql(line.partition("-- ")[0])[0]


def test_psql_can_insist_on_a_standby(psql):
    assert psql("-r replica")[0]["target_session_attrs"] == "standby"
    assert psql("-r leader")[0]["target_session_attrs"] == "read-write"
    assert psql("-At --role replica")[0]["target_session_attrs"] == "standby"
    assert psql("-At --role ro")[0]["target_session_attrs"] == "prefer-standby"


@pytest.mark.parametrize(
    ("line", "said"),
    [
        ("-h pg2 -c x", "determines the host"),
        ("-- -p 5433", "determines the host"),
        ("--role ro -h localhost", "determines the host"),
        ("postgresql://pg2/shop", "determines the host"),
        ("-d crm -c", "requires an argument"),
        ("--user a -U b", "both 'a' and 'b'"),
        ("--superuser -U b", "both 'b' and 'postgres'"),
        ("--user ''", "is not a name"),
        ("--role shop", "--user"),
        ("SELECT a FROM b", "pass SQL with -c"),
    ],
)
def test_psql_refuses_what_it_would_otherwise_ignore(appliance, config, line, said):
    found = appliance("--config", config, "psql", *shlex.split(line))
    assert (found.code, said in found.err) == (2, True), found.err


def test_psql_h_alone_is_still_help(appliance):
    assert appliance("psql", "-h").out == appliance("psql", "--help").out != ""


@pytest.mark.parametrize("seed", range(20))
def test_separating_psqls_arguments_loses_no_word(seed):
    rng = random.Random(seed)
    pool = ["-c", "-At", "-Atc", "-dx", "--role", "--user=a", "--superuser", "--csv", "--set", "-", "", "a b", "-U"]
    for _ in range(100):
        words = rng.choices(pool, k=rng.randint(0, 6))
        try:
            separated = psql_arguments.separated(words)
        except CommandError:
            assert words[-1] in {"-c", "-Atc", "--role", "--set", "-U"}
        else:
            assert sorted(separated) == sorted([*words, "--"])
            assert psql_arguments.separated(separated) == separated


@pytest.mark.parametrize("command", ["switchover", "failover"])
@pytest.mark.parametrize("words", ["pg3", "shop pg3", "shop --to pg3", "pg3 --to pg3", "shop --candidate pg3"])
def test_a_member_can_be_named_without_an_option(appliance, node, config, command, words):
    appliance(command, "--to", "pg3", "--dry-run", "--config", config)
    appliance(command, *words.split(), "--dry-run", "--config", config)
    with_option, without = node.requests
    assert without.wish == with_option.wish


def test_a_blank_cluster_name_is_accepted_as_in_released_versions_but_not_silently(appliance, node, config):
    plain = appliance("switchover", "--dry-run", "--config", config)
    blank = appliance("switchover", "", "--dry-run", "--config", config)
    assert (blank.code, blank.out, "blank argument" in blank.err) == (plain.code, plain.out, True)
    assert node.requests[0].wish == node.requests[1].wish


def test_restart_takes_a_member_with_or_without_the_option(appliance, node, config):
    for words in ("pg2", "--member pg2", "shop --member pg2"):
        appliance("restart", *words.split(), "--dry-run", "--config", config)
    assert [request.wish for request in node.requests] == [node.requests[0].wish] * 3


def test_scripts_still_read_a_bare_follower_in_tsv(appliance, config):
    view = json.loads(appliance("status", "-o", "json", "--config", config).out)
    view["raft"]["leader"] = "pg2"
    view["members"][0]["raft"]["connected"] = True
    table = status.members_table(view)
    assert table.rows[0][table.header.index("RAFT")] == "follower"
    assert "Raft follower" in status.members_lines(view)[1]
    assert "Raft follower" in status.topology(view)[3]


@pytest.mark.parametrize(
    ("line", "said"),
    [
        ("switchover pg9 --yes", "its members are pg1, pg2, pg3"),
        ("switchover pg1 --to pg2 --yes", "both pg1 and pg2"),
        ("switchover --to '' --yes", "is blank"),
        ("failover '' --yes", "name the member"),
        ("reload --member pg2 --yes", "name the member without it"),
        ("restore --table orders --yes", "`appliance backup extract "),
        ("backup find orders", "`appliance backup find`"),
        ("failover shop --yes", "name the member"),
        ("pause pg2 --yes", "`appliance maintenance on pg2`"),
        ("dsn pg2", "`appliance dsn --member pg2`"),
    ],
)
def test_an_unclear_name_changes_nothing(appliance, node, config, line, said):
    found = appliance(*shlex.split(line), "--config", config)
    assert (found.code, said in found.err, node.requests) == (2, True, []), found.err


@pytest.mark.parametrize(
    ("guess", "command"),
    [
        *((word, "config set roles.") for word in ("roles", "users", "database", "createdb", "create-user")),
        *((word, "extensions=") for word in ("extension", "extensions", "list-extensions")),
        *((word, "activity terminate") for word in ("locks", "sessions", "activity kill", "processes")),
        *((word, "activity --since") for word in ("slow", "queries", "slow-queries", "pg_stat_statements")),
        ("password", "passwords rotate"),
        ("replicas", "--role ro"),
        ("backup create", "backup now"),
    ],
)
def test_a_guessed_command_names_the_right_one(appliance, guess, command):
    found = appliance(*guess.split(), "--yes")
    assert (found.code, found.out, command in found.err) == (2, "", True), found.err


def test_no_guess_is_a_command_or_belongs_to_two_tasks():
    guesses = [guess for task in tasks.TASKS for guess in task.guesses.split(", ")]
    assert [guess for guess in guesses if f"appliance {guess}" in COMMANDS or guesses.count(guess) > 1] == []


def test_every_example_is_accepted_and_appears_in_its_commands_help(appliance):
    for example in (each for task in tasks.TASKS for each in task.examples):
        if example and tasks.command_line(example) != example:
            assert problem(example) == "", example
            printed = re.sub(r" \\\n +", " ", appliance(example.split()[0], "--help").out)
            assert f"appliance {example}\n" in printed


def test_a_database_user_is_user_everywhere():
    options = {name: {o for p in command.params for o in p.opts} for name, command in COMMANDS.items()}
    for name in ("psql", "dsn", "query", "router invite", "activity terminate", "passwords rotate"):
        assert "--user" in options[f"appliance {name}"]
    assert [name for name, names in options.items() if "--username" in names and "--user" not in names] == []


def test_a_user_and_a_database_have_psqls_letters_everywhere():
    letters = {"--user": "-U", "--dbname": "-d"}
    lacking = [
        (name, option)
        for name, command in COMMANDS.items()
        for parameter in command.params
        for option, letter in letters.items()
        if option in parameter.opts and letter not in parameter.opts
    ]
    assert lacking == []


def check(code, detail, *, ok=True, warning=False, member=""):
    return {"code": code, "candidate": member, "ok": ok, "detail": detail, "warning": warning}


def test_a_prompt_counts_passed_checks_and_keeps_warnings_failures_and_consequences():
    routine = [check("cluster.primary", "pg1 is the primary"), check("candidate.streaming", "streams", member="pg2")]
    assert prompt_lines(routine) == ["✓ 2 checks passed; --dry-run lists them"]
    others = [
        check("declared.drop", "DROPS databases.shop"),
        check("of.a_newer_node", "does something new", member="pg2"),
        check("candidate.lagging", "is far behind", warning=True),
        check("candidate.data", "has no data", ok=False),
    ]
    first, *lines = prompt_lines([*routine, *others])
    assert first.startswith("✓ 4 checks passed")
    assert all(each["detail"] in "\n".join(lines) for each in others)


def completed(line):
    words = f"appliance {line}".split(" ")
    asked = {"_APPLIANCE_COMPLETE": "complete_bash", "COMP_WORDS": " ".join(words), "COMP_CWORD": str(len(words) - 1)}
    program = [sys.executable, "-m", "appliance.cli.main"]
    found = subprocess.run(program, capture_output=True, text=True, env=os.environ | asked, check=True, timeout=60)
    assert found.stderr == ""
    return found.stdout.split()


@pytest.mark.parametrize(
    "line", ["switchover ", "switchover --to p", "maintenance on ", "activity --member ", "verify ", "logs "]
)
def test_completion_knows_the_members_of_the_selected_cluster(url, line):
    assert completed(f"--api {url} {line}") == ["pg1", "pg2", "pg3"]


@pytest.mark.parametrize("shell", ["zsh", "fish"])
def test_completion_answers_the_other_shells_too(url, shell):
    asked = {
        "_APPLIANCE_COMPLETE": f"complete_{shell}",
        "_TYPER_COMPLETE_ARGS": f"appliance --api {url} switchover ",
        "_TYPER_COMPLETE_FISH_ACTION": "get-args",
    }
    program = [sys.executable, "-m", "appliance.cli.main"]
    found = subprocess.run(program, capture_output=True, text=True, env=os.environ | asked, check=True, timeout=60)
    assert re.findall(r"pg\d", found.stdout) == ["pg1", "pg2", "pg3"]


def test_completion_knows_settings(config):
    assert completed(f"config set --config {config} postgresql.parameters.work") == ["postgresql.parameters.work_mem="]
    assert completed(f"config get --config {config} synchronous_mode") == [
        "synchronous_mode",
        "synchronous_mode_strict",
    ]


def test_completion_is_silent_about_a_node_that_hangs_and_asks_the_next(url):
    with socket.create_server(("127.0.0.1", 0)) as mute:
        hanging = f"http://127.0.0.1:{mute.getsockname()[1]}"
        assert completed(f"--api {hanging} dsn shop --member ") == []
        assert completed(f"--api {hanging} config get tt") == ["ttl"]
        assert completed(f"--api {hanging},{url} restart pg3") == ["pg3"]
