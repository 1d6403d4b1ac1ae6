"""`appliance upgrade postgres`."""

from typing import Annotated

import typer

from appliance.cli.options import Reason, RunOptions, Wait, named, run_options, seconds
from appliance.cli.term.exits import Code, CommandError

_PATH = "/api/v1/upgrades"


@run_options("24h", wait=Wait)
def postgres(
    options: RunOptions,
    to: Annotated[int | None, typer.Option(metavar="MAJOR", help="Upgrade to this major version, such as 17.")] = None,
    keep_back: Annotated[
        str | None,
        typer.Option(
            metavar="MEMBER", help="Keep this standby on the old version, or none. Default: a standby that is spare."
        ),
    ] = None,
    keep_current: Annotated[
        bool, typer.Option("--keep-current", help="Replicate to the kept standby, so that a rollback loses nothing.")
    ] = False,
    max_stop: Annotated[
        str | None,
        typer.Option(metavar="DURATION", help="Give up after this downtime. Default: derived from the rehearsal."),
    ] = None,
    settings: Annotated[
        list[str] | None,
        typer.Option("--set", metavar="KEY=VALUE", help="Change a setting under `postgresql` for the new version."),
    ] = None,
    update_extensions: Annotated[
        bool, typer.Option("--update-extensions", help="Run ALTER EXTENSION UPDATE in every database afterwards.")
    ] = False,
    finish: Annotated[bool, typer.Option("--finish", help="Upgrade the standby that was kept back.")] = False,
    rollback: Annotated[bool, typer.Option("--rollback", help="Return to the old version.")] = False,
    allow_data_loss: Annotated[
        bool, typer.Option("--allow-data-loss", help="Give up all writes on the new version in a rollback.")
    ] = False,
    reason: Reason = "",
) -> int:
    """Upgrade PostgreSQL to a new major version.

    Install the new version on every data node first. All members are checked and the upgrade is rehearsed while the
    cluster serves. Then reads and writes stop while pg_upgrade runs; no table data are copied. One standby stays on the
    old version until you run this command with --finish or --rollback.
    """
    from appliance.cli.handlers.config import patch_of
    from appliance.cli.handlers.operation import ChangeRequest, carry_out
    from appliance.features.upgrade.rules.messages import EXAMINE_LIMIT_S, TRIAL_LIMIT_S

    if (to is not None) + finish + rollback != 1:
        raise CommandError(Code.USAGE, "give exactly one of --to MAJOR, --finish and --rollback")
    if to is None and (keep_back is not None or max_stop is not None or settings or update_extensions or keep_current):
        raise CommandError(
            Code.USAGE, "--keep-back, --keep-current, --max-stop, --set and --update-extensions need --to"
        )
    if allow_data_loss and not rollback:
        raise CommandError(Code.USAGE, "--allow-data-loss needs --rollback")
    if finish:
        change = ChangeRequest("upgrade", f"{_PATH}/finish", {"reason": reason}, "Give up the option of a rollback?")
    elif rollback:
        loss = {"allow_data_loss": allow_data_loss, "reason": reason}
        question = "Return to the old version of PostgreSQL?"
        change = ChangeRequest("rollback", f"{_PATH}/rollback", loss, question, limit_s=TRIAL_LIMIT_S + 60)
    else:
        body = {
            "to": to,
            "keep_back": None if keep_back is None else "" if keep_back == "none" else named("--keep-back", keep_back),
            "max_stop_s": 0.0 if max_stop is None else seconds("--max-stop", max_stop, at_least_s=1.0),
            "config": patch_of(settings or ()),
            "update_extensions": update_extensions,
            "reason": reason,
            "keep_current": keep_current,
        }
        question = f"Stop the cluster and upgrade it to PostgreSQL {to}?"
        change = ChangeRequest("upgrade", _PATH, body, question, limit_s=EXAMINE_LIMIT_S + 60)
    return carry_out(change, options)
