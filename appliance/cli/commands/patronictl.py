"""Command and option names from patronictl, accepted for compatibility and hidden from the command list.

Unlike in patronictl, the cluster name is always optional.
"""

from collections.abc import Sequence
from typing import Annotated

import typer

from appliance.cli.options import Cluster, Output, RunOptions, named, one_of, seconds, split_global
from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.output import Format

_FORCE = {"--force": "--yes"}
_ROLE = {"-r": "--role"}
_FORMAT = {"-f": "--output", "--format": "--output"}
_OPTIONS = {
    "switchover": {**_FORCE, "--candidate": "--to", "--leader": "--from", "--primary": "--from"},
    "failover": {**_FORCE, "--candidate": "--to"},
    "restart": {**_FORCE, **_ROLE, "--pg-version": "--below-version"},
    "reload": {**_FORCE, **_ROLE},
    "dsn": {**_ROLE, "-m": "--member"},
    "reinit": _FORCE,
    "promote-cluster": _FORCE,
    "demote-cluster": _FORCE,
    "pause": {"--wait": "--yes"},
    "resume": {"--wait": "--yes"},
    "history": _FORMAT,
    "list": _FORMAT,
}
_COMMANDS = {*_OPTIONS, "topology", "show-config", "edit-config", "flush", "query", "version"}
_UNSUPPORTED_COMMANDS = {
    "remove": "there is no DCS to remove a cluster from; stop its nodes and delete their state directories, or use"
    " `appliance members remove MEMBER` for one member",
}
_UNSUPPORTED_OPTIONS = {
    "--site": "use --zone within a cluster, or `appliance site switchover --to SITE` between linked clusters",
}

_Watch = Annotated[bool, typer.Option("-W", help="Repeat every 2 seconds until interrupted.")]
_Every = Annotated[str, typer.Option("--watch", "-w", metavar="SECONDS", help="Repeat at this interval.")]


def _interval_s(watch: bool, every: str) -> float | None:
    return seconds("--watch", every, at_least_s=0.1) if every else 2.0 if watch else None


def translated(arguments: Sequence[str]) -> list[str]:
    """Replace patronictl's option names with ours. The global options must already be at the front."""
    at = len(arguments) - len(split_global(arguments)[1])
    command = "".join(arguments[at : at + 1])
    if command in _UNSUPPORTED_COMMANDS:
        raise CommandError(Code.USAGE, f"{command}: {_UNSUPPORTED_COMMANDS[command]}")
    ours, parts = _OPTIONS.get(command, {}), [argument.partition("=") for argument in arguments[at:]]
    for name, _, _ in parts if command in _COMMANDS else ():
        if name in _UNSUPPORTED_OPTIONS:
            raise CommandError(Code.USAGE, f"{name}: {_UNSUPPORTED_OPTIONS[name]}")
    return [*arguments[:at], *(ours.get(name, name) + sign + value for name, sign, value in parts)]


def list_members(
    _cluster: Cluster = "",
    watch: _Watch = False,
    every: _Every = "",
    timestamp: Annotated[bool, typer.Option("--timestamp", "-t", help="Print the local time first.")] = False,
    _extended: Annotated[
        bool, typer.Option("--extended", "-e", help="Accepted for compatibility; has no effect.")
    ] = False,
    output: Output = Format.TABLE,
) -> int:
    """Show the cluster status, like `appliance status`."""
    from appliance.cli.handlers import status

    if interval_s := _interval_s(watch, every):
        return status.watch(output, interval_s, timestamp=timestamp)
    return status.status(output, exit_code=False, timestamp=timestamp)


def topology(
    _cluster: Cluster = "",
    watch: _Watch = False,
    every: _Every = "",
    output: Output = Format.TABLE,
) -> int:
    """Show the members as a replication tree, each below its upstream."""
    from appliance.cli.handlers import status

    if interval_s := _interval_s(watch, every):
        return status.watch(output, interval_s, status.topology)
    return status.status(output, exit_code=False, draw=status.topology)


def show_config(_cluster: Cluster = "", output: Output = Format.YAML) -> None:
    """Print the cluster configuration without its version.

    The output is valid input for `appliance edit-config --replace`.
    """
    from appliance.cli.handlers import config

    config.show_document(output)


