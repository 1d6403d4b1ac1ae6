"""`appliance reload`."""

from typing import Annotated

import typer

from appliance.cli.options import Reason, RunOptions, Wait, named, run_options


@run_options("60s", wait=Wait)
def reload(
    options: RunOptions,
    members: Annotated[
        list[str] | None, typer.Argument(metavar="MEMBER", help="Reload these members. Default: all members.")
    ] = None,
    role: Annotated[
        str, typer.Option(metavar="ROLE", help="Reload only members with this role: primary or standby.")
    ] = "",
    reason: Reason = "",
) -> int:
    """Reload PostgreSQL's configuration files and node.yml.

    Use this after editing files by hand. Only `tags` and `postgresql.parameters` are reloaded from node.yml; its other
    settings require a restart of the node process. Changes made with `appliance config` need no reload.
    """
    from appliance.cli.handlers.operation import ChangeRequest, carry_out
    from appliance.cli.handlers.restart import role_of, without_cluster

    names = without_cluster([named("MEMBER", name) for name in members or ()])
    only = role_of(role)
    question = f"Reload the configuration files on {', '.join(names) or 'all members'}{only and f' with role {only}'}?"
    body = {"members": list(names), "reason": reason, "role": only}
    change = ChangeRequest("reload", "/api/v1/reloads", body, question)
    return carry_out(change, options)
