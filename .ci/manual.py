"""Prints appliance(1), made of the command line's own help."""

import sys

from typer import Context
from typer.main import get_command

from appliance import __version__
from appliance.cli.exits import Code
from appliance.cli.main import app


def text(words):
    return r"\&" + " ".join(words.split()).replace("\\", r"\e").replace("-", r"\-")


def described(command, name):
    context = Context(command)
    yield from (f".SS {text(' '.join([name, *command.collect_usage_pieces(context)]))}", text(command.help or ""))
    for form, meaning in filter(None, (parameter.get_help_record(context) for parameter in command.params)):
        yield from (".TP", f".B {text(form)}", text(meaning))
    for word, below in getattr(command, "commands", {}).items():
        if not below.hidden:
            yield from described(below, f"{name} {word}")


def manual():
    yield from (f'.TH APPLIANCE 1 "" "pg-appliance {__version__}"', ".SH NAME")
    yield from (r"appliance \- a highly available PostgreSQL of three hosts", ".SH COMMANDS")
    yield from described(get_command(app), "appliance")
    yield ".SH EXIT STATUS"
    for code in Code:
        yield from (".TP", str(code.value), code.name.lower().replace("_", " "))
    yield from (".SH FILES", "/etc/appliance/node.yml, /var/lib/appliance, /usr/share/doc/pg-appliance")


sys.stdout.writelines(f"{line}\n" for line in manual())
