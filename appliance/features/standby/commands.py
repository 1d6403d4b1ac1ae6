"""The `appliance promote-cluster` and `appliance demote-cluster` commands, with patronictl's options."""

from typing import Annotated

import typer

from appliance.cli.options import Cluster, Reason, RunOptions, run_options


@run_options("300s")
def promote_cluster(
    options: RunOptions,
    _cluster: Cluster = "",
    allow_data_loss: Annotated[
        bool, typer.Option("--allow-data-loss", help="Promote even if the source has WAL that cannot be fetched.")
    ] = False,
    reason: Reason = "",
) -> None:
    """Make a standby cluster writable.

    The standby leader fetches the source's remaining WAL, and the member with the most WAL becomes the primary.
    If that WAL cannot be read, the promotion is refused or waits.
    This does not stop the source: stop or demote it first.
    """
    from appliance.features.standby import cli

    cli.promote(reason, options, allow_data_loss=allow_data_loss)


@run_options("300s")
def demote_cluster(
    options: RunOptions,
    _cluster: Cluster = "",
    host: Annotated[
        str | None, typer.Option("--host", metavar="HOSTS", help="Follow this host, or one of several: pg1,pg2.")
    ] = None,
    port: Annotated[
        str | None, typer.Option("--port", metavar="PORTS", help="One port, or one for each host. Default: 5432.")
    ] = None,
    restore_command: Annotated[
        str | None, typer.Option(metavar="COMMAND", help="Fetch WAL from an archive with this command.")
    ] = None,
    primary_slot_name: Annotated[
        str | None, typer.Option(metavar="NAME", help="Use this replication slot on the source.")
    ] = None,
    reason: Reason = "",
) -> None:
    """Make the cluster a read-only standby cluster.

    The primary stops cleanly, and the cluster then follows the source. Commits that the source lacks are discarded.
    """
    from appliance.features.standby import cli

    given = {"host": host, "port": port, "restore_command": restore_command, "primary_slot_name": primary_slot_name}
    section = {key: value for key, value in given.items() if value is not None}
    cli.demote(section, reason, options)
