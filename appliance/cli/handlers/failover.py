"""`appliance failover`: promote a standby manually.

With `--allow-data-loss`, show the known loss and have the operator type the cluster name. The request contains exactly
the positions that were shown, so that the known loss cannot exceed what the operator accepted.
"""

import secrets
import sys
from collections.abc import Iterator
from typing import Any

from appliance.cli.client.api import Document, connect
from appliance.cli.client.http import Answer
from appliance.cli.handlers.check_table import check_lines, raise_if_refused
from appliance.cli.handlers.operation import (
    ChangeRequest,
    carry_out,
    conclude,
    emit_checks,
    expect_terminal,
    typed,
)
from appliance.cli.options import RunOptions
from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.output import Format, Table, emit, say
from appliance.cluster.lsn import format_lsn
from appliance.frozen import frozen

_PATH = "/api/v1/failovers"


@frozen
class Stated:
    """Confirmations given as options instead of at a prompt."""

    cluster: str
    stopped: str
    """The old primary, whose host the operator has powered off (R16)."""


def failover(to: str, reason: str, options: RunOptions) -> int:
    question = f"Promote {to} now? (The failover is refused if it could lose more data than the configuration allows.)"
    return carry_out(ChangeRequest("failover", _PATH, {"to": to, "reason": reason}, question, is_risky=True), options)


def failover_with_loss(to: str, reason: str, stated: Stated, options: RunOptions, *, skip_archive: bool = False) -> int:
    """Fail over with accepted data loss.

    Fail with exit code 4 unless the operator confirms the cluster name, at the prompt or with `--cluster`. If the old
    primary could still accept writes, the operator must also confirm that it is stopped.
    """
    if not options.dry_run:
        _expect_name(stated.cluster, options)
    body: dict[str, Any] = {"to": to, "reason": reason, "allow_data_loss": True, "skip_archive": skip_archive}
    client = connect()
    shown = client.change(_PATH, body, dry_run=True)
    if options.dry_run:
        _emit(shown, options.output)
        return Code.DONE
    raise_if_refused("failover", shown)
    say(sys.stderr, *_lines(shown))
    prospect = shown.body["prospect"]
    name = stated.cluster if options.yes else typed("Type the cluster name to accept this permanent data loss: ")
    if not name:
        raise CommandError(Code.REFUSED, "failover not confirmed; nothing was changed")
    body |= {"cluster": name, "accepts": prospect["accepts"] | {"stopped": _stopped(prospect, stated, options)}}
    operation = secrets.token_hex(8)
    answer = client.change(_PATH, body, operation=operation)
    raise_if_refused("failover", answer)
    return conclude(client, answer, operation, options)


def _expect_name(cluster: str, options: RunOptions) -> None:
    if options.yes and not cluster:
        raise CommandError(Code.REFUSED, "--yes is not enough with --allow-data-loss; also pass --cluster NAME")
    if not options.yes:
        expect_terminal("failover --allow-data-loss", "--yes and --cluster NAME")


def _stopped(prospect: Document, stated: Stated, options: RunOptions) -> str:
    """Return the old primary's name if it is confirmed stopped. Fail with exit code 4 if that is needed but missing."""
    if stated.stopped or not prospect["may_write"]:
        return stated.stopped
    primary = prospect["primary"]
    if options.yes:
        message = f"the cluster cannot verify that {primary} is stopped; power off its host and add --stopped {primary}"
        raise CommandError(Code.REFUSED, message)
    name = typed(f"Type the name of the old primary ({primary}) to confirm that its host is powered off: ")
    if name != primary:
        raise CommandError(Code.REFUSED, f"you did not confirm that {primary} is stopped; nothing was changed")
    return name


def _emit(shown: Answer, output: Format) -> None:
    """Print the result of a dry run. Fail with exit code 4 if a check did not pass."""
    if not shown.ok:
        emit_checks("failover", shown, output)
    emit(shown.body, _table(shown.body["prospect"]), output, text=_lines(shown))


def _lines(shown: Answer) -> list[str]:
    return [*check_lines(shown.body["checks"]), *prospect_lines(shown.body["prospect"])]


def prospect_lines(prospect: Document) -> Iterator[str]:
    """Describe the old primary's last known position, each candidate's position and the expected loss."""
    yield ""
    yield _known(prospect)
    yield ""
    yield from _table(prospect).lines()
    yield ""
    yield _given_up(prospect)
    for warning in prospect["warnings"]:
        yield f"Warning: {warning}."
    if prospect["may_write"]:
        yield ""
        yield _may_write(prospect)


def _known(prospect: Document) -> str:
    if prospect["known"] is None:
        return f"The WAL position of the old primary {prospect['primary']} is unknown."
    age_s = prospect["known_age_s"]
    age = "reported at an unknown time" if age_s is None else f"reported {age_s:.1f} s ago"
    return (
        f"Last known WAL position of the old primary {prospect['primary']}: {_at(prospect['known'])}, {age}."
        " Commits acknowledged after that are not counted below."
    )


def _given_up(prospect: Document) -> str:
    target, much = prospect["target"], prospect["lost_bytes"]
    archive_end = prospect["archive_end"]
    if not prospect["objection"] and much == 0 and archive_end is None:
        return f"{target} passes all checks and can be promoted without data loss."
    within = "No check blocks this: the loss is within maximum_lag_on_failover."
    why = f"A normal failover is blocked by {prospect['objection']}" if prospect["objection"] else within
    if archive_end is None:
        loss = f"{_amount(much)} of WAL up to the last known position, and any later commits"
        return f"Promoting {target} loses {loss}. {why}"
    return (
        f"{target} first replays the archive, up to {_at(archive_end)}. Promoting it then loses {_amount(much)} of WAL"
        " up to the last known position, and any later commits that are not archived. If the archive fails meanwhile,"
        f" it loses up to {_amount(prospect['lost_without_archive_bytes'])}. {why}"
    )


def _amount(count: int | None) -> str:
    return "an unknown amount" if count is None else f"{count} bytes"


def _may_write(prospect: Document) -> str:
    primary, target = prospect["primary"], prospect["target"]
    return (
        f"{prospect['may_write']}. With --stopped {primary} you confirm that it is stopped and that its host is powered"
        f" off or destroyed, not just suspended or unreachable. If it is still running, {primary} and {target} will"
        " both be primaries (split brain)."
    )


def _table(prospect: Document) -> Table:
    header = ["CANDIDATE", "TL", "LSN", "BEHIND (BYTES)", "STREAMING", "AGE", "BLOCKED BY"]
    rows = [_row(candidate) for candidate in prospect["candidates"]]
    return Table(header, rows, whole=True)


def _row(candidate: Document) -> list[str]:
    position, behind, age_s = candidate["position"], candidate["behind_bytes"], candidate["age_s"]
    failed = [check for check in candidate["checks"] if not check["ok"]]
    return [
        candidate["member"],
        "-" if position is None else str(position["timeline"]),
        "-" if position is None else format_lsn(position["lsn"]),
        "?" if behind is None else str(behind),
        "yes" if candidate["streaming"] else "no",
        "-" if age_s is None else f"{age_s:.1f} s",
        "; ".join(f"{check['detail']} ({check['code']})" for check in failed) or "-",
    ]


def _at(position: Document) -> str:
    return f"{format_lsn(position['lsn'])} on timeline {position['timeline']}"
