"""The `appliance router` commands."""

from typing import Annotated

import typer

from appliance.cli.options import Output, Reason, RunOptions, named, run_options
from appliance.cli.term.output import Format

app = typer.Typer(help="Give applications one local address.", no_args_is_help=True)


@app.command()
def invite(
    roles: Annotated[
        list[str],
        typer.Option("--user", "-U", metavar="ROLE", help="Let this PostgreSQL role log in. Repeat it for more."),
    ],
    name: Annotated[str, typer.Argument(metavar="[NAME]", help="Give the token this name.")] = "",
    valid_for: Annotated[
        str,
        typer.Option(
            metavar="DURATION", help="Expire the token after this time, such as 90d. Default: valid until revoked."
        ),
    ] = "",
    output: Output = Format.TABLE,
) -> None:
    """Create a token for routers.

    Several routers can share the token. They stop when it is revoked or expires. Keep it secret: it gives access to
    the password verifiers of its roles.
    """
    from appliance.features.router import cli

    cli.invite(name, roles, valid_for, output)


@app.command()
def run(
    directory: Annotated[str, typer.Option("--dir", metavar="DIR", help="Keep the router's files here.")],
    token: Annotated[
        str, typer.Argument(metavar="[TOKEN]", help="The token, or - to read it from standard input. DIR keeps it.")
    ] = "",
    listen: Annotated[
        str, typer.Option(metavar="HOST:PORT", help="Accept writes here, reads at PORT+1 and sessions at PORT+2.")
    ] = "127.0.0.1:6543",
    zone: Annotated[str, typer.Option(metavar="NAME", help="Prefer the standbys of this zone for reads.")] = "",
    max_lag: Annotated[
        str, typer.Option(metavar="DURATION", help="Send no reads to a standby that is further behind.")
    ] = "10s",
    pause_timeout: Annotated[
        str, typer.Option(metavar="DURATION", help="Hold transactions for this long without a primary or progress.")
    ] = "30s",
    pgbouncer: Annotated[str, typer.Option(metavar="FILE", help="Run this PgBouncer program.")] = "pgbouncer",
) -> int:
    """Run a router in the foreground, on an application's host.

    SIGTERM and SIGINT stop it together with its PgBouncers. SIGHUP restarts only the router, and clients stay
    connected.
    """
    from appliance.features.router import launch

    return launch.run(token, directory, listen, zone, max_lag, pause_timeout, pgbouncer)


@app.command("list")
def list_routers(output: Output = Format.TABLE) -> None:
    """List the tokens and their routers."""
    from appliance.features.router import cli

    cli.list_routers(output)


@app.command()
@run_options()
def revoke(
    options: RunOptions,
    name: Annotated[str, typer.Argument(metavar="NAME", help="The token's name or ID.")],
    reason: Reason = "",
) -> None:
    """Revoke a token, which stops its routers.

    If the token was stolen, also change the passwords of its roles.
    """
    from appliance.features.router import cli

    cli.revoke(named("NAME", name), reason, options)
