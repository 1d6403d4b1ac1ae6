"""The `appliance tokens` commands, which manage bearer tokens for the HTTP API."""

from typing import Annotated

import typer

from appliance.cli.options import Output, RunOptions, run_options
from appliance.cli.term.output import Format

app = typer.Typer(help="Manage access tokens for the HTTP API.", no_args_is_help=True)


@app.command("list")
def listed(output: Output = Format.TABLE) -> None:
    """List the API tokens with their scopes and expiry times."""
    from appliance.cli.handlers import tokens

    tokens.listed(output)


@app.command()
def create(
    name: Annotated[
        str,
        typer.Argument(
            metavar="NAME", help="Name of the token's owner. The event history records it as the requester."
        ),
    ],
    right: Annotated[
        str, typer.Option("--scope", metavar="SCOPE", help="Grant this scope: read, operate or admin.")
    ] = "read",
    valid_for: Annotated[
        str,
        typer.Option(
            metavar="DURATION", help="Expire the token after this time, such as 90d. Default: valid until revoked."
        ),
    ] = "",
    output: Output = Format.TABLE,
) -> None:
    """Create an API token and print it.

    The token cannot be shown again.

    The read scope allows no changes. The operate scope allows routine changes, such as switchovers and restarts. The
    admin scope is required to add or remove members, create or revoke tokens, and change sensitive settings such as
    archive_command or pg_hba.
    """
    from appliance.cli.handlers import tokens

    tokens.create(name, right, valid_for, output)


@app.command()
@run_options()
def revoke(
    options: RunOptions,
    token: Annotated[
        str, typer.Argument(metavar="NAME|ID", help="Name or ID of the token, as listed by `appliance tokens list`.")
    ],
) -> None:
    """Revoke an API token."""
    from appliance.cli.handlers import tokens

    tokens.revoke(token, options)
