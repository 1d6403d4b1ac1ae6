"""The `appliance operations` commands, which track requested operations such as switchovers and restarts."""

from typing import Annotated

import typer

from appliance.cli.options import DryRun, Output, Timeout, Yes, seconds
from appliance.cli.output import Format

app = typer.Typer(help="Track or cancel operations such as switchovers and restarts.", no_args_is_help=True)


@app.command("list")
def list_operations(output: Output = Format.TABLE) -> int:
    """List the last 50 operations, newest first.

    Includes scheduled, running and finished operations.
    """
    from appliance.cli import reads

    return reads.operations(output)


@app.command()
def show(
    operation: Annotated[
        str, typer.Argument(metavar="ID", help="Operation ID, as listed by `appliance operations list`.")
    ],
    output: Output = Format.TABLE,
) -> int:
    """Show an operation and its phases."""
    from appliance.cli import reads

    return reads.operation(operation, output)


@app.command()
def wait(
    operation: Annotated[
        str, typer.Argument(metavar="ID", help="Operation ID, as listed by `appliance operations list`.")
    ],
    timeout: Timeout = "60s",
    output: Output = Format.TABLE,
) -> int:
    """Wait for an operation to finish.

    Returns exit code 1 if the operation failed or was cancelled, or exit code 5 if it has not finished before the
    timeout.
    """
    from appliance.cli import reads
    from appliance.cli.change import wait

    return wait(reads.operation_id(operation), seconds("--timeout", timeout), output)


@app.command()
def cancel(
    operation: Annotated[
        str, typer.Argument(metavar="ID", help="Operation ID, as listed by `appliance operations list`.")
    ],
    yes: Yes = False,
    dry_run: DryRun = False,
    output: Output = Format.TABLE,
) -> int:
    """Cancel a scheduled or running operation.

    No further steps are started. A switchover that has already stopped the primary runs to completion.
    """
    from appliance.cli import reads, work
    from appliance.cli.change import Manner

    return work.cancel(reads.operation_id(operation), Manner(yes, dry_run, True, 0.0, output))
