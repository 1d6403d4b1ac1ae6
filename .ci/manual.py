"""Print the man page appliance(1), generated from the `--help` texts and the exit codes."""

import sys

from typer import Context
from typer.main import get_command

from appliance import __version__
from appliance.cli.app import app
from appliance.cli.term.exits import MEANINGS, Code


def text(words):
    return r"\&" + " ".join(words.split()).replace("\\", r"\e").replace("-", r"\-")


def described(command, name):
    context = Context(command)
    yield f".SS {text(' '.join([name, *command.collect_usage_pieces(context)]))}"
    for paragraph in filter(None, [*(command.help or "").split("\n\n"), command.epilog]):
        yield from (".PP", text(paragraph))
    for form, meaning in filter(None, (parameter.get_help_record(context) for parameter in command.params)):
        yield from (".TP", f".B {text(form)}", text(meaning))
    for word, below in getattr(command, "commands", {}).items():
        if not below.hidden:
            yield from described(below, f"{name} {word}")


def manual():
    yield from (f'.TH APPLIANCE 1 "" "pg-appliance {__version__}"', ".SH NAME")
    yield from (r"appliance \- run and manage a highly available PostgreSQL cluster", ".SH COMMANDS")
    yield from described(get_command(app), "appliance")
    yield ".SH EXIT STATUS"
    for code in Code:
        yield from (".TP", str(code.value), text(MEANINGS[code]))
    yield from (".PP", text("`appliance check` uses the Nagios exit codes instead."))
    yield from (".SH FILES", "/etc/appliance/node.yml, /var/lib/appliance, /usr/share/doc/pg-appliance")


sys.stdout.writelines(f"{line}\n" for line in manual())
