"""The command line options that name a restore target."""

from typing import Annotated

import typer

from appliance.cli.options import time_of
from appliance.cli.term.exits import Code, CommandError

To = Annotated[
    str,
    typer.Option(
        "--to",
        metavar="TIME",
        help="Restore to this time with a zone, such as '2026-12-26 13:05+00', or to a time ago, such as -10min.",
    ),
]
ToLsn = Annotated[str, typer.Option("--to-lsn", metavar="LSN", help="Restore all WAL before this position.")]
ToName = Annotated[
    str, typer.Option("--to-name", metavar="NAME", help="Restore to this point of pg_create_restore_point().")
]
Latest = Annotated[bool, typer.Option("--latest", help="Restore to the last archived commit.")]
Timeline = Annotated[
    int | None,
    typer.Option(
        metavar="N", min=1, help="Follow the history of this timeline. Default: the current one, if unambiguous."
    ),
]
BackupLabel = Annotated[
    str, typer.Option("--backup", metavar="LABEL", help="Start from this backup. Default: chosen for the target.")
]
AllowDamage = Annotated[
    bool, typer.Option("--allow-damage", help="Accept a damaged --backup, or a database that cannot be opened.")
]
Repo = Annotated[int, typer.Option("--repo", metavar="N", min=1, max=2, help="Use the first or the second repository.")]


def repository(number: int) -> dict[str, int]:
    """Return the key for a request's body, unless it has its default."""
    return {} if number == 1 else {"repo": number}


def accepted(**options: object) -> dict[str, object]:
    """Return the options that are set."""
    return {name: value for name, value in options.items() if value}


def target_of(to: str, lsn: str, name: str, timeline: int | None, backup: str, *, latest: bool) -> dict[str, object]:
    """Return the target for the API. Fail with exit code 2 unless exactly one is given."""
    given: dict[str, object] = {
        "time": to and time_of("--to", to, sign="-").isoformat(),
        "lsn": lsn and _lsn(lsn),
        "name": name,
        "latest": latest,
    }
    chosen = {key: value for key, value in given.items() if value}
    if len(chosen) != 1:
        raise CommandError(Code.USAGE, "name exactly one target: --to, --to-lsn, --to-name or --latest")
    return {**chosen, "timeline": timeline, "backup": backup}


def repository_time(text: str) -> str:
    return time_of("--repo-target-time", text, sign="-").isoformat() if text else ""


def _lsn(text: str) -> str:
    from appliance.cluster.lsn import parse_lsn

    try:
        parse_lsn(text)
    except ValueError as error:
        raise CommandError(Code.USAGE, f"--to-lsn: {error}") from None
    return text
