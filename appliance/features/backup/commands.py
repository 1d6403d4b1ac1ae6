"""`appliance backup` and `appliance restore`."""

from typing import Annotated

import typer

from appliance.cli.options import Output, Reason, RunOptions, Wait, named, run_options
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
from appliance.features.backup.recovery import commands as recovery

app = typer.Typer(help="Take and test backups, and read data from them.", no_args_is_help=True)


@app.command()
@run_options("24h", wait=Wait, asks=False)
def now(
    manner: RunOptions,
    full: Annotated[bool, typer.Option("--full", help="Copy all files, not only the changed ones.")] = False,
    repo: Repo = 1,
    reason: Reason = "",
) -> int:
    """Take a backup now.

    The backup is incremental unless --full is given or no full backup exists. Expired backups are removed afterwards.
    """
    from appliance.cli.handlers.operation import ChangeRequest, carry_out

    change = ChangeRequest("backup", "/api/v1/backups", {"full": full, "reason": reason, **repository(repo)}, "")
    return carry_out(change, manner)


@app.command("list")
def listed(repo: Repo = 1, output: Output = Format.TABLE) -> int:
    """List the backups and the recovery windows."""
    from appliance.features.backup.cli import listed

    return listed(output, second=repo == 2)


@app.command()
def check(output: Output = Format.TABLE) -> int:
    """Test the repository and WAL archiving.

    Every member writes and reads a test file, and the primary archives a WAL segment. It then reads the stored files
    for up to 20 s, and computes the recovery windows again. A failed check gives exit code 4.
    """
    from appliance.features.backup.cli import check

    return check(output)


@app.command()
@run_options("24h", wait=Wait, asks=False)
def drill(manner: RunOptions, repo: Repo = 1, reason: Reason = "") -> int:
    """Prove that the newest sound backup can be restored.

    A standby restores it beside its data directory, replays the archived WAL, runs pg_amcheck and removes the copy. The
    cluster is not affected. The result includes the measured restore time.
    """
    from appliance.cli.handlers.operation import ChangeRequest, carry_out

    change = ChangeRequest("drill", "/api/v1/drills", {"reason": reason, **repository(repo)}, "")
    return carry_out(change, manner)


@app.command()
@run_options("24h", wait=Wait)
def expire(
    manner: RunOptions,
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
    return _by_label("expire", label, repo, reason, "Delete these backups?", manner)


@app.command()
@run_options("24h", wait=Wait, asks=False)
def verify(manner: RunOptions, repo: Repo = 1, reason: Reason = "") -> int:
    """Check the checksums of all backups and archived WAL.

    Any damage or gap gives exit code 1. The setting backup.verify runs this on a schedule.
    """
    from appliance.cli.handlers.operation import ChangeRequest, carry_out

    change = ChangeRequest("backup verify", "/api/v1/backups/verify", {"reason": reason, **repository(repo)}, "")
    return carry_out(change, manner)


@app.command()
@run_options("24h", wait=Wait)
def pin(
    manner: RunOptions,
    label: Annotated[str, typer.Argument(metavar="LABEL", help="Keep this backup.")],
    repo: Repo = 1,
    reason: Reason = "",
) -> int:
    """Keep a backup past backup.keep.

    The backups that it builds on and all later WAL stay too, so the repository grows until you unpin it.
    """
    return _by_label("pin", label, repo, reason, "Pin this backup?", manner)


@app.command()
@run_options("24h", wait=Wait)
def unpin(
    manner: RunOptions,
    label: Annotated[str, typer.Argument(metavar="LABEL", help="Let this backup expire.")],
    repo: Repo = 1,
    reason: Reason = "",
) -> int:
    """Remove the pin of a backup.

    It first shows what can no longer be restored after the next expiry.
    """
    return _by_label("unpin", label, repo, reason, "Let this backup expire?", manner)


app.command("find")(recovery.find)
app.command("extract")(recovery.extract)
app.command("open")(recovery.open_copy)
app.command("close")(recovery.close)


def _by_label(verb: str, label: str | None, repo: int, reason: str, question: str, manner: RunOptions) -> int:
    from appliance.cli.client.api import REPOSITORY_LIMIT_S
    from appliance.cli.handlers.operation import ChangeRequest, carry_out

    if label is not None and not label.strip():
        raise CommandError(Code.USAGE, "LABEL is blank; see `appliance backup list`")
    path, body = f"/api/v1/backups/{verb}", {"label": label, "reason": reason, **repository(repo)}
    return carry_out(ChangeRequest(f"backup {verb}", path, body, question, limit_s=REPOSITORY_LIMIT_S), manner)


@run_options("24h", wait=Wait)
def restore(
    manner: RunOptions,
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
    return carry_out(change, manner)
