"""The `appliance link` commands."""

from typing import Annotated

import typer

from appliance.cli.options import Output, Reason, RunOptions, named, run_options
from appliance.cli.term.output import Format

app = typer.Typer(help="Link to a site, an arbiter or a Citus coordinator.", no_args_is_help=True)


@app.command()
def invite(
    peer: Annotated[
        str, typer.Argument(metavar="[NAME]", help="Allow only this name. Name a linked peer to replace its link.")
    ] = "",
    arbiter: Annotated[bool, typer.Option("--arbiter", help="Invite an arbiter instead of a second site.")] = False,
    valid_for: Annotated[str, typer.Option(metavar="DURATION", help="Expire the token after this time.")] = "1h",
    output: Output = Format.TABLE,
) -> None:
    """Create a token for a second site or an arbiter.

    Prints one line for `appliance link accept`, or for the arbiter's file. Keep it as secret as a password: the cluster
    that accepts it gets a copy of all data. Both sides need TLS.
    """
    from appliance.features.link import cli

    cli.invite(peer, "arbiter" if arbiter else "site", valid_for, output)


@app.command()
@run_options(asks=False)
def accept(
    options: RunOptions,
    token: Annotated[str, typer.Argument(metavar="TOKEN", help="The token, or - to read it from standard input.")],
    reason: Reason = "",
) -> None:
    """Link this cluster to the one that created the token.

    Run this in a new cluster before `appliance bootstrap --standby-of`, in a standby cluster that already follows the
    other one, or in a Citus worker group. After an interruption, run it again with the same token.
    """
    from appliance.features.link import cli

    cli.accept(token, reason, options)


@app.command()
def status(output: Output = Format.TABLE) -> None:
    """Show the links, and how the sites differ."""
    from appliance.features.link import cli

    cli.status(output)


@app.command()
@run_options()
def remove(
    options: RunOptions,
    peer: Annotated[str, typer.Argument(metavar="NAME", help="The peer's name, or the ID of an invitation.")],
    stopped: Annotated[
        str, typer.Option(metavar="NAME", help="State that the peer is powered off, with site_failover or in Citus.")
    ] = "",
    reason: Reason = "",
) -> None:
    """End a link on this side.

    Run it in both sites. A standby site goes on as an ordinary standby cluster, and keeps the passwords that it has.
    """
    from appliance.features.link import cli

    cli.remove(named("NAME", peer), stopped, reason, options)
