"""Names that fingers know from patronictl; not in the help. The cluster's name, which it asks for, may stand or not."""

from collections.abc import Sequence
from typing import Annotated

import typer

from appliance.cli.options import ANYWHERE, Cluster, Output
from appliance.cli.output import Format

app = typer.Typer()

_FORCE = {"--force": "--yes"}
_FORMAT = {"-f": "--output", "--format": "--output"}
_OPTIONS = {
    "switchover": {**_FORCE, "--candidate": "--to", "--leader": "--from", "--primary": "--from"},
    "failover": {**_FORCE, "--candidate": "--to"},
    "restart": {**_FORCE, "-r": "--role", "--pg-version": "--below-version"},
    "reload": _FORCE,
    "reinit": _FORCE,
    "pause": {"--wait": "--yes"},
    "resume": {"--wait": "--yes"},
    "history": _FORMAT,
    "list": _FORMAT,
}


def translated(arguments: Sequence[str]) -> list[str]:
    """With patronictl's options in our words; those that may stand anywhere come first."""
    at = 0
    while at < len(arguments) and arguments[at].startswith(ANYWHERE):
        at += 1 if "=" in arguments[at] else 2
    ours = _OPTIONS.get("".join(arguments[at : at + 1]), {})
    parts = (argument.partition("=") for argument in arguments[at:])
    return [*arguments[:at], *(ours.get(name, name) + sign + value for name, sign, value in parts)]


@app.command("list", hidden=True)
def list_members(
    _cluster: Cluster = "",
    watch: Annotated[bool, typer.Option("-W")] = False,
    _extended: Annotated[bool, typer.Option("--extended", "-e")] = False,
    output: Output = Format.TABLE,
) -> int:
    """`appliance status`."""
    from appliance.cli import status

    return status.watch(output, 2.0) if watch else status.status(output, exit_code=False)


@app.command(hidden=True)
def topology(
    _cluster: Cluster = "",
    watch: Annotated[bool, typer.Option("-W")] = False,
    output: Output = Format.TABLE,
) -> int:
    """Each member below the one that it streams from."""
    from appliance.cli import status

    if watch:
        return status.watch(output, 2.0, status.topology)
    return status.status(output, exit_code=False, draw=status.topology)


@app.command("show-config", hidden=True)
def show_config(_cluster: Cluster = "", output: Output = Format.YAML) -> int:
    """The configuration document alone, as `edit-config --replace` takes it."""
    from appliance.cli import config

    return config.show_document(output)


@app.command("edit-config", hidden=True)
def edit_config(
    _cluster: Cluster = "",
    settings: Annotated[list[str] | None, typer.Option("--set", "-s", metavar="KEY=VALUE")] = None,
    parameters: Annotated[list[str] | None, typer.Option("--pg", "-p", metavar="PARAMETER=VALUE")] = None,
    apply: Annotated[str, typer.Option(metavar="FILE")] = "",
    replace: Annotated[str, typer.Option(metavar="FILE")] = "",
    yes: Annotated[bool, typer.Option("--force", "--yes", "-y")] = False,
    output: Output = Format.TABLE,
) -> int:
    """`appliance config edit`, `set` and `apply`."""
    from appliance.cli import config
    from appliance.cli.change import Manner

    manner = Manner(yes, False, True, 0.0, output)
    given = [*(settings or ()), *(f"postgresql.parameters.{pair}" for pair in parameters or ())]
    if given:
        return config.change(given, "", manner)
    if apply or replace:
        return config.apply(apply or replace, bool(replace), "", manner)
    return config.edit("", manner)


@app.command(hidden=True)
def flush(
    cluster_or_event: Annotated[str, typer.Argument()] = "",
    member_or_event: Annotated[str, typer.Argument()] = "",
    event: Annotated[str, typer.Argument()] = "",
    yes: Annotated[bool, typer.Option("--force", "--yes", "-y")] = False,
    output: Output = Format.TABLE,
) -> int:
    """`appliance schedule cancel` for all that is scheduled: `flush [CLUSTER] [MEMBER] restart|switchover`."""
    from appliance.cli.change import Manner
    from appliance.cli.work import flush

    return flush([cluster_or_event, member_or_event, event], Manner(yes, False, True, 0.0, output))
