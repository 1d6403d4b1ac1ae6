"""The `appliance activity` commands."""

from typing import Annotated

import typer

from appliance.cli.options import Output, Reason, RunOptions, named, run_options, time_of
from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.output import Format

app = typer.Typer()
_Pid = Annotated[int, typer.Argument(metavar="PID", min=1, max=2**31 - 1, help="Process ID of the session.")]
_Member = Annotated[
    str | None, typer.Option(metavar="NAME", help="Use the session on this member. Default: the primary.")
]
_Began = Annotated[
    int | None,
    typer.Option(metavar="SECONDS", min=0, help="Refuse unless the session's transaction began at this Unix time."),
]


@app.callback(invoke_without_command=True)
def show(
    context: typer.Context,
    at: Annotated[
        str | None, typer.Option(metavar="TIME", help="Show a time of the last 24 hours, such as -10min or 14:05Z.")
    ] = None,
    member: Annotated[str | None, typer.Option(metavar="NAME", help="Show only this member.")] = None,
    output: Output = Format.TABLE,
) -> int:
    """Show what the sessions do, and who blocks whom.

    This shows the load by wait, the blocker trees, the old transactions and who holds the connections. It needs a
    token. Statements are shown only for the present, and only with scope admin.
    """
    from appliance.features.activity import cli

    if context.invoked_subcommand is not None:
        return cli.expect_no_options(context.invoked_subcommand, at, member)
    at_s = None if at is None else time_of("--at", at, sign="-").timestamp()
    return cli.show(at_s, named("--member", member), output)


@app.command()
@run_options()
def cancel(manner: RunOptions, pid: _Pid, member: _Member = None, began: _Began = None, reason: Reason = "") -> int:
    """Cancel the running statement of a session."""
    from appliance.features.activity import cli

    return cli.signal(
        "cancel", {"pid": pid, "member": named("--member", member), "began": began, "reason": reason}, manner
    )


@app.command()
@run_options()
def terminate(
    manner: RunOptions,
    pid: Annotated[
        int | None, typer.Argument(metavar="[PID]", min=1, max=2**31 - 1, help="Process ID of the session.")
    ] = None,
    user: Annotated[
        str | None, typer.Option("--user", "--role", metavar="ROLE", help="Select the sessions of this database user.")
    ] = None,
    database: Annotated[
        str | None, typer.Option("--dbname", "--database", metavar="NAME", help="Select the sessions in this database.")
    ] = None,
    query_id: Annotated[
        int | None,
        typer.Option(metavar="ID", min=-(2**63), max=2**63 - 1, help="Select the sessions that now run this query."),
    ] = None,
    member: _Member = None,
    began: _Began = None,
    reason: Reason = "",
) -> int:
    """Terminate sessions, and roll back their transactions.

    Name one session by its PID, or select the client sessions that match all of --user, --dbname and --query-id.
    Only the primary's sessions are selected; for those on a standby, repeat the command with --member.
    A selection never includes replication or the appliance's own sessions, nor one that began after the confirmation.
    """
    from appliance.features.activity import cli

    body = {"member": named("--member", member), "reason": reason}
    selectors = cli.selectors(user, database, query_id)
    if (pid is None) == (not selectors):
        raise CommandError(Code.USAGE, "give either a PID, or at least one of --user, --dbname and --query-id")
    if pid is not None:
        return cli.signal("terminate", {**body, "pid": pid, "began": began}, manner)
    if began is not None:
        raise CommandError(Code.USAGE, "--began needs a PID")
    return cli.terminate_selected({**body, **selectors}, manner)
