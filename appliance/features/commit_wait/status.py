"""The commit wait in `status`, `doctor` and `/metrics`."""

from collections.abc import Iterator
from typing import TYPE_CHECKING

from appliance.cluster import old_texts
from appliance.ha.model.commit_wait import HINT, CommitWait
from appliance.status.current import CurrentStatus
from appliance.status.snapshot import Finding
from appliance.words import counted

if TYPE_CHECKING:
    from appliance.api.http.prometheus import Page


def _reported(present: CurrentStatus) -> Iterator[tuple[str, CommitWait, int]]:
    for name, seen in sorted(present.heard().items()):
        if (found := seen.report.commit_wait) is not None:
            yield name, found, seen.report.health.interrupted_waits if seen.report.health else 0


def _hint(present: CurrentStatus) -> str:
    return "run `appliance config set commit_wait=auto`; " * (present.policy.commit_wait == "off") + HINT


def notices(present: CurrentStatus) -> Iterator[Finding]:
    members = list(_reported(present))
    is_used = any(found.in_force for _, found, _ in members)
    for name, found, count in members:
        if count and not found.in_force:
            message = (
                f"{name}: at least {counted(count, 'commit')} became visible without a standby's confirmation, after a"
                " cancel or a termination; a failover can lose such commits"
            )
            yield Finding("commit_wait.interrupted", "advice", name, message, _hint(present))
        absent = found.absent or old_texts.lacks_commit_wait(found.problem)
        if found.problem and (is_used or not absent):
            effect = "ends with the next restart" if found.in_force else "is not in force"
            yield Finding(
                "commit_wait.unusable", "advice", name, f"{name}: commit wait {effect}: {found.problem}", HINT
            )


def checks(present: CurrentStatus) -> Iterator[tuple[str, bool, str, str]]:
    """Check this member alone, because `doctor` asks each one."""
    own = next((found for name, found, _ in _reported(present) if name == present.me), None)
    if own is not None and present.state.format >= 4 and present.policy.synchronous_mode != "off":
        risk = "a cancelled commit succeeds without a standby, and a failover can lose it"
        detail = "cancelled commits keep waiting" if own.in_force else risk
        yield "commit_wait.in_force", bool(own.in_force), detail, _hint(present)


def metrics(page: "Page", present: CurrentStatus) -> None:
    own = ((found.in_force, count) for name, found, count in _reported(present) if name == present.me)
    in_force, count = next(own, (None, None))
    page.gauge("appliance_commit_wait", "1 if this member's cancelled commits keep waiting for a standby.", in_force)
    page.gauge("appliance_interrupted_commits", "Interrupted waits for a standby since the node started.", count)
