"""`appliance adopt`."""

from typing import Annotated

import typer

from appliance.cli.options import DryRun, RunOptions, Yes, run_options

app = typer.Typer(rich_markup_mode=None)
Accept = Annotated[
    list[str] | None,
    typer.Option(metavar="CODE", help="Continue although the check with this code fails. Can be repeated."),
]


@app.callback(invoke_without_command=True)
@run_options("10min")
def adopt(options: RunOptions, context: typer.Context, accept: Accept = None) -> int:
    """Take over a server, or a Patroni or repmgr cluster.

    Run `adopt plan` on each host and start the nodes. `adopt --dry-run` then shows the checks and every setting. Run
    `adopt release` on each host, and `adopt` once to restart the servers. No data is copied, and writes stop once.
    """
    if context.invoked_subcommand is not None:
        if accept or options.yes or options.dry_run:
            raise typer.BadParameter(f"put the options after `{context.invoked_subcommand}`")
        return 0
    from appliance.features.adopt.cli import steps

    return steps.adopt(accept or (), options)


@app.command()
def plan(
    patroni: Annotated[str, typer.Option(metavar="FILE", help="Read this Patroni configuration.")] = "",
    repmgr: Annotated[str, typer.Option(metavar="FILE", help="Read this repmgr.conf.")] = "",
    debian: Annotated[
        str, typer.Option(metavar="VERSION/NAME", help="Read this Debian cluster, such as 15/main.")
    ] = "",
    pgdata: Annotated[str, typer.Option(metavar="DIR", help="Read the server that runs in this directory.")] = "",
    name: Annotated[
        str, typer.Option("--name", metavar="NAME", help="Name this member. Default: its old name, or the host name.")
    ] = "",
    cluster: Annotated[str, typer.Option(metavar="NAME", help="Name the cluster. Default: its old name.")] = "",
    members: Annotated[
        list[str] | None,
        typer.Option("--member", metavar="NAME=HOST", help="Add a member, or set its Raft address. Can be repeated."),
    ] = None,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Print node.yml instead of writing it.")] = False,
) -> None:
    """Write node.yml for this host's running server.

    Run it as root on each host that has a server. An existing node.yml, such as one from `appliance init`, is extended.
    Nothing else is changed.
    """
    from appliance.features.adopt.cli.plan import plan

    sources = {"patroni": patroni, "repmgr": repmgr, "debian": debian, "pgdata": pgdata}
    plan(sources, name, cluster, members or (), dry_run=dry_run)


@app.command()
def release(accept: Accept = None, yes: Yes = False, dry_run: DryRun = False) -> None:
    """Retire the old manager on this host.

    Run it as root on each host, starting with the primary's. It pauses and stops the old manager, masks its unit and
    renames its configuration. PostgreSQL keeps running, but cannot fail over until `appliance adopt` has run.
    """
    from appliance.features.adopt.cli.release import release

    release(accept or (), yes=yes, dry_run=dry_run)


@app.command()
def finish(yes: Yes = False, dry_run: DryRun = False) -> None:
    """Remove the saved files and give up the way back."""
    from appliance.features.adopt.cli.steps import finish

    finish(yes=yes, dry_run=dry_run)


@app.command()
def undo(yes: Yes = False, dry_run: DryRun = False) -> None:
    """Return this host's server to the old manager.

    Run it as root on each host, starting with the current primary's. It stops the node, restores the saved files and
    starts the old manager. A server that the appliance has restarted is restarted once more.
    """
    from appliance.features.adopt.cli.undo import undo

    undo(yes=yes, dry_run=dry_run)
