"""Format the checks that accepted or refused a request as a table."""

from collections.abc import Sequence
from typing import Any

from appliance.cli.client.http import Answer
from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.output import Table

_CONFLICTS = frozenset({"cluster.primary_name", "config.version", "epoch.moved"})
"""Refusals caused by a concurrent change. A script can read the state again and retry."""


def check_lines(checks: Sequence[dict[str, Any]]) -> list[str]:
    """Format the checks as a table, in the order given. Return no lines if there are no checks.

    A reason code names a failure, such as `member.unreachable`, so a check that passed is shown without it.
    """
    if not checks:
        return []
    return Table(["OK", "CANDIDATE", "CHECK", "DETAIL"], [_row(check) for check in checks]).lines()


def _row(check: dict[str, Any]) -> list[str]:
    subject = check["candidate"] or "cluster"
    if not check["ok"]:
        return ["✗", subject, check["code"], check["detail"]]
    if check.get("warning"):  # older nodes do not send the field
        return ["!", subject, check["code"], check["detail"]]
    return ["✓", subject, "passed", check["detail"]]


def refused(what: str, answer: Answer) -> CommandError:
    """Build the error for a refused request, with its table of checks. Nothing was changed."""
    hint = f"; {answer.text('hint')}" if answer.text("hint") else ""
    checks = answer.body.get("checks", [])
    code = Code.CHANGED if answer.code in _CONFLICTS else Code.REFUSED
    return CommandError(code, f"{what} refused: {answer.text('detail')} ({answer.code}){hint}", check_lines(checks))
