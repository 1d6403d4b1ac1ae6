"""`appliance verify` and `appliance repair`."""

from typing import Annotated

import typer

from appliance.cli.options import (
    Reason,
    RunOptions,
    Wait,
    bytes_of,
    named,
    run_options,
)
from appliance.cli.restore_options import accepted

_Members = Annotated[list[str] | None, typer.Argument(metavar="[MEMBER]...", help="Take only these. Default: all.")]


@run_options("7d", wait=Wait, asks=False)
def verify(
    options: RunOptions,
    members: _Members = None,
    rate: Annotated[
        str | None,
        typer.Option(metavar="SIZE", help="Read this much per second; 0 for no limit. Default: integrity.rate."),
    ] = None,
    amcheck: Annotated[bool, typer.Option("--amcheck", help="Also check tables and indexes with pg_amcheck.")] = False,
    accept_loss: Annotated[
        bool, typer.Option("--accept-loss", help="Forget that earlier damage may have reached all members.")
    ] = False,
    reason: Reason = "",
) -> int:
    """Find damaged pages.

    Each member checks the checksums of all its pages. A comparison of the members finds zeroed, missing, stale
    and changed pages. Any damage, or a member that could not be checked, gives exit code 1.
    """
    from appliance.features.integrity import cli

    rate_bytes = None if rate is None else bytes_of("--rate", rate.removesuffix("/s"))
    body = {
        "members": [named("MEMBER", each) for each in members or ()],
        "rate_bytes": rate_bytes,
        "amcheck": amcheck,
        "accept_loss": accept_loss,
        "reason": reason,
    }
    return cli.run("verify", "verifications", body, options)


@run_options("24h", wait=Wait)
def repair(
    manner: RunOptions,
    members: _Members = None,
    source: Annotated[
        str | None, typer.Option(metavar="MEMBER", help="Take this member's version where the members differ.")
    ] = None,
    file: Annotated[
        list[str] | None, typer.Option(metavar="PATH", help="Repair only this file, as verify lists it. Repeatable.")
    ] = None,
    reason: Reason = "",
) -> int:
    """Replace damaged pages from a sound copy.

    It takes the pages that `verify` has found from another member, or else from a backup. Each damaged member restarts
    in turn, and a primary switches over first. A page that stays damaged gives exit code 1.
    """
    from appliance.features.integrity import cli

    body = {"members": [named("MEMBER", each) for each in members or ()], "reason": reason}
    options = accepted(source=None if source is None else named("--source", source), files=file)
    return cli.run("repair", "repairs", {**body, **options}, manner)
