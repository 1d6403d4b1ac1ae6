"""The `appliance config` commands, which manage the cluster configuration and generate proxy configurations."""

from typing import Annotated

import typer

from appliance.cli.options import Output, Reason, RunOptions, run_options
from appliance.cli.term.output import Format

app = typer.Typer(help="Show or change the cluster configuration.", no_args_is_help=True)

_File = Annotated[str, typer.Argument(metavar="FILE", help="Read this YAML or JSON file. Pass - for standard input.")]
_Defaults = Annotated[
    bool, typer.Option("--defaults", help="Include the defaults in force for settings that are not set.")
]
_Version = Annotated[
    int | None,
    typer.Argument(
        metavar="[VERSION]",
        help="Show this version, as listed by `appliance config history`. Default: the current version.",
    ),
]


@app.command()
def show(version: _Version = None, defaults: _Defaults = False, output: Output = Format.TABLE) -> None:
    """Show the cluster configuration.

    Settings that are not listed have their default values. `config apply` reads the output of -o yaml and -o json.
    """
    from appliance.cli.handlers import config

    config.show(version, output, defaults=defaults)


@app.command()
def get(
    key: Annotated[
        str, typer.Argument(help="Print this setting, such as synchronous_mode or postgresql.parameters.work_mem.")
    ],
    defaults: _Defaults = False,
    output: Output = Format.TABLE,
) -> None:
    """Print the value of one setting.

    Without --defaults, fails with exit code 1 if the setting is not set, and names the default that applies.
    """
    from appliance.cli.handlers import config

    config.get(key, output, defaults=defaults)


@app.command("set")
@run_options()
def change(
    options: RunOptions,
    settings: Annotated[
        list[str],
        typer.Argument(
            metavar="KEY=VALUE...", help="Set KEY to VALUE, as typed or as a YAML list. KEY=null restores the default."
        ),
    ],
    reason: Reason = "",
) -> None:
    """Change one or more settings atomically.

    Example: `appliance config set synchronous_mode=on postgresql.parameters.work_mem=64MB`. The result names what
    does not apply yet, such as a parameter that needs a restart or that ALTER SYSTEM overrides.
    """
    from appliance.cli.handlers import config

    config.change(settings, reason, options)


@app.command()
@run_options()
def edit(options: RunOptions, reason: Reason = "") -> None:
    """Edit the cluster configuration in a text editor.

    Uses $VISUAL, $EDITOR or vi, in that order. Requires a terminal.
    """
    from appliance.cli.handlers import config

    config.edit(reason, options)


@app.command()
@run_options()
def apply(
    options: RunOptions,
    file: _File,
    replace: Annotated[
        bool,
        typer.Option(
            "--replace",
            help="Replace the whole configuration. Settings that are not in the file return to their defaults.",
        ),
    ] = False,
    reason: Reason = "",
) -> None:
    """Merge settings from a file into the cluster configuration.

    A null value restores the setting's default.
    """
    from appliance.cli.handlers import config

    config.apply(file, replace, reason, options)


@app.command()
def validate(file: _File, output: Output = Format.TABLE) -> None:
    """Validate a configuration file without applying it.

    The file is treated as the whole cluster configuration, and PostgreSQL on each member checks the parameters. Fails
    with exit code 4 if the configuration would be rejected.
    """
    from appliance.cli.handlers import config

    config.validate(file, output)


@app.command()
def diff(
    old: Annotated[
        int | None, typer.Argument(metavar="[VERSION]", help="Compare from this version. Default: the previous one.")
    ] = None,
    new: Annotated[
        int | None, typer.Argument(metavar="[VERSION]", help="Compare to this version. Default: the current one.")
    ] = None,
    output: Output = Format.TABLE,
) -> None:
    """Compare two versions of the cluster configuration.

    Without arguments, shows the most recent change.
    """
    from appliance.cli.handlers import config

    config.diff(old, new, output)


@app.command()
def history(output: Output = Format.TABLE) -> None:
    """Show who changed which settings, when and why."""
    from appliance.cli.handlers import config

    config.history(output)


@app.command()
@run_options()
def rollback(
    options: RunOptions,
    version: Annotated[int, typer.Argument(help="Restore this version, as listed by `appliance config history`.")],
    reason: Reason = "",
) -> None:
    """Restore an earlier version of the cluster configuration.

    The restored settings are saved as a new version.
    """
    from appliance.cli.handlers import config

    config.rollback(version, reason, options)


@app.command()
def haproxy(
    primary_port: Annotated[
        int, typer.Option(metavar="PORT", min=1, max=65535, help="Listen on this port for connections to the primary.")
    ] = 5000,
    replica_port: Annotated[
        int, typer.Option(metavar="PORT", min=1, max=65535, help="Listen on this port for read-only connections.")
    ] = 5001,
    ca: Annotated[
        str,
        typer.Option(
            metavar="FILE",
            help="Use this path to ca.crt on the HAProxy host, for health checks when `http.tls` is enabled.",
        ),
    ] = "",
) -> None:
    """Print a complete haproxy.cfg for this cluster."""
    from appliance.cli.handlers import proxies

    proxies.haproxy(primary_port, replica_port, ca)


@app.command()
def pgbouncer() -> None:
    """Print a pgbouncer.ini for this host.

    Requires a `pgbouncer` section in node.yml. The node points PgBouncer at the current primary and pauses it during a
    switchover. Generate the file again after you enable Citus, which requires the node's certificate from PgBouncer.
    """
    from appliance.cli.handlers import proxies

    proxies.pgbouncer()
