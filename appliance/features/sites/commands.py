"""The `appliance site` and `appliance arbiter` commands."""

import os
from pathlib import Path
from typing import Annotated

import typer

from appliance.cli.options import Reason, RunOptions, named, run_options
from appliance.cli.term.exits import Code, CommandError

app = typer.Typer(help="Move the primary between two linked sites.", no_args_is_help=True)
_STOPPED = "State that this site is powered off. The cluster cannot verify that."


@app.command()
@run_options("300s")
def switchover(
    options: RunOptions,
    site: Annotated[
        str | None, typer.Argument(metavar="SITE", help="Make this site the primary site, like --to.")
    ] = None,
    to: Annotated[str | None, typer.Option(metavar="SITE", help="Make this site the primary site.")] = None,
    allow_unfit: Annotated[bool, typer.Option("--allow-unfit", help="Accept that no member there is fit.")] = False,
    allow_slot_loss: Annotated[
        bool, typer.Option("--allow-slot-loss", help="Accept that logical slots are not ready there.")
    ] = False,
    reason: Reason = "",
) -> None:
    """Exchange the roles of the sites without data loss.

    Run this in either site. The primary stops cleanly, and the other site takes over once it has all WAL.
    """
    from appliance.features.sites import cli

    names = {name for name in (site, to) if name is not None}
    if len(names) != 1:
        raise CommandError(Code.USAGE, "name one site to become the primary site, with --to SITE")
    cli.switchover(
        named("--to", names.pop()), reason, options, allow_unfit=allow_unfit, allow_slot_loss=allow_slot_loss
    )


@app.command()
@run_options("300s")
def promote(
    options: RunOptions,
    allow_data_loss: Annotated[
        bool, typer.Option("--allow-data-loss", help="Accept the loss of the commits that have not arrived here.")
    ] = False,
    stopped: Annotated[str, typer.Option(metavar="SITE", help=_STOPPED)] = "",
    reason: Reason = "",
) -> None:
    """Make this standby site the primary site by force.

    If the other site answers, it stops its primary first. Otherwise you must confirm with --stopped that it is stopped.
    It becomes the standby site when it returns, and keeps the WAL that it gave up: see `appliance lost`.
    """
    from appliance.features.sites import cli

    cli.promote(stopped, reason, options, allow_data_loss=allow_data_loss)


@app.command()
@run_options("300s")
def resume(
    options: RunOptions, stopped: Annotated[str, typer.Option(metavar="SITE", help=_STOPPED)], reason: Reason = ""
) -> None:
    """Start the primary while the other site is stopped.

    After a cold start, the primary site waits until the other site confirms that it has not taken over. This command
    replaces that confirmation. If the other site had taken over, its commits are given up when it returns.
    """
    from appliance.features.sites import cli

    cli.resume(named("--stopped", stopped), reason, options)


def arbiter(
    check: Annotated[bool, typer.Option("--check", help="Validate the file, then exit.")] = False,
    sample: Annotated[bool, typer.Option("--sample", help="Print a commented sample file, then exit.")] = False,
) -> None:
    """Run the arbiter of two linked sites on this host.

    It reads the file given with --config, by default /etc/appliance/arbiter.yml. It needs no PostgreSQL.
    """
    from appliance.features.sites.arbiter.main import run

    run(Path(os.environ.get("APPLIANCE_CONFIG") or "/etc/appliance/arbiter.yml"), check=check, sample=sample)
