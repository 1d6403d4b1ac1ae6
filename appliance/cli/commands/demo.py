"""The `appliance demo` commands, which run a disposable cluster on one machine."""

from typing import Annotated

import typer

from appliance.cli.options import Output, Timeout, seconds
from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.output import Format

app = typer.Typer(help="Run a demo cluster on this machine.", no_args_is_help=True)

Directory = Annotated[str, typer.Option("--dir", metavar="DIR", help="Use this demo directory instead of the default.")]


@app.command()
def up(
    directory: Directory = "",
    nodes: Annotated[int, typer.Option(metavar="N", min=1, max=7, help="Create this many nodes.")] = 3,
    sites: Annotated[
        int,
        typer.Option(metavar="N", min=1, max=2, help="With 2, create the linked sites east and west, each of --nodes."),
    ] = 1,
    citus: Annotated[
        int | None,
        typer.Option(
            metavar="N", min=1, max=4, help="Create a Citus coordinator and N worker groups, each of --nodes."
        ),
    ] = None,
    ttl: Annotated[
        str,
        typer.Option(
            metavar="DURATION",
            help="Set the lease duration: how long a primary can accept writes without reaching a quorum. Default: 6s.",
        ),
    ] = "",
    router: Annotated[bool, typer.Option("--router", help="Add a router to the demo. It needs PgBouncer.")] = False,
    detach: Annotated[bool, typer.Option("--detach", help="Run the cluster in the background.")] = False,
    timeout: Timeout = "120s",
) -> None:
    """Start a demo cluster on the loopback interface.

    Ctrl-C stops the cluster and keeps its data. An existing demo starts again as it was created, ignoring --nodes and
    --ttl.

    With --sites 2, east starts as the primary site and west as the standby site. Other commands address east, or a
    site of your choice with --config DIR/east or --config DIR/west.

    --citus needs an installed Citus. Other commands address the coordinator, or a worker group with --group N.
    """
    from appliance.cli.demo import up

    asked = up.Asked(nodes, ttl, seconds("--timeout", timeout), sites, citus or 0, router)
    if detach:
        up.detached(directory, asked)
    else:
        up.foreground(directory, asked)


@app.command()
def status(directory: Directory = "", output: Output = Format.TABLE) -> int:
    """Show the demo's connection string, members and processes."""
    from appliance.cli.demo import status

    return status.status(directory, output)


@app.command()
def kill_primary(
    directory: Directory = "",
    host: Annotated[
        bool,
        typer.Option(
            "--host",
            help="Simulate a host failure by killing all of the node's processes. The node restarts after 5 seconds.",
        ),
    ] = False,
) -> None:
    """Crash the primary by sending SIGKILL to its postmaster.

    In a Citus demo this is the coordinator's primary, or with --group N that of a worker group.
    """
    from appliance.cli.demo import kill

    kill.kill_primary(directory, host=host)


@app.command()
def load(
    directory: Directory = "",
    duration: Annotated[
        str, typer.Option("--seconds", metavar="DURATION", help="Stop after this time. Default: run until Ctrl-C.")
    ] = "",
    dsn: Annotated[
        str | None,
        typer.Option(
            "--dsn",
            metavar="STRING",
            help="Write to this connection string instead of the demo. Use PGPASSWORD or ~/.pgpass for the password.",
        ),
    ] = None,
    output: Output = Format.TABLE,
) -> int:
    """Run a write load and check for lost commits.

    Inserts one row per transaction, then reports the longest write interruption. Fails with exit code 1 if an
    acknowledged row is missing, and with exit code 3 or 5 if that cannot be checked.

    With --dsn it works on any PostgreSQL, to rehearse a failover. It creates one table there, and removes it at the
    end.
    """
    from appliance.cli.demo import load

    limit_s = seconds("--seconds", duration) if duration else None
    if dsn is None:
        return load.load(directory, limit_s, output)
    if directory:
        raise CommandError(Code.USAGE, "--dsn and --dir exclude each other")
    return load.load_own(dsn, limit_s, output)


@app.command()
def down(
    directory: Directory = "",
    keep: Annotated[bool, typer.Option("--keep", help="Stop the processes, but keep the data.")] = False,
) -> None:
    """Stop the demo cluster and delete its data."""
    from appliance.cli.demo import down

    down.down(directory, keep=keep)
