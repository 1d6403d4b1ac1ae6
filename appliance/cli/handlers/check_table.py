"""Format the checks that accepted or refused a request as a table."""

from collections.abc import Callable, Sequence
from typing import Any

from appliance.cli.client.http import Answer
from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.output import Table
from appliance.words import counted, escaped

_CONFLICTS = frozenset({"cluster.primary_name", "config.version", "epoch.moved"})
"""Refusals caused by a concurrent change. A script can read the state again and retry."""
_ROUTINE_PREFIXES = ("candidate.", "cluster.", "quorum.")
_ROUTINE = frozenset(
    {
        *("access.right", "archive.failing", "backup.disabled", "backup.not_archiving", "backup.repository"),
        *("config.minimum", "config.version", "config.invalid", "link.tls", "link.token"),
        *("member.known", "member.last_primary", "member.primary", "member.rebuilding", "member.tags"),
        *("member.unreachable", "operation.running", "raft.connected", "raft.not_leader", "raft.voter"),
        *("restore.space", "router.exists", "site.lagging", "site.not_following", "sync.strict", "token.valid"),
    }
)
"""Preconditions, of which it is enough to know that they hold.

Other checks pass with a consequence, such as the database that is dropped or the commits that a restore gives up. A
code that is not listed is therefore shown, which is also safe for the checks of a newer node.
"""


def prompt_lines(checks: Sequence[dict[str, Any]]) -> list[str]:
    """Count the passed checks in one line. Failures, warnings and consequences follow in full."""
    passed = [check for check in checks if check["ok"] and not check.get("warning")]
    lines = [f"✓ {counted(len(passed), 'check')} passed; --dry-run lists them"] if passed else []
    members_by_detail: dict[str, list[str]] = {}
    for check in passed:
        if not _is_routine(check["code"]):
            members_by_detail.setdefault(check["detail"], []).append(check["candidate"])
    for detail, members in members_by_detail.items():
        subject = ", ".join(filter(None, members))
        lines.append(escaped(f"  {subject}: {detail}" if subject else f"  {detail}"))
    return [*lines, *check_lines([check for check in checks if check not in passed])]


def _is_routine(code: str) -> bool:
    return code in _ROUTINE or code.startswith(_ROUTINE_PREFIXES)


def check_lines(checks: Sequence[dict[str, Any]]) -> list[str]:
    """Format the checks as a table, in the order given. Return no lines if there are no checks.

    A reason code names a failure, such as `member.unreachable`, so a check that passed is shown without it.
    """
    if not checks:
        return []
    return Table(["OK", "CANDIDATE", "CHECK", "DETAIL"], [_row(check) for check in checks], whole=True).lines()


def _row(check: dict[str, Any]) -> list[str]:
    subject = check["candidate"] or "cluster"
    if not check["ok"]:
        return ["✗", subject, check["code"], check["detail"]]
    if check.get("warning"):
        return ["!", subject, check["code"], check["detail"]]
    return ["✓", subject, "passed", check["detail"]]


def refused(
    what: str, answer: Answer, lines_of: Callable[[Sequence[dict[str, Any]]], list[str]] = check_lines
) -> CommandError:
    """Build the error for a refused request, with its table of checks. Nothing was changed."""
    hint = f"; {answer.text('hint')}" if answer.text("hint") else ""
    checks = answer.body.get("checks", [])
    code = Code.CHANGED if answer.code in _CONFLICTS else Code.REFUSED
    return CommandError(code, f"{what} refused: {answer.text('detail')} ({answer.code}){hint}", lines_of(checks))


def raise_if_refused(what: str, answer: Answer) -> None:
    """Fail with the node's reason and its checks, unless the request has succeeded."""
    if not answer.ok:
        raise refused(what, answer)
