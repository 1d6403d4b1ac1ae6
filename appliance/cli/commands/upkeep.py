"""The `appliance upgrade`, `appliance passwords` and `appliance audit` commands."""

from typing import Annotated

import typer

from appliance.cli.options import Output, RunOptions, run_options, seconds_ago
from appliance.cli.term.exits import Code, CommandError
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
    options: RunOptions,
    names: Annotated[
        list[str] | None, typer.Argument(metavar="ROLE", help="Change only these roles' passwords, like --user.")
    ] = None,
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
            "--user",
            "-U",
            metavar="ROLE",
            help="Change only the password of this declared role. The old one stops working; get the new one from "
            "`appliance dsn --user ROLE`. Can be repeated.",
        ),
    ] = None,
) -> None:
    """Generate new passwords for replication and rewind, or for a role.

    Run this on the primary's host. Existing connections stay open. Offline members fetch the new passwords when they
    reconnect. `appliance dsn --user ROLE` prints a role's new password.

    The primary sets a declared role's generated password back within 30 s of ALTER ROLE. To choose a password yourself,
    first run `appliance config set roles.ROLE.password=null`, and then use ALTER ROLE. The password of
    `bootstrap.application` is not set back; --application replaces it.
    """
    from appliance.cli.handlers.passwords import rotate

    rotate(application, [*(names or ()), *(user or ())], options)


def audit(
    since: Annotated[
        str | None, typer.Option(metavar="TIME", help="Show records since this time, or no older than this duration.")
    ] = None,
    limit: Annotated[int, typer.Option(metavar="N", min=1, max=1000, help="Show at most this many records.")] = 100,
    kind: Annotated[str, typer.Option(metavar="KIND", help="Show all records, or only changes or denials.")] = "all",
    output: Output = Format.TABLE,
) -> None:
    """Show the changes and denials on all members.

    Each record names the token, the certificate or the user behind sudo. This needs the admin scope.
    """
    from appliance.cli.handlers.audit import audit

    if kind not in {"all", "changes", "denials"}:
        raise CommandError(Code.USAGE, f"--kind: {kind!r} is not one of all, changes, denials")
    audit(None if since is None else seconds_ago("--since", since), limit, kind, output)
