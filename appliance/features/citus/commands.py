"""The `appliance citus` commands."""

from typing import Annotated

import typer

from appliance.cli.options import Output, Reason, RunOptions, named, run_options
from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.output import Format

app = typer.Typer(help="Add, rebalance and remove Citus worker groups.", no_args_is_help=True)
_BlockWrites = Annotated[
    bool, typer.Option("--block-writes", help="Block writes to each shard while it moves. Needs no primary keys.")
]
_Wait = Annotated[
    bool, typer.Option("--wait/--no-wait", help="Wait until it has finished. With --no-wait, return exit code 5.")
]


@app.command()
def add(
    name: Annotated[str, typer.Argument(metavar="NAME", help="The cluster name of the worker group.")],
    valid_for: Annotated[str, typer.Option(metavar="DURATION", help="Expire the token after this time.")] = "1h",
    output: Output = Format.TABLE,
) -> None:
    """Create a token for a new worker group.

    Run this at the coordinator, and `appliance link accept TOKEN` at the worker. Keep the token as secret as a
    password: the cluster that accepts it becomes superuser in all groups. No shard moves until a rebalance.
    """
    from appliance.features.link import cli

    cli.invite(named("NAME", name), "citus", valid_for, output)


@app.command()
def status(output: Output = Format.TABLE) -> int:
    """Show all groups and their rows in pg_dist_node."""
    from appliance.features.citus import cli

    return cli.status(output)


@app.command()
@run_options("24h", wait=_Wait)
def rebalance(
    options: RunOptions,
    block_writes: _BlockWrites = False,
    stop: Annotated[bool, typer.Option("--stop", help="Stop the running rebalance. Moved shards stay.")] = False,
    reason: Reason = "",
) -> int:
    """Spread the shards evenly over the worker groups.

    Run this at the coordinator. The rebalance continues after a failover. Run the command again to follow it.
    """
    from appliance.features.citus import cli

    if stop and block_writes:
        raise CommandError(Code.USAGE, "--stop cannot be combined with --block-writes")
    return cli.rebalance(reason, options, block_writes=block_writes, stop=stop)


@app.command()
@run_options()
def acknowledge_restore(options: RunOptions, reason: Reason = "") -> int:
    """Accept the data of groups that were restored alone.

    Run this at the coordinator, after you have checked the data. It clears the finding and changes no data.
    """
    from appliance.features.citus import cli

    return cli.acknowledge_restore(reason, options)


@app.command()
@run_options("24h", wait=_Wait)
def remove(
    options: RunOptions,
    name: Annotated[str, typer.Argument(metavar="NAME", help="The cluster name or number of the worker group.")],
    block_writes: _BlockWrites = False,
    cancel: Annotated[bool, typer.Option("--cancel", help="Cancel the removal. Moved shards stay.")] = False,
    reason: Reason = "",
) -> int:
    """Drain, unregister and unlink a worker group.

    Run this at the coordinator. The removal continues after a failover. Run the command again to follow it.
    """
    from appliance.features.citus import cli

    if cancel and block_writes:
        raise CommandError(Code.USAGE, "--cancel cannot be combined with --block-writes")
    return cli.remove(named("NAME", name), reason, options, block_writes=block_writes, cancel=cancel)
