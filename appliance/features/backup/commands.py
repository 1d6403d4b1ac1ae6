"""`appliance backup` and `appliance restore`."""

from pathlib import Path
from typing import Annotated

import typer

from appliance.cli.options import Output, Reason, RunOptions, Wait, named, run_options, seconds, seconds_ago
from appliance.cli.restore_options import (
    AllowDamage,
    BackupLabel,
    Latest,
    Repo,
    Timeline,
    To,
    ToLsn,
    ToName,
    accepted,
    repository,
    target_of,
)
from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.output import Format

app = typer.Typer(help="Take and test backups, and read data from them.", no_args_is_help=True)
_Member = Annotated[
    str | None, typer.Option("--member", metavar="MEMBER", help="Work on this member. Default: a standby with space.")
]


@app.command()
@run_options("24h", wait=Wait, asks=False)
def now(
    options: RunOptions,
    full: Annotated[bool, typer.Option("--full", help="Copy all files, not only the changed ones.")] = False,
    repo: Repo = 1,
    reason: Reason = "",
) -> int:
    """Take a backup now.

    The backup is incremental unless --full is given or no full backup exists. Expired backups are removed afterwards.
    """
    return _without_question("backup", "/api/v1/backups", {"full": full, "reason": reason, **repository(repo)}, options)


@app.command("list")
def listed(repo: Repo = 1, output: Output = Format.TABLE) -> None:
    """List the backups and the recovery windows."""
    from appliance.features.backup.cli import listed

    listed(output, second=repo == 2)


@app.command()
def check(output: Output = Format.TABLE) -> None:
    """Test the repository and WAL archiving.

    Every member writes and reads a test file, and the primary archives a WAL segment. It then reads the stored files
    for up to 20 s, and computes the recovery windows again. A failed check gives exit code 4.
    """
    from appliance.features.backup.cli import check

    check(output)


@app.command()
@run_options("24h", wait=Wait, asks=False)
def drill(options: RunOptions, repo: Repo = 1, reason: Reason = "") -> int:
    """Prove that the newest sound backup can be restored.

    A standby restores it beside its data directory, replays the archived WAL, runs pg_amcheck and removes the copy. The
    cluster is not affected. The result includes the measured restore time.
    """
    return _without_question("drill", "/api/v1/drills", {"reason": reason, **repository(repo)}, options)


@app.command()
@run_options("24h", wait=Wait)
def expire(
    options: RunOptions,
    label: Annotated[
        str | None, typer.Argument(metavar="LABEL", help="Remove this backup and those that build on it.")
    ] = None,
    repo: Repo = 1,
    reason: Reason = "",
) -> int:
    """Remove backups and their WAL, also from a full repository.

    Without LABEL, it removes those that backup.keep no longer needs. It first shows what can no longer be restored,
    and verifies the backup that takes over. The last sound backup is never removed.
    """
    return _by_label("expire", label, repo, reason, "Delete these backups?", options)


@app.command()
@run_options("24h", wait=Wait, asks=False)
def verify(options: RunOptions, repo: Repo = 1, reason: Reason = "") -> int:
    """Check the checksums of all backups and archived WAL.

    Any damage or gap gives exit code 1. The setting backup.verify runs this on a schedule.
    """
    return _without_question("backup verify", "/api/v1/backups/verify", {"reason": reason, **repository(repo)}, options)


@app.command()
@run_options("24h", wait=Wait)
def pin(
    options: RunOptions,
    label: Annotated[str, typer.Argument(metavar="LABEL", help="Keep this backup.")],
    repo: Repo = 1,
    reason: Reason = "",
) -> int:
    """Keep a backup past backup.keep.

    The backups that it builds on and all later WAL stay too, so the repository grows until you unpin it.
    """
    return _by_label("pin", label, repo, reason, "Pin this backup?", options)


@app.command()
@run_options("24h", wait=Wait)
def unpin(
    options: RunOptions,
    label: Annotated[str, typer.Argument(metavar="LABEL", help="Let this backup expire.")],
    repo: Repo = 1,
    reason: Reason = "",
) -> int:
    """Remove the pin of a backup.

    It first shows what can no longer be restored after the next expiry.
    """
    return _by_label("unpin", label, repo, reason, "Let this backup expire?", options)


