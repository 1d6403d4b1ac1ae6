"""The `appliance raft` commands, which inspect Raft, transfer its leadership and recover from a lost quorum."""

from typing import Annotated

import typer

from appliance.cli.options import DryRun, Output, RunOptions, Yes, named, run_options
from appliance.cli.term.output import Format

app = typer.Typer(help="Inspect Raft, move its leader or recover a lost quorum.", no_args_is_help=True)


@app.command()
def status(output: Output = Format.TABLE) -> None:
    """Show the Raft state of a running node.

    Includes the Raft leader, the term, each peer's log position and the journal's fsync latency.
    """
    from appliance.cli.handlers import raft

    raft.status(output)


@app.command()
@run_options()
def transfer_leader(
    options: RunOptions,
    names: Annotated[
        list[str] | None, typer.Argument(metavar="MEMBER", help="Make this member the Raft leader, like --to.")
    ] = None,
    to: Annotated[
        str | None,
        typer.Option(
            metavar="MEMBER",
            help="Make this member the Raft leader. Default: the other voter with the most complete log.",
        ),
    ] = None,
) -> None:
    """Transfer Raft leadership to another voting member.

    This does not move the PostgreSQL primary; use `appliance switchover` for that.

    The primary's node normally passes Raft leadership to another host, so that its own failure is detected sooner. If
    you transfer leadership to that node, it stays there for at least 60 seconds.
    """
    from appliance.cli.handlers import raft
    from appliance.cli.handlers.restart import candidate

    raft.transfer_leader(named("--to", candidate(names or (), to)), options)


@app.command()
def show(
    directory: Annotated[
        str,
        typer.Option(
            "--dir", metavar="DIR", help="Read this Raft directory. Default: the directory configured in node.yml."
        ),
    ] = "",
    output: Output = Format.TABLE,
) -> None:
    """Summarize the Raft log of a stopped node on this host.

    Changes nothing. Save the output of `-o json` to pass it to `appliance raft recover --with` on another host.
    """
    from appliance.cli.handlers import raft_recover

    raft_recover.show(directory, output)


@app.command()
def recover(
    copies: Annotated[
        list[str] | None,
        typer.Option(
            "--with",
            metavar="FILE",
            help="Read another survivor's `appliance raft show -o json` output from this file. Can be repeated.",
        ),
    ] = None,
    dead: Annotated[
        list[str] | None,
        typer.Option("--dead", metavar="MEMBER", help="Declare this member permanently lost. Can be repeated."),
    ] = None,
    data: Annotated[
        str | None,
        typer.Option(
            "--keep-data",
            metavar="MEMBER",
            help="Use the data directory of this --dead member, whose Raft journal is lost but whose data survives.",
        ),
    ] = None,
    allow_data_loss: Annotated[
        bool,
        typer.Option(
            "--allow-data-loss",
            help="Accept that acknowledged commits may be lost. No surviving log can rule this out.",
        ),
    ] = False,
    yes: Yes = False,
    dry_run: DryRun = False,
    output: Output = Format.TABLE,
) -> None:
    """Recover the cluster after permanent loss of its quorum.

    Makes this host the only Raft voter. Stop the node process on every surviving host, then run this on the one with
    the most complete Raft log. Account for every other member with --with or --dead.

    Make sure that the lost hosts cannot start again. If a majority of them returns, two clusters accept writes (split
    brain).
    """
    from appliance.cli.handlers import raft_recover

    lost = [named("--dead", name) for name in dead or []]
    manner = raft_recover.RecoverOptions(yes, dry_run, output, allow_data_loss)
    raft_recover.recover(copies or [], lost, named("--keep-data", data), manner)
