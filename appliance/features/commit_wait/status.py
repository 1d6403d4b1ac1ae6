"""The commit wait in `status` and `/metrics`."""

from collections.abc import Iterator
from typing import TYPE_CHECKING

from appliance.cluster.values import NodeRole
from appliance.ha.model.commit_wait import HINT, CommitWait
from appliance.status.current import CurrentStatus
from appliance.status.snapshot import Finding
from appliance.words import counted

if TYPE_CHECKING:
    from appliance.api.http.prometheus import Page


def _reported(status: CurrentStatus) -> Iterator[tuple[str, CommitWait, int]]:
    for name, seen in sorted(status.heard().items()):
        if (found := seen.report.commit_wait) is not None:
            yield name, found, seen.report.health.interrupted_waits if seen.report.health else 0


def notices(status: CurrentStatus) -> Iterator[Finding]:
    for name, found, count in _reported(status):
        if count and not found.in_force:
            message = (
                f"{name}: by its log, at least {counted(count, 'commit')} became visible without a standby's"
                " confirmation, after a cancel or a termination; a failover can lose such commits"
            )
            turn_on = "run `appliance config set commit_wait=auto`; " if status.policy.commit_wait == "off" else ""
            yield Finding("commit_wait.interrupted", "advice", name, message, turn_on + HINT)
    yield from _without_read_lease(status)


def _without_read_lease(status: CurrentStatus) -> Iterator[Finding]:
    """A stale read needs a successor that is elected before the lease ends (R9a)."""
    data_members = sum(member.role is not NodeRole.WITNESS for member in status.state.members.values())
    if status.policy.commit_wait == "off" or status.policy.fencing != "quorum" or data_members < 2:
        return
    for name, found, _ in _reported(status):
        if found.in_force is not None and not found.read_lease:
            message = (
                f"{name}: PostgreSQL runs without the read lease; as a partitioned primary, it can answer with stale"
                " rows after a failover"
            )
            yield Finding("commit_wait.stale_reads", "advice", name, message, HINT)


def metrics(page: "Page", status: CurrentStatus) -> None:
    own = ((found.in_force, count) for name, found, count in _reported(status) if name == status.me)
    in_force, count = next(own, (None, None))
    page.gauge("appliance_commit_wait", "1 if this member's cancelled commits keep waiting for a standby.", in_force)
    page.gauge("appliance_interrupted_commits", "Interrupted waits for a standby since the node started.", count)
