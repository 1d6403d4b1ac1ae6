"""The `appliance init` command, which writes the files of a new cluster."""

import os
from enum import StrEnum
from pathlib import Path
from typing import Annotated

import typer

from appliance.config.instances import DEFAULT_STATE_DIR, instance_of


class KeyHolders(StrEnum):
    DATA = "data"
    ALL = "all"
    NONE = "none"


def init(
    members: Annotated[
        list[str],
        typer.Argument(
            metavar="NAME=HOST...",
            help="Create this member, at this IP address or host name. HOST:PORT sets its Raft port (default 7400), "
            "with an IPv6 address in brackets. Further hosts after commas are added to its certificate.",
        ),
    ],
    cluster: Annotated[str, typer.Option(metavar="NAME", help="Give the cluster this name.")],
    witness: Annotated[
        list[str] | None,
        typer.Option(metavar="NAME", help="Make this member a witness, which runs no PostgreSQL. Can be repeated."),
    ] = None,
    host: Annotated[
        list[str] | None,
        typer.Option(
            metavar="HOST",
            help="Add this host name or IP address, such as a virtual IP, to every certificate. Can be repeated.",
        ),
    ] = None,
    out: Annotated[
        str, typer.Option(metavar="DIR", help="Create this directory for the files. Default: the cluster's name.")
    ] = "",
    ca_key: Annotated[
        KeyHolders,
        typer.Option(help="Give the CA's private key to these members, so that they renew their own certificates."),
    ] = KeyHolders.DATA,
    state_dir: Annotated[
        str,
        typer.Option(
            metavar="DIR", help="Keep each node's state and certificates here. {name} stands for the member's name."
        ),
    ] = "/var/lib/appliance",
    postgres_port: Annotated[
        int, typer.Option(metavar="PORT", min=1, max=65535, help="Run PostgreSQL on this port.")
    ] = 5432,
    http_port: Annotated[
        int, typer.Option(metavar="PORT", min=1, max=65535, help="Serve the HTTPS API on this port.")
    ] = 8008,
    synchronous_mode_strict: Annotated[
        bool | None,
        typer.Option(
            help="Make commits wait while no standby streams, or let them continue on one disk. Required with two data"
            " nodes; with more, they wait by default.",
            show_default=False,
        ),
    ] = None,
) -> None:
    """Write node.yml and certificates for each host.

    Creates a certificate authority (CA) and one directory per member, ready to copy to its host. Raft, PostgreSQL and
    the HTTP API all use TLS. Contacts no host, and fails with exit code 4 if the output directory exists.

    With --instance NAME, the files are for appliance@NAME.service, with the state in /var/lib/appliance@NAME.

    Example: appliance init --cluster shop pg1=10.0.0.11 pg2=10.0.0.12 pg3=10.0.0.13
    """
    from appliance.cli.handlers.init import plan, write

    instance = instance_of(Path(os.environ.get("APPLIANCE_CONFIG", "")))
    options = plan.Options(
        cluster=cluster,
        witnesses=witness or (),
        shared_hosts=host or (),
        ca_key=ca_key.value,
        state_dir=str(instance.state_dir) if Path(state_dir) == DEFAULT_STATE_DIR else state_dir,
        postgres_port=postgres_port,
        http_port=http_port,
        strict=synchronous_mode_strict,
    )
    write.write(plan.plan(members, options), out or cluster, instance)
