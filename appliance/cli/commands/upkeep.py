"""`appliance upgrade` and `appliance passwords`."""

from typing import Annotated

import typer

from appliance.cli.options import DryRun, Output, Timeout, Yes, seconds
from appliance.cli.output import Format

upgrade = typer.Typer(help="Another version of the appliance.", no_args_is_help=True)
passwords = typer.Typer(help="The passwords that the appliance has made.", no_args_is_help=True)


@upgrade.command()
def check(output: Output = Format.TABLE) -> int:
    """Whether a node may be restarted now with the version of this command. 4: it may not."""
    from appliance.cli.upgrade import check

    return check(output)


@passwords.command()
def rotate(
    application: Annotated[bool, typer.Option("--application", help="The application's too; see `dsn`.")] = False,
    yes: Yes = False,
    dry_run: DryRun = False,
    timeout: Timeout = "30s",
    output: Output = Format.TABLE,
) -> int:
    """New passwords for replication and rewind, on the primary's host. Connections that stand go on."""
    from appliance.cli.change import Manner
    from appliance.cli.passwords import rotate

    return rotate(application, Manner(yes, dry_run, True, seconds("--timeout", timeout), output))