@app.command()
@run_options("24h", asks=False)
def find(
    options: RunOptions,
    since: Annotated[str, typer.Option(metavar="TIME", help="Start at this time, or this long ago.")] = "1h",
    until: Annotated[str, typer.Option(metavar="TIME", help="End at this time, or this long ago. Default: now.")] = "",
    min_rows: Annotated[
        int, typer.Option(metavar="N", min=1, help="List a transaction that updated or deleted this many rows.")
    ] = 1000,
    member: _Member = None,
    repo: Repo = 1,
) -> None:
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
    cli.find(body, options)


@app.command()
@run_options("24h", wait=Wait, asks=False)
def extract(
    options: RunOptions,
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

    `appliance backup find` prints the target just before a drop. Load the file with
    `pg_restore --single-transaction --dbname DSN FILE`.
    """
    from appliance.features.backup.recovery import cli

    if (file is None) == (into is None):
        raise CommandError(Code.USAGE, "name exactly one destination: --file or --into")
    if file is not None and not options.wait:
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
    return cli.extract(body, file, options)


@app.command("open")
@run_options("24h", wait=Wait, asks=False)
def open_copy(
    options: RunOptions,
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
    return cli.open_copy(body, options)


@app.command()
@run_options(asks=False)
def close(options: RunOptions, reason: Reason = "") -> None:
    """Close the open copy, and free its disk space."""
    from appliance.features.backup.recovery import cli

    cli.close({"reason": reason}, options)


def _without_question(what: str, path: str, body: dict[str, object], options: RunOptions) -> int:
    from appliance.cli.handlers.operation import ChangeRequest, carry_out

    return carry_out(ChangeRequest(what, path, body, ""), options)


def _by_label(verb: str, label: str | None, repo: int, reason: str, question: str, options: RunOptions) -> int:
    from appliance.cli.client.api import REPOSITORY_LIMIT_S
    from appliance.cli.handlers.operation import ChangeRequest, carry_out

    if label is not None and not label.strip():
        raise CommandError(Code.USAGE, "LABEL is blank; see `appliance backup list`")
    path, body = f"/api/v1/backups/{verb}", {"label": label, "reason": reason, **repository(repo)}
    return carry_out(ChangeRequest(f"backup {verb}", path, body, question, limit_s=REPOSITORY_LIMIT_S), options)


@run_options("24h", wait=Wait)
def restore(
    options: RunOptions,
    to: To = "",
    to_lsn: ToLsn = "",
    to_name: ToName = "",
    latest: Latest = False,
    from_open: Annotated[
        bool, typer.Option("--from-open", help="Use the copy of `backup open` as the target.")
    ] = False,
    timeline: Timeline = None,
    backup: BackupLabel = "",
    member: Annotated[
        str | None,
        typer.Option(
            "--member", metavar="MEMBER", help="Restore on this member. Default: a standby with enough space."
        ),
    ] = None,
    delta: Annotated[
        bool, typer.Option("--delta", help="Overwrite that standby's data directory instead of restoring beside it.")
    ] = False,
    allow_damage: AllowDamage = False,
    allow_data_loss: Annotated[
        bool,
        typer.Option(
            "--allow-data-loss",
            help="Restore although the primary cannot archive, which gives up the unarchived commits."
            " With Citus, it only restores one group, which splits distributed transactions.",
        ),
    ] = False,
    repo: Repo = 1,
    reason: Reason = "",
) -> int:
    """Restore the whole cluster to an earlier point in time.

    One member restores while the cluster keeps serving. Then the primary stops, that member takes over, and the others
    are rebuilt. Commits after the target are given up, but stay in the repository: `--latest --timeline N` undoes the
    restore.
    """
    from appliance.cli.client.api import REPOSITORY_LIMIT_S
    from appliance.cli.handlers.operation import ChangeRequest, carry_out

    if from_open and any((to, to_lsn, to_name, latest, timeline, backup, member, delta, repository(repo))):
        raise CommandError(Code.USAGE, "--from-open takes the target, the member and the repository from the open copy")
    source: dict[str, object]
    if from_open:
        from appliance.features.backup.recovery.cli import open_operation

        source = {"from_open": open_operation()}
    else:
        source = {"target": target_of(to, to_lsn, to_name, timeline, backup, latest=latest)}
    body = {**source, "member": named("--member", member), "delta": delta, "reason": reason, **repository(repo)}
    body |= accepted(allow_damage=allow_damage, allow_data_loss=allow_data_loss)
    change = ChangeRequest(
        "restore",
        "/api/v1/restores",
        body,
        "Replace the data of the whole cluster?",
        limit_s=REPOSITORY_LIMIT_S,
        is_risky=True,
    )
    return carry_out(change, options)
