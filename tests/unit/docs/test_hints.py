"""Every command that a message prints must be accepted by the real command line."""

import ast
import re
import shlex
from unittest.mock import Mock

import pytest
from typer import TyperException
from typer.main import get_command

from appliance.cli.app import app
from appliance.cli.command_tree import ENTRIES
from appliance.cli.handlers.config import patch_of
from appliance.cli.main import run
from appliance.cli.options import hoisted, split_global
from appliance.cli.term.exits import Code, CommandError
from appliance.cluster import config_input
from appliance.cluster.config import read_policy
from appliance.cluster.config_parsers import ConfigError
from tests.harness.sweeper import REPOSITORY

ROOT = get_command(app)
VALUE = "1"
"""Stands for a value that a message fills in."""
QUOTED = re.compile(r"(?:(\w+):? )?`(appliance )?([a-z][^`]*)`")
MENTION = re.compile(f"`(appliance|{'|'.join(ENTRIES)}) ")
ADVICE = {"run", "with", "use", "see", "check", "or", "and", "then"}
"""After any other word, a message only names the command, and may leave out its arguments."""


@pytest.fixture(autouse=True)
def no_cluster(monkeypatch):
    """Some arguments are compared with the cluster while they are parsed."""
    monkeypatch.setattr("appliance.cli.client.api.find_target", lambda: pytest.fail("an argument needs a cluster"))


def texts(node):
    """Yield the strings below a node, except docstrings."""
    if isinstance(node, ast.JoinedStr):
        yield "".join(part.value if isinstance(part, ast.Constant) else VALUE for part in node.values)
    elif isinstance(node, ast.Constant) and isinstance(node.value, str):
        yield re.sub(r"\{\w*\}", VALUE, node.value)
    elif not (isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)):
        for child in ast.iter_child_nodes(node):
            yield from texts(child)


def printed():
    for pattern in (
        "appliance/**/*.py",
        "ansible/plugins/**/*.py",
        "ansible/roles/**/*.yml",
        "ansible/playbooks/*.yml",
    ):
        for file in REPOSITORY.glob(pattern):
            if not MENTION.search(source := file.read_text()):
                continue
            for text in texts(ast.parse(source)) if file.suffix == ".py" else [re.sub("{{.*?}}", VALUE, source)]:
                for before, program, line in QUOTED.findall(" ".join(text.split())):
                    if program or (" " in line and line.split()[0] in ENTRIES):
                        yield file.relative_to(REPOSITORY), line, bool(program) and before.lower() in ADVICE


def problem(line, *, complete=True):
    words, command = list(split_global(hoisted(shlex.split(line.replace("VERSION", VALUE))))[1]), ROOT
    while words and hasattr(command, "commands") and not words[0].startswith("-"):
        if VALUE in words[0]:
            return ""
        if (command := command.commands.get(words.pop(0))) is None:
            return "no such command"
    if "--help" in words or not (words or complete):
        return ""
    try:
        command.make_context("appliance", list(words))
        if line.startswith("config set ") and not re.search(rf"(^|=){VALUE}|KEY", words[0]):
            read_policy(config_input.changed({}, patch_of([w for w in words if "=" in w]), whole=False).document)
    except (TyperException, ConfigError) as error:
        message = str(error) if isinstance(error, ConfigError) else error.format_message()
        return message.splitlines()[0] if complete or not re.search("Missing|requires an", message) else ""
    return ""


def test_every_printed_command_is_accepted():
    found = sorted(set(printed()))
    assert len(found) > 300
    wrong = [f"{file}: `{line}`: {why}" for file, line, complete in found if (why := problem(line, complete=complete))]
    assert not wrong, "\n".join(wrong)


@pytest.mark.parametrize(
    "line", ["statos", "backup", "reinit", "restart --roling", "config set ttll=9s", "site resume"]
)
def test_a_wrong_command_is_found(line):
    assert problem(line)


def test_a_hint_selects_the_same_cluster_as_the_command(monkeypatch, capsys):
    monkeypatch.setattr("appliance.cli.app.app", Mock(side_effect=CommandError(Code.FAILED, "`appliance reinit a`")))
    run(["status", "--instance", "crm"])
    run(["status"])
    assert re.findall("`(.*)`", capsys.readouterr().err) == ["appliance --instance crm reinit a", "appliance reinit a"]
