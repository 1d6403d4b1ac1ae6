"""The `appliance contexts` commands, which save connection settings for remote clusters under a name."""

from typing import Annotated

import typer

from appliance.cli.options import Output
from appliance.cli.term.output import Format

app = typer.Typer(help="Save and select connection settings for remote clusters.", no_args_is_help=True)

_Name = Annotated[str, typer.Argument(metavar="NAME", help="Name of the context.")]


@app.command("list")
def listed(output: Output = Format.TABLE) -> None:
    """List the saved contexts and mark the current one."""
    from appliance.cli.client import contexts

    contexts.listed(output)


@app.command()
def add(
    name: _Name,
    urls: Annotated[
        str, typer.Argument(metavar="URL[,URL...]", help="Connect to these node APIs, such as http://10.0.0.11:8008.")
    ],
    token_file: Annotated[str, typer.Option(metavar="FILE", help="Read the API token from this file.")] = "",
    ca: Annotated[
        str, typer.Option(metavar="FILE", help="Verify HTTPS connections with this copy of the cluster's ca.crt.")
    ] = "",
) -> None:
    """Save a cluster's API URLs and credentials as a context.

    Replaces a context with the same name. If no context is selected and this host has no node, it becomes current.
    """
    from appliance.cli.client import contexts
    from appliance.cli.client.target import node_url

    for url in filter(str.strip, urls.split(",")):
        node_url(url, "URL")
    contexts.add(name, urls, token_file, ca)


@app.command()
def use(name: _Name) -> None:
    """Select the current context.

    Commands use it unless --api, --config or $APPLIANCE_CONTEXT is given. Pass `none` as NAME to return to this host's
    node.
    """
    from appliance.cli.client import contexts

    contexts.use(name)


@app.command()
def remove(name: _Name) -> None:
    """Delete a saved context."""
    from appliance.cli.client import contexts

    contexts.remove(name)
