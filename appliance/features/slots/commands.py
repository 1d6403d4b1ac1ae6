"""The `appliance slots` commands."""

from typing import Annotated

import typer

from appliance.cli.options import Output, Reason, RunOptions, run_options
from appliance.cli.term.output import Format

app = typer.Typer()
_Name = Annotated[str, typer.Argument(metavar="NAME", help="Name of the logical slot.")]
_Force = Annotated[bool, typer.Option("--force", help="Disconnect a consumer that is reading the slot.")]


@app.callback(invoke_without_command=True)
def listed(context: typer.Context, output: Output = Format.TABLE) -> None:
    """Show, drop or reset logical replication slots.

    For each slot this shows where it is read, its lag, and whether a consumer could continue on each member.
    """
    if context.invoked_subcommand is not None:
        return
    from appliance.features.slots import cli

    cli.listed(output)


@app.command()
@run_options()
def drop(options: RunOptions, name: _Name, force: _Force = False, reason: Reason = "") -> None:
    """Drop a logical slot on all members."""
    from appliance.features.slots import cli

    cli.change("drop", name, {"force": force, "reason": reason}, options)


@app.command()
@run_options()
def reset(options: RunOptions, name: _Name, force: _Force = False, reason: Reason = "") -> None:
    """Create a logical slot again at the current position.

    The consumer misses all changes that it has not received, so it usually needs a new initial copy.
    """
    from appliance.features.slots import cli

    cli.change("reset", name, {"force": force, "reason": reason}, options)
