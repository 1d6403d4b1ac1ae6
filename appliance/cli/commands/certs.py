"""The `appliance certs` commands, which manage the cluster's CA and its members' certificates as local files."""

from typing import Annotated

import typer

from appliance.cli.options import Output
from appliance.cli.term.output import Format

app = typer.Typer(help="Manage TLS certificates and their authority (CA).", no_args_is_help=True)
rotate_ca_app = typer.Typer(help="Replace the CA without downtime.", no_args_is_help=True)
app.add_typer(rotate_ca_app, name="rotate-ca")

AuthorityDirectory = Annotated[
    str, typer.Option("--dir", metavar="DIR", help="Use this directory for ca.crt and ca.key.")
]
ValidFor = Annotated[
    str,
    typer.Option("--valid-for", metavar="DURATION", help="Set the certificate's lifetime, such as 12h, 90d or 10y."),
]
IgnoreLinks = Annotated[
    bool,
    typer.Option(
        "--ignore-links", help="Go on although a linked peer has not recorded the new CA. That link must be replaced."
    ),
]


@app.command()
def init(
    cluster: Annotated[str, typer.Option(metavar="NAME", help="Create the CA for this cluster, as named in node.yml.")],
    directory: AuthorityDirectory,
    valid_for: ValidFor = "10y",
) -> None:
    """Create the cluster's certificate authority (CA).

    Writes ca.crt, which every node must trust, and ca.key, which signs member certificates. Keep ca.key secret.
    """
    from appliance.cli.handlers import certs

    certs.init(cluster, directory, valid_for)


@app.command()
def issue(
    member: Annotated[
        str, typer.Argument(metavar="MEMBER", help="Issue the certificate for this member, as named in its node.yml.")
    ],
    directory: AuthorityDirectory,
    host: Annotated[
        list[str] | None,
        typer.Option(
            metavar="HOST",
            help="Include this host name or IP address of the member's PostgreSQL. Can be repeated. Default: the "
            "member name.",
        ),
    ] = None,
    valid_for: ValidFor = "365d",
    out: Annotated[str, typer.Option(metavar="DIR", help="Write the files to this directory. Default: --dir.")] = "",
    replace: Annotated[
        bool, typer.Option("--replace", help="Overwrite MEMBER.crt and MEMBER.key if they exist.")
    ] = False,
    ignore_links: IgnoreLinks = False,
) -> None:
    """Issue a private key and a certificate for a member.

    Writes MEMBER.key and MEMBER.crt.
    """
    from appliance.cli.handlers import certs

    certs.issue(member, host or [], directory, valid_for, out, replace=replace, ignore_links=ignore_links)


@app.command()
def show(
    files: Annotated[
        list[str] | None,
        typer.Argument(metavar="FILE", help="Read these certificate files. Default: this node's certificate and CA."),
    ] = None,
    output: Output = Format.TABLE,
) -> None:
    """Show each certificate's issuer, expiry and renewal date."""
    from appliance.cli.handlers import certs

    certs.show(files or [], output)


@app.command()
def renew(ignore_links: IgnoreLinks = False) -> None:
    """Renew this node's certificate now.

    A host without the CA key asks a member that has it. Nodes also renew automatically. No restart is needed.
    """
    from appliance.cli.handlers import certs

    certs.renew(ignore_links=ignore_links)


@rotate_ca_app.command()
def begin(directory: AuthorityDirectory, valid_for: ValidFor = "10y") -> None:
    """Create a new CA and keep trusting the old one.

    The new CA signs all certificates from now on, and ca.crt contains both CAs. Next, copy ca.crt to every node,
    reissue or renew every member's certificate, and run `appliance certs rotate-ca finish`.
    """
    from appliance.cli.handlers import certs

    certs.begin_rotation(directory, valid_for)


@rotate_ca_app.command()
def finish(
    directory: AuthorityDirectory,
    leave_out: Annotated[
        list[str] | None,
        typer.Option(
            metavar="MEMBER",
            help="Skip the check for this member. It is locked out if it still depends on the old CA. Can be repeated.",
        ),
    ] = None,
    unasked: Annotated[
        bool, typer.Option("--unasked", help="Check only the files in --dir, without contacting the cluster.")
    ] = False,
    ignore_links: IgnoreLinks = False,
) -> None:
    """Remove the old CA from ca.crt.

    Fails with exit code 4 while a member still depends on the old CA or has not reported its certificate. Afterwards,
    copy ca.crt to every node.
    """
    from appliance.cli.handlers import certs

    certs.finish_rotation(directory, leave_out or [], unasked=unasked, ignore_links=ignore_links)
