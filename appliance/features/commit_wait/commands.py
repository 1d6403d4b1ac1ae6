"""`appliance commit-wait build`."""

import os
import sys
from contextlib import suppress
from pathlib import Path
from typing import Annotated

import typer

from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.output import say

app = typer.Typer(help="Keep cancelled commits waiting for their standby.", no_args_is_help=True)


@app.command()
def build(
    bin_dir: Annotated[
        Path | None,
        typer.Option(metavar="DIR", help="Build for these PostgreSQL programs. Default: each installed version."),
    ] = None,
    headers: Annotated[Path | None, typer.Option(metavar="DIR", help="Find postgres.h in this directory.")] = None,
    download_headers: Annotated[
        bool, typer.Option("--download-headers", help="Fetch missing headers with apt, without installing them.")
    ] = False,
    out: Annotated[
        Path | None, typer.Option(metavar="DIR", help="Write the modules here, to copy them to other hosts.")
    ] = None,
) -> None:
    """Build and install the commit wait and session modules.

    Run this as root on each data node. PostgreSQL loads them at its next start, unless `commit_wait` or
    `pooled_sessions` is off. Another user installs them in the Python environment of this command.
    """
    from appliance.features.commit_wait.build import build as build_module
    from appliance.features.commit_wait.build import is_packaged
    from appliance.postgres.config.modules import PACKAGED, TITLES, VARIABLE
    from appliance.postgres.util.binaries import MAJORS, Binaries, find, find_major
    from appliance.postgres.util.errors import PostgresError

    has_no_rights = os.geteuid() != 0 and VARIABLE not in os.environ
    destination = PACKAGED if out is None and has_no_rights else out

    def provide(name: str, binaries: Binaries) -> None:
        if out is None and is_packaged(name, binaries):
            say(sys.stdout, f"PostgreSQL {binaries.version}: the {TITLES[name]} in {PACKAGED} is up to date")
            return
        module, built = build_module(name, binaries, destination, headers=headers, download=download_headers)
        say(sys.stdout, f"PostgreSQL {binaries.version}: {module} is {'built' if built else 'up to date'}")

    directories, problems = list[Path | None](), []
    for major in () if bin_dir else MAJORS:
        with suppress(PostgresError):
            directories.append(find_major(major, None, {}).directory)
    for directory in directories or [bin_dir and bin_dir.absolute()]:
        for name in TITLES:
            try:
                provide(name, find(directory))
            except (OSError, ValueError, PostgresError) as error:
                problems.append(f"{error}{'; run this as root, or pass --out' * isinstance(error, PermissionError)}")
    if problems:
        raise CommandError(Code.FAILED, "cannot build the modules", list(dict.fromkeys(problems)))
