"""Top-level commands for diagnostics and integration: logs, psql, report, check and completion."""

from typing import Annotated, Literal

import typer

from appliance.cli.options import AllContexts, Output, bytes_of, named, seconds_ago
from appliance.cli.term.output import Format


def logs(
    names: Annotated[
        list[str] | None, typer.Argument(metavar="MEMBER", help="Show only these members' lines, like --member.")
    ] = None,
    members: Annotated[
        list[str] | None,
        typer.Option(
            "--member",
            metavar="MEMBER",
            help="Show only this member's lines. Can be repeated.",
        ),
    ] = None,
    level: Annotated[
        str, typer.Option(metavar="LEVEL", help="Show lines of this level or higher: debug, info, warning or error.")
    ] = "info",
    since: Annotated[
        str, typer.Option(metavar="TIME", help="Show lines since this time, or no older than this duration.")
    ] = "1h",
    postgres: Annotated[
        bool, typer.Option("--postgres", help="Show PostgreSQL's log instead. It needs the scope admin.")
    ] = False,
    follow: Annotated[bool, typer.Option("--follow", "-f", help="Print new lines until interrupted.")] = False,
    output: Output = Format.TABLE,
) -> int:
    """Show the logs of all nodes, or of PostgreSQL.

    Each node keeps its last 2000 lines in memory. For PostgreSQL's errors, run
    `appliance logs --postgres --level error`.
    """
    from appliance.cli.handlers.logs import logs

    selected = [named("MEMBER", name) for name in names or ()] + [named("--member", name) for name in members or ()]
    return logs(selected, level, seconds_ago("--since", since), follow, output, postgres=postgres)


def psql(
    arguments: Annotated[
        list[str] | None,
        typer.Argument(
            metavar="PSQL_ARGS", help="Pass these to psql, such as -c SQL, -f FILE, -At, -d NAME or a database name."
        ),
    ] = None,
    user: Annotated[
        str | None,
        typer.Option(
            "--user",
            "-U",
            metavar="ROLE",
            help="Log in as this role. A declared role's generated password is supplied.",
        ),
    ] = None,
    role: Annotated[
        str,
        typer.Option(
            "--role",
            "-r",
            metavar="ROLE",
            help="Connect to the primary (rw), preferably to a standby (ro), only to a standby (standby), or to any "
            "member (any).",
        ),
    ] = "rw",
    superuser: Annotated[
        bool,
        typer.Option(
            "--superuser", help="Connect as postgres over this host's Unix socket. On a standby, add `--role any`."
        ),
    ] = False,
) -> None:
    """Open psql on the primary or a standby.

    Connects as the application user from `bootstrap.application` in node.yml, unless you name another. Run this on a
    member's host. Every other option goes to psql, and so does everything after `--`. The exit code is psql's.

    The application user cannot create roles or databases. Declare them with `appliance config set`, or use --superuser.
    """
    from appliance.cli.handlers.psql import psql

    psql(role, superuser, user, arguments or [])


def report(
    file: Annotated[
        str,
        typer.Option(
            metavar="FILE", help="Write to this file. Default: appliance-report-TIME.zip in the current directory."
        ),
    ] = "",
    with_statements: Annotated[
        bool,
        typer.Option(
            "--with-statements", help="Keep statements and values in PostgreSQL's log. They may contain passwords."
        ),
    ] = False,
    output: Output = Format.TABLE,
) -> None:
    """Collect diagnostics in a ZIP file for troubleshooting.

    The file contains the cluster's state, history, configuration and node logs, and this host's node.yml and PostgreSQL
    log. Passwords, tokens and keys are left out, and so are the statements and values in PostgreSQL's log.
    """
    from appliance.cli.handlers.support_bundle import report

    report(file, output, with_statements=with_statements)


def check(
    command: typer.Context,
    member: Annotated[
        str,
        typer.Argument(metavar="MEMBER", help="Check only this member. Default: the whole cluster."),
    ] = "",
    warning_lag: Annotated[
        str,
        typer.Option(
            metavar="SIZE", help="Report WARNING at this replication lag, such as 100MB. 0 disables the threshold."
        ),
    ] = "0",
    critical_lag: Annotated[
        str,
        typer.Option(
            metavar="SIZE", help="Report CRITICAL at this replication lag, such as 1GB. 0 disables the threshold."
        ),
    ] = "0",
    only: Annotated[
        Literal["cluster", "application"] | None,
        typer.Option(
            metavar="SUBJECT", help="Check only the `cluster` or the `application`. Default: the worse of the two."
        ),
    ] = None,
    all_contexts: AllContexts = False,
) -> int:
    """Check the cluster as a Nagios plugin.

    Prints one line with performance data. The exit codes follow the Nagios convention: 0 OK, 1 WARNING, 2 CRITICAL, 3
    UNKNOWN.
    """
    from appliance.cli.handlers.nagios import check, report

    limits = bytes_of("--warning-lag", warning_lag), bytes_of("--critical-lag", critical_lag)
    if only == "application" and any(limits):
        return report("UNKNOWN", "replication lag belongs to the cluster; omit its thresholds or --only", {})
    if all_contexts:
        from appliance.features.fleet import cli as fleet

        return fleet.check(command, member, *limits, only)
    return check(member, *limits, only)


def completion(
    shell: Annotated[str, typer.Argument(metavar="SHELL", help="Print the script for this shell: bash, zsh or fish.")],
) -> None:
    """Print a shell completion script.

    To enable completion in bash, run `eval "$(appliance completion bash)"`.
    """
    from appliance.cli.completion import script

    script(shell)
