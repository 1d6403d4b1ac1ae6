"""Every command and parameter has help, summaries fit an 80-column terminal, and the reference page is current."""

import re
from pathlib import Path

from typer import Context
from typer.main import get_command

from appliance import cli
from appliance.cli.app import app
from tests.manual.cli import PAGE, render, walk

COMMANDS = dict(walk(get_command(app)))
WIDTH = 78
"""The width that typer formats for on an 80-column terminal."""


def test_the_reference_page_is_up_to_date():
    assert PAGE.read_text(encoding="utf-8") == render(), "run `python -m tests.manual.cli`"


def test_the_reference_page_lists_every_environment_variable():
    sources = "".join(path.read_text(encoding="utf-8") for path in Path(cli.__file__).parent.rglob("*.py"))
    assert set(re.findall(r'"(APPLIANCE_\w+)"', sources)) == set(re.findall(r"\| `(APPLIANCE_\w+)` \|", render()))


def test_every_command_has_help():
    assert [name for name, command in COMMANDS.items() if not command.help] == []


def test_every_option_and_argument_has_help():
    assert [f"{name}: {p.name}" for name, command in COMMANDS.items() for p in command.params if not p.help] == []


def test_command_lists_show_each_summary_in_full_on_one_line():
    cut_off = []
    for name, group in COMMANDS.items():
        shown = group.get_help(Context(group, info_name=name, terminal_width=WIDTH))
        lines = {" ".join(line.split()) for line in shown.splitlines()}
        for word, command in getattr(group, "commands", {}).items():
            summary = " ".join((command.help or "").partition("\n\n")[0].split())
            if not command.hidden and f"{word} {summary}" not in lines:
                cut_off.append(f"{name} {word}")
    assert cut_off == []
