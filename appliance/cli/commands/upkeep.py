"""The `appliance upgrade` and `appliance passwords` commands."""

from typing import Annotated

import typer

from appliance.cli.options import Output, RunOptions, run_options
from appliance.cli.term.output import Format

upgrade = typer.Typer(help="Upgrade PostgreSQL, or check an upgrade of pg-appliance.", no_args_is_help=True)
passwords = typer.Typer(help="Rotate the passwords that pg-appliance manages.", no_args_is_help=True)


@upgrade.command()
def check(output: Output = Format.TABLE) -> int:
    """Check whether a node can be restarted with this version.

    Run this after installing the new version and before restarting the node. Fails with exit code 4 if the versions are
    incompatible, an operation is running, or the cluster is unhealthy and cannot tolerate losing a member.
    """
    from appliance.cli.handlers.upgrade import check

    return check(output)


@passwords.command()
@run_options("30s")
def rotate(
    manner: RunOptions,
    application: Annotated[
        bool,
        typer.Option(
            "--application",
            help="Also change the application user's password. The old one stops working at once; get the new one "
            "from `appliance dsn`.",
        ),
    ] = False,
    user: Annotated[
        list[str] | None,
        typer.Option(
            metavar="ROLE",
            help="Change only the password of this declared role. The old one stops working; get the new one from "
            "`appliance dsn --user ROLE`. Can be repeated.",
        ),
    ] = None,
) -> int:
    """Generate new passwords for replication and rewind, or for a role.

    Run this on the primary's host. Existing connections stay open. Offline members fetch the new passwords when they
    reconnect.
    """
    from appliance.cli.handlers.passwords import rotate

    return rotate(application, user or (), manner)
