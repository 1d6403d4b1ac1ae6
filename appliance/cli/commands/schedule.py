"""The `appliance schedule` commands, which list and cancel operations that were scheduled with --at."""

from typing import Annotated

import typer

from appliance.cli.options import Output, RunOptions, run_options
from appliance.cli.term.output import Format

app = typer.Typer(help="List or cancel scheduled switchovers and restarts.", no_args_is_help=True)


@app.command("list")
def list_scheduled(output: Output = Format.TABLE) -> int:
    """List the operations scheduled with --at, earliest first."""
    from appliance.cli.handlers import history

    return history.scheduled(output)


@app.command()
@run_options()
def cancel(
    manner: RunOptions,
    operation: Annotated[
        str, typer.Argument(metavar="ID", help="Operation ID, as listed by `appliance schedule list`.")
    ],
) -> int:
    """Cancel a scheduled operation."""
    from appliance.cli.handlers import history, restart

    return restart.cancel(history.operation_id(operation), manner)
