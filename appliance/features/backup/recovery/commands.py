"""`appliance backup find`, `extract`, `open` and `close`."""

from pathlib import Path
from typing import Annotated

import typer

from appliance.cli.options import Reason, RunOptions, Wait, named, run_options, seconds, seconds_ago
from appliance.cli.restore_options import AllowDamage, BackupLabel, Latest, Repo, Timeline, To, ToLsn, ToName, target_of
from appliance.cli.term.exits import Code, CommandError

_Member = Annotated[
    str | None, typer.Option("--member", metavar="MEMBER", help="Work on this member. Default: a standby with space.")
]


@run_options("24h", asks=False)
def find(
    manner: RunOptions,
    since: Annotated[str, typer.Option(metavar="TIME", help="Start at this time, or this long ago.")] = "1h",
    until: Annotated[str, typer.Option(metavar="TIME", help="End at this time, or this long ago. Default: now.")] = "",
    min_rows: Annotated[
        int, typer.Option(metavar="N", min=1, help="List a transaction that updated or deleted this many rows.")
    ] = 1000,
    member: _Member = None,
    repo: Repo = 1,
) -> int:
    """Find the transaction that dropped or changed your data.

    It searches the archived WAL for dropped databases, for dropped, truncated and rewritten tables, and for large
    updates and deletes. Each comes with the target just before it, for `backup extract`, `backup open` or `restore`.
    """
    from appliance.features.backup.recovery import cli

    period = {
        "since": cli.ago(seconds_ago("--since", since)),
        "until": cli.ago(seconds_ago("--until", until)) if until else None,
    }
    body = {**period, "min_rows": min_rows, "member": named("--member", member), "repo": repo}
    return cli.find(body, manner)


@run_options("24h", wait=Wait, asks=False)
def extract(
    manner: RunOptions,
    database: Annotated[
        str, typer.Option("--dbname", "--database", "-d", metavar="NAME", help="Read from this database.")
    ],
    tables: Annotated[
        list[str] | None,
        typer.Option("--table", "-t", metavar="NAME", help="Take only this table, with its partitions. Repeatable."),
    ] = None,
    file: Annotated[
        Path | None, typer.Option("--file", "-f", metavar="FILE", help="Write a new file for pg_restore.")
    ] = None,
    into: Annotated[str | None, typer.Option(metavar="NAME", help="Load into this new database instead.")] = None,
    to: To = "",
    to_lsn: ToLsn = "",
    to_name: ToName = "",
    latest: Latest = False,
    timeline: Timeline = None,
    backup: BackupLabel = "",
    member: _Member = None,
    allow_damage: AllowDamage = False,
    repo: Repo = 1,
    reason: Reason = "",
) -> int:
    """Get tables or a database back while the cluster runs.

    A member restores that database beside its data directory, runs pg_dump and removes the copy. Nothing is
    overwritten. Write a table as NAME or SCHEMA.NAME, exactly as it is spelled; patterns are not expanded.

    `appliance backup find` prints the target just before a drop. Load the file with `pg_restore --dbname DSN FILE`.
    """
    from appliance.features.backup.recovery import cli

    if (file is None) == (into is None):
        raise CommandError(Code.USAGE, "name exactly one destination: --file or --into")
    if file is not None and not manner.wait:
        raise CommandError(Code.USAGE, "--file waits for the dump; omit --no-wait")
    body = {
        "target": target_of(to, to_lsn, to_name, timeline, backup, latest=latest),
        "database": database,
        "tables": tables or [],
        "into": into,
        "member": named("--member", member),
        "allow_damage": allow_damage,
        "repo": repo,
        "reason": reason,
    }
    return cli.extract(body, file, manner)


@run_options("24h", wait=Wait, asks=False)
def open_copy(
    manner: RunOptions,
    to: To = "",
    to_lsn: ToLsn = "",
    to_name: ToName = "",
    latest: Latest = False,
    timeline: Timeline = None,
    backup: BackupLabel = "",
    database: Annotated[
        str | None, typer.Option("--dbname", "--database", "-d", metavar="NAME", help="Restore only this database.")
    ] = None,
    keep: Annotated[str, typer.Option(metavar="DURATION", help="Close the copy after this time.")] = "24h",
    member: _Member = None,
    allow_damage: AllowDamage = False,
    repo: Repo = 1,
    reason: Reason = "",
) -> int:
    """Open a read-only copy of an earlier moment.

    It runs beside a member, without a TCP port, and replaces the copy that is open. With a later target, that copy
    replays forward if it can. `restore --from-open` makes it the cluster's data.
    """
    from appliance.features.backup.recovery import cli

    body = {
        "target": target_of(to, to_lsn, to_name, timeline, backup, latest=latest),
        "database": database,
        "keep": f"{seconds('--keep', keep, at_least_s=1):.0f}s",
        "member": named("--member", member),
        "allow_damage": allow_damage,
        "repo": repo,
        "reason": reason,
    }
    return cli.open_copy(body, manner)


@run_options(asks=False)
def close(manner: RunOptions, reason: Reason = "") -> int:
    """Close the open copy, and free its disk space."""
    from appliance.features.backup.recovery import cli

    return cli.close({"reason": reason}, manner)
