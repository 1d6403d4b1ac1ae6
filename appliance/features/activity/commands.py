"""The `appliance activity` commands."""

from typing import Annotated

import typer

from appliance.cli.options import Output, Reason, RunOptions, named, run_options, seconds_ago, time_of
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
    since: Annotated[
        str | None,
        typer.Option(
            metavar="TIME", help="Rank the slowest queries since this time or duration, such as 1h or 14:05Z."
        ),
    ] = None,
    until: Annotated[
        str | None, typer.Option(metavar="TIME", help="With --since: end the range at this time. Default: now.")
    ] = None,
    user: Annotated[
        str | None,
        typer.Option("--user", "-U", metavar="ROLE", help="With --since: rank only this database user's queries."),
    ] = None,
    database: Annotated[
        str | None,
        typer.Option(
            "--dbname", "--database", "-d", metavar="NAME", help="With --since: rank only this database's queries."
        ),
    ] = None,
    limit: Annotated[
        int | None, typer.Option(metavar="N", min=1, max=100, help="With --since: show this many queries. Default: 10.")
    ] = None,
    member: Annotated[str | None, typer.Option(metavar="NAME", help="Show only this member.")] = None,
    output: Output = Format.TABLE,
) -> int:
    """Show sessions, locks and the slowest queries.

    This shows the load by wait, the blocker trees, the old transactions and who holds the connections. For the
    slowest queries of the last hour, run `appliance activity --since 1h`. It needs a token. Statements are shown only
    with scope admin, and those of the past only with --since and pg_stat_statements.
    """
    from appliance.features.activity import cli

    ranking = {"--since": since, "--until": until, "--user": user, "--dbname": database, "--limit": limit}
    given = [option for option, value in ranking.items() if value is not None]
    if context.invoked_subcommand is not None:
        if given:  # an ignored --user would widen a termination
            raise CommandError(Code.USAGE, f"{given[0]} does not apply before `{context.invoked_subcommand}`")
        return cli.expect_no_options(context.invoked_subcommand, at, member)
    if given and since is None:
        raise CommandError(Code.USAGE, f"{given[0]} needs --since, as in `appliance activity --since 1h`")
    if since is not None:
        if at is not None:
            raise CommandError(Code.USAGE, "give either --at for one moment, or --since for a range")
        filters = {
            **cli.selectors(user, database, None),
            "member": named("--member", member),
            "limit": str(limit or 10),
        }
        until_s = 0.0 if until is None else seconds_ago("--until", until)
        return cli.rank(seconds_ago("--since", since), until_s, filters, output)
    at_s = None if at is None else time_of("--at", at, sign="-").timestamp()
    return cli.show(at_s, named("--member", member), output)


@app.command()
@run_options()
def cancel(options: RunOptions, pid: _Pid, member: _Member = None, began: _Began = None, reason: Reason = "") -> int:
    """Cancel the running statement of a session."""
    from appliance.features.activity import cli

    return cli.signal(
        "cancel", {"pid": pid, "member": named("--member", member), "began": began, "reason": reason}, options
    )


@app.command()
@run_options()
def terminate(
    options: RunOptions,
    pid: Annotated[
        int | None, typer.Argument(metavar="[PID]", min=1, max=2**31 - 1, help="Process ID of the session.")
    ] = None,
    user: Annotated[
        str | None,
        typer.Option("--user", "-U", metavar="ROLE", help="Select the sessions of this database user."),
    ] = None,
    database: Annotated[
        str | None,
        typer.Option("--dbname", "--database", "-d", metavar="NAME", help="Select the sessions in this database."),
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
        return cli.signal("terminate", {**body, "pid": pid, "began": began}, options)
    if began is not None:
        raise CommandError(Code.USAGE, "--began needs a PID")
    return cli.terminate_selected({**body, **selectors}, options)
