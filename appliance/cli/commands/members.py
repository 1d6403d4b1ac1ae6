"""The `appliance members` commands, which list, add, tag and remove cluster members."""

from typing import Annotated

import typer

from appliance.cli.options import Output, Reason, RunOptions, WaitForMember, named, run_options
from appliance.cli.term.output import Format

app = typer.Typer(help="List, add, tag or remove cluster members.", no_args_is_help=True)


@app.command("list")
def list_members(output: Output = Format.TABLE) -> None:
    """List members with their roles, addresses and Raft votes."""
    from appliance.cli.handlers import members

    members.members(output)


@app.command()
def add(
    name: Annotated[str, typer.Argument(metavar="NAME", help="Name of the new member, or of the member to replace.")],
    role: Annotated[
        str,
        typer.Option(
            metavar="ROLE",
            help="Set the role: data (PostgreSQL and a Raft vote), witness (vote only) or learner (PostgreSQL only).",
        ),
    ] = "data",
    valid_for: Annotated[str, typer.Option(metavar="DURATION", help="Expire the join token after this time.")] = "1h",
    output: Output = Format.TABLE,
) -> None:
    """Create a join token for a new or replacement member.

    Prints the `appliance join` command to run on the new host. The token works once. Keep it as secret as a password.

    Every standby is a read replica: see `appliance dsn --role ro`. A learner adds one without changing the Raft quorum.
    """
    from appliance.cli.handlers import join

    join.invite(name, role, valid_for, output)


@app.command()
@run_options()
def tag(
    options: RunOptions,
    member: Annotated[str, typer.Argument(metavar="MEMBER", help="Set the tags on this member.")],
    tags: Annotated[
        list[str],
        typer.Argument(
            metavar="TAG=VALUE...",
            help="Set TAG to VALUE. TAG=null removes the override, so that node.yml applies again.",
        ),
    ],
    reason: Reason = "",
) -> None:
    """Set tags on a member, such as nofailover=true.

    These tags override those in the member's node.yml. No restart is needed.
    """
    from appliance.cli.handlers.maintenance import tag

    tag(named("MEMBER", member), tags, reason, options)


@app.command()
@run_options("60s", wait=WaitForMember)
def remove(
    options: RunOptions,
    member: Annotated[str, typer.Argument(metavar="MEMBER", help="Remove this member.")],
    force: Annotated[
        bool,
        typer.Option(
            "--force", help="Remove the member even if it is still running, or the cluster has no working primary."
        ),
    ] = False,
    reason: Reason = "",
) -> None:
    """Remove a member from the cluster permanently.

    Stop the member's node first. If the cluster has only two voters, use --force while both run and stop the node
    afterwards. The member's data stays on its disk. It can return only with a new join token.
    """
    from appliance.cli.handlers import members

    members.remove(named("MEMBER", member), force, reason, options)