def edit_config(
    _cluster: Cluster = "",
    settings: Annotated[
        list[str] | None, typer.Option("--set", "-s", metavar="KEY=VALUE", help="Change this setting. Can be repeated.")
    ] = None,
    parameters: Annotated[
        list[str] | None,
        typer.Option(
            "--pg", "-p", metavar="PARAMETER=VALUE", help="Change this PostgreSQL parameter. Can be repeated."
        ),
    ] = None,
    apply: Annotated[str, typer.Option(metavar="FILE", help="Merge the settings from this file.")] = "",
    replace: Annotated[str, typer.Option(metavar="FILE", help="Replace the whole configuration with this file.")] = "",
    quiet: Annotated[bool, typer.Option("--quiet", "-q", help="Do not list the changed settings.")] = False,
    yes: Annotated[bool, typer.Option("--force", "--yes", "-y", help="Do not ask for confirmation.")] = False,
    output: Output = Format.TABLE,
) -> None:
    """Change the cluster configuration, like `appliance config`.

    Without --set, --pg, --apply or --replace, opens an editor.
    """
    from appliance.cli.handlers import config

    options = RunOptions(yes, False, True, 0.0, output, quiet)
    given = [*(settings or ()), *(f"postgresql.parameters.{pair}" for pair in parameters or ())]
    if given or apply or replace:
        config.combine(replace, apply, given, options)
    else:
        config.edit("", options)


def flush(
    cluster_or_event: Annotated[
        str, typer.Argument(help="Cluster name, member name, or the operation to cancel: restart or switchover.")
    ] = "",
    member_or_event: Annotated[str, typer.Argument(help="Member name, or the operation to cancel.")] = "",
    rest: Annotated[list[str] | None, typer.Argument(help="More member names, then the operation to cancel.")] = None,
    role: Annotated[
        str, typer.Option("--role", "-r", metavar="ROLE", help="Cancel only restarts of members with this role.")
    ] = "",
    yes: Annotated[bool, typer.Option("--force", "--yes", "-y", help="Do not ask for confirmation.")] = False,
    output: Output = Format.TABLE,
) -> None:
    """Cancel all scheduled restarts or switchovers.

    The syntax is `appliance flush [CLUSTER] [MEMBER]... restart|switchover`.
    """
    from appliance.cli.handlers.restart import flush

    flush([cluster_or_event, member_or_event, *(rest or ())], role, RunOptions(yes, False, True, 0.0, output))


def query(
    _cluster: Cluster = "",
    command: Annotated[str | None, typer.Option("--command", "-c", metavar="SQL", help="Run this SQL.")] = None,
    file: Annotated[
        str | None, typer.Option("--file", "-f", metavar="FILE", help="Run the SQL in this file, or - for stdin.")
    ] = None,
    role: Annotated[
        str | None,
        typer.Option("--role", "-r", metavar="ROLE", help="Use a member with this role: primary, standby or any."),
    ] = None,
    member: Annotated[str | None, typer.Option("--member", "-m", metavar="MEMBER", help="Use this member.")] = None,
    user: Annotated[str, typer.Option("--user", "--username", "-U", metavar="USER", help="Connect as this user.")] = "",
    password: Annotated[bool, typer.Option("--password", help="Prompt for the password.")] = False,
    database: Annotated[str, typer.Option("--dbname", "-d", metavar="NAME", help="Connect to this database.")] = "",
    form: Annotated[
        str,
        typer.Option("--format", "--output", "-o", metavar="FORMAT", help="Print tsv, pretty (a table), json or yaml."),
    ] = "tsv",
    delimiter: Annotated[
        str, typer.Option(metavar="TEXT", help="Separate tsv columns with this instead of a tab.")
    ] = "",
    watch: _Watch = False,
    every: _Every = "",
) -> None:
    """Run SQL on the primary or another member.

    Prints the result of the last statement. On a member's host, the default user is that of `bootstrap.application`.
    libpq's environment variables and ~/.pgpass apply. Fails with exit code 1 if the SQL fails.
    """
    from appliance.cli.handlers import query as handler

    output = one_of("--format", Format, "table" if form == "pretty" else form)
    asked = handler.Query(handler.statements(command, file), named("--member", member), role, output, delimiter or "\t")
    handler.query(asked, handler.Login(user, database, password), _interval_s(watch, every))
