"""The `appliance zones` and `appliance lost` commands."""

from typing import Annotated

import typer

from appliance.cli.options import Output, Reason, RunOptions, run_options
from appliance.cli.term.output import Format

zones, lost = typer.Typer(), typer.Typer()
_Zone = Annotated[str, typer.Argument(metavar="ZONE", help="Name of the zone.")]


@zones.callback(invoke_without_command=True)
def list_zones(context: typer.Context, output: Output = Format.TABLE) -> None:
    """Show the zones, or take one out of service.

    For each zone, this shows its members and what its loss would mean now.
    """
    from appliance.features.zones import cli

    if context.invoked_subcommand is None:
        cli.list_zones(output)


@zones.command()
@run_options("60s")
def out(options: RunOptions, zone: _Zone, reason: Reason = "") -> None:
    """Take a zone out of service.

    Its members enter maintenance and lose their Raft votes, so that the other zones can lose a further member. If the
    primary is in the zone, a switchover happens first. Use this before planned work, or while the zone is down.
    """
    from appliance.features.zones import cli

    cli.take_out(zone, reason, options)


@zones.command("in")
@run_options()
def bring_in(options: RunOptions, zone: _Zone, reason: Reason = "") -> None:
    """Put a zone back into service.

    Each member votes in Raft again once it has caught up.
    """
    from appliance.features.zones import cli

    cli.bring_in(zone, reason, options)


@lost.callback(invoke_without_command=True)
def list_lost(context: typer.Context, output: Output = Format.TABLE) -> None:
    """Show or drop the data that a failover gave up."""
    if context.invoked_subcommand is None:
        show(output)


@lost.command()
def show(output: Output = Format.TABLE) -> None:
    """Show the kept data directories and their WAL ranges."""
    from appliance.features.zones import cli

    cli.list_lost(output)


@lost.command()
@run_options()
def drop(options: RunOptions, reason: Reason = "") -> None:
    """Remove the kept data directories on all members.

    The commits that only they contain are then permanently lost. This also allows the next automatic failover of
    a zone, or to this site.
    """
    from appliance.features.zones import cli

    cli.drop_lost(reason, options)
