"""The Typer application: parses the global options, and runs the command.

command_tree.py lists the commands. They import their implementations when they run, so that `--help` loads little more
than typer.
"""

import os
import sys
from collections.abc import Sequence
from contextlib import AbstractContextManager, nullcontext
from typing import Annotated, Any

import typer
from typer.exceptions import TyperException

from appliance import __version__
from appliance.cli import tasks
from appliance.cli.command_tree import Root
from appliance.cli.commands import (
    patronictl,
)
from appliance.cli.completion import VARIABLE as COMPLETION
from appliance.cli.completion import names_member
from appliance.cli.options import hoisted, split_global
from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.output import say, selection
from appliance.config.instances import NAME, Instance

app = typer.Typer(
    name="appliance",
    cls=Root,
    help="Run and manage a highly available PostgreSQL cluster.",
    epilog="--config, --instance, --api, --token and --group can appear anywhere on the command line. Without one of "
    "the first three, commands use the current context, then the node on this host, then your demo cluster. Run "
    "`appliance COMMAND --help` for details on a command.",
    pretty_exceptions_enable=False,
    rich_markup_mode=None,
    no_args_is_help=True,
    add_completion=False,
    context_settings={"help_option_names": ["-h", "--help"]},
)


def _print_version(wanted: bool) -> None:
    if wanted:
        say(sys.stdout, f"appliance {__version__}")
        raise typer.Exit


@app.callback()
def anywhere(
    config: Annotated[
        str, typer.Option(metavar="FILE", help="Use this node.yml, or the demo cluster in this directory.")
    ] = "",
    instance: Annotated[
        str | None,
        typer.Option(
            metavar="NAME",
            help="Use the node of appliance@NAME.service, on a host with several clusters. `default` selects that of "
            "appliance.service.",
        ),
    ] = None,
    api: Annotated[
        str,
        typer.Option(
            metavar="URL", help="Connect to the HTTP API at this URL. Separate the URLs of several nodes with commas."
        ),
    ] = "",
    token: Annotated[
        str,
        typer.Option(
            metavar="TOKEN",
            help="Authenticate to the HTTP API with this bearer token. Prefer $APPLIANCE_TOKEN, which is not "
            "visible in the process list.",
        ),
    ] = "",
    _group: Annotated[  # read by _in_group
        str,
        typer.Option(
            "--group", metavar="N", help="Address this Citus group of the selected cluster. The coordinator is group 0."
        ),
    ] = "",
    _version: Annotated[
        bool,
        typer.Option("--version", "-V", help="Print the version and exit.", callback=_print_version, is_eager=True),
    ] = False,
) -> None:
    if instance is not None:
        if config or api:
            raise CommandError(Code.USAGE, "--instance selects a node on this host; omit --config and --api")
        if not NAME.fullmatch(instance):
            rule = "use at most 23 lower-case letters, digits, '_' and '-', starting with a letter"
            raise CommandError(Code.USAGE, f"--instance: {instance!r} is not a valid name; {rule}")
        config = str(Instance(instance).config)
    given = {"APPLIANCE_CONFIG": config, "APPLIANCE_API": api, "APPLIANCE_TOKEN": token}
    os.environ.update({name: value for name, value in given.items() if value})
    if config and not api:
        # The command line overrides the environment.
        os.environ.pop("APPLIANCE_API", None)


def parse_and_run(arguments: Sequence[str]) -> int:
    """Return the command's exit code, or that of a usage error. Raises what the command raises.

    A command that returns None has succeeded.
    """
    if COMPLETION in os.environ:
        from typer.completion import completion_init  # type: ignore[attr-defined]  # its module exports nothing

        completion_init()
    try:
        words = patronictl.translated(hoisted(arguments))
        selection.update(each for each in split_global(words)[0] if each[0] in {"--instance", "--group"})
        with _in_group(words):
            return int(app(words, prog_name="appliance", standalone_mode=False) or Code.DONE)
    except TyperException as error:
        return _usage(error)
    except typer.Abort:
        return Code.INTERRUPTED


def _in_group(words: Sequence[str]) -> AbstractContextManager[None]:
    options, command = split_global(words)
    if not (given := [value for name, value in options if name == "--group"]):
        return nullcontext()
    from appliance.cli.client.groups import selected

    return selected(given, command)


def _usage(error: TyperException) -> int:
    message = error.format_message().replace("Value error, ", "")
    if message.lower().startswith("usage:"):
        # A group was called without a command; the message is its help text.
        say(sys.stderr, message)
    else:
        first = message[:1].lower() + message[1:].rstrip(".")
        context = getattr(error, "ctx", None)
        command = "appliance" if context is None else context.command_path
        option = getattr(error, "option_name", "")
        if option in {"--member", "-m"} and context is not None and _takes_member(context.command):
            first = f"no such option: {option}; name the member without it"
        examples = tasks.after_usage_error(command.removeprefix("appliance "), option)
        say(sys.stderr, f"appliance: {first}; see `{command} --help`", *examples)
    return Code.USAGE


def _takes_member(command: Any) -> bool:
    return any(each.param_type_name == "argument" and names_member(each) for each in command.params)
