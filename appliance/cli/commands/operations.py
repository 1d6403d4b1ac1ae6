"""The `appliance operations` and `appliance schedule` commands, which track switchovers, restarts and the like."""

from typing import Annotated

import typer

from appliance.cli.options import Output, RunOptions, run_options, timeout_of
from appliance.cli.term.output import Format

app = typer.Typer(help="Track or cancel operations, such as switchovers.", no_args_is_help=True)
schedule = typer.Typer(help="List or cancel scheduled switchovers and restarts.", no_args_is_help=True)


@app.command("list")
def list_operations(output: Output = Format.TABLE) -> None:
    """List the last 50 operations, newest first.

    Includes scheduled, running and finished operations.
    """
    from appliance.cli.handlers import history

    history.operations(output)


@app.command()
def show(
    operation: Annotated[
        str, typer.Argument(metavar="ID", help="Operation ID, as listed by `appliance operations list`.")
    ],
    output: Output = Format.TABLE,
) -> None:
    """Show an operation and its phases."""
    from appliance.cli.handlers import history

    history.operation(operation, output)


@app.command()
def wait(
    operation: Annotated[
        str, typer.Argument(metavar="ID", help="Operation ID, as listed by `appliance operations list`.")
    ],
    timeout: Annotated[
        str | None,
        typer.Option(metavar="DURATION", help="Stop waiting after this time. Default: after 60s without progress."),
    ] = None,
    output: Output = Format.TABLE,
) -> int:
    """Wait for an operation to finish.

    Returns exit code 1 if the operation failed or was cancelled, or exit code 5 if it has not finished before the
    timeout.
    """
    from appliance.cli.handlers import history
    from appliance.cli.handlers.operation import wait

    return wait(history.operation_id(operation), timeout_of(timeout, "60s"), output)


@app.command()
@run_options()
def cancel(
    options: RunOptions,
    operation: Annotated[
        str, typer.Argument(metavar="ID", help="Operation ID, as listed by `appliance operations list`.")
    ],
) -> None:
    """Cancel a scheduled or running operation.

    No further steps are started. A switchover that has already stopped the primary runs to completion.
    """
    from appliance.cli.handlers import history, restart

    restart.cancel(history.operation_id(operation), options)


@schedule.command("list")
def list_scheduled(output: Output = Format.TABLE) -> None:
    """List the operations scheduled with --at, earliest first."""
    from appliance.cli.handlers import history

    history.scheduled(output)


@schedule.command("cancel")
@run_options()
def cancel_scheduled(
    options: RunOptions,
    operation: Annotated[
        str, typer.Argument(metavar="ID", help="Operation ID, as listed by `appliance schedule list`.")
    ],
) -> None:
    """Cancel a scheduled operation."""
    from appliance.cli.handlers import history, restart

    restart.cancel(history.operation_id(operation), options)
