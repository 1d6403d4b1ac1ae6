"""`appliance config`."""

from typing import Annotated

import typer

from appliance.cli.options import DryRun, Output, Reason, Yes
from appliance.cli.output import Format

app = typer.Typer(help="The configuration document, which all nodes share.", no_args_is_help=True)

_File = Annotated[str, typer.Argument(metavar="FILE", help="YAML or JSON; - for standard input.")]
_Version = Annotated[int | None, typer.Argument(metavar="[VERSION]", help="As `config history` shows it.")]


@app.command()
def show(version: _Version = None, output: Output = Format.TABLE) -> int:
    """What it says, or said; what it does not say has its default."""
    from appliance.cli import config

    return config.show(version, output)


@app.command()
def get(
    key: Annotated[str, typer.Argument(help="Like synchronous_mode, or postgresql.parameters.work_mem.")],
    output: Output = Format.TABLE,
) -> int:
    """One setting."""
    from appliance.cli import config

    return config.get(key, output)


@app.command("set")
def change(
    settings: Annotated[list[str], typer.Argument(metavar="KEY=VALUE...", help="KEY=null: back to its default.")],
    reason: Reason = "",
    yes: Yes = False,
    dry_run: DryRun = False,
    output: Output = Format.TABLE,
) -> int:
    """Change settings, all of them or none: synchronous_mode=on postgresql.parameters.work_mem=64MB."""
    from appliance.cli import config
    from appliance.cli.change import Manner

    return config.change(settings, reason, Manner(yes, dry_run, True, 0.0, output))


@app.command()
def edit(reason: Reason = "", yes: Yes = False, dry_run: DryRun = False, output: Output = Format.TABLE) -> int:
    """Change the document in $EDITOR."""
    from appliance.cli import config
    from appliance.cli.change import Manner

    return config.edit(reason, Manner(yes, dry_run, True, 0.0, output))


@app.command()
def apply(
    file: _File,
    replace: Annotated[bool, typer.Option("--replace", help="It is all that the document says.")] = False,
    reason: Reason = "",
    yes: Yes = False,
    dry_run: DryRun = False,
    output: Output = Format.TABLE,
) -> int:
    """Change what a file says; null takes a setting back to its default."""
    from appliance.cli import config
    from appliance.cli.change import Manner

    return config.apply(file, replace, reason, Manner(yes, dry_run, True, 0.0, output))


@app.command()
def validate(file: _File, output: Output = Format.TABLE) -> int:
    """Whether a file could be the document: asks the PostgreSQL of every member, and changes nothing."""
    from appliance.cli import config

    return config.validate(file, output)


@app.command()
def diff(old: _Version = None, new: _Version = None, output: Output = Format.TABLE) -> int:
    """Between two versions; the last change without any."""
    from appliance.cli import config

    return config.diff(old, new, output)


@app.command()
def history(output: Output = Format.TABLE) -> int:
    """The last versions: since when, by whom, and why."""
    from appliance.cli import config

    return config.history(output)


@app.command()
def rollback(
    version: Annotated[int, typer.Argument(help="As `config history` shows it.")],
    reason: Reason = "",
    yes: Yes = False,
    dry_run: DryRun = False,
    output: Output = Format.TABLE,
) -> int:
    """Have the document say again what it said in that version."""
    from appliance.cli import config
    from appliance.cli.change import Manner

    return config.rollback(version, reason, Manner(yes, dry_run, True, 0.0, output))


@app.command()
def haproxy(
    primary_port: Annotated[int, typer.Option(min=1, max=65535, help="For writes.")] = 5000,
    replica_port: Annotated[int, typer.Option(min=1, max=65535, help="For reads.")] = 5001,
    ca: Annotated[str, typer.Option(metavar="FILE", help="Where HAProxy has ca.crt; for `http.tls`.")] = "",
) -> int:
    """Print a whole haproxy.cfg for this cluster."""
    from appliance.cli import proxies

    return proxies.haproxy(primary_port, replica_port, ca)


@app.command()
def pgbouncer() -> int:
    """Print a pgbouncer.ini for this host: its node leads it to the primary, and pauses it for a switchover."""
    from appliance.cli import proxies

    return proxies.pgbouncer()
