"""The rounds of `--backups`: requested backups, and a repository that no host can reach for a while."""

import threading
from collections.abc import Iterator

from tests.chaos.faults import Fault
from tests.chaos.field import Field
from tests.chaos.schedule import FaultKind
from tests.harness.node import Node

OUTAGE_LIMIT_S = 20.0
FULL_SHARE = 0.3
REQUEST = FaultKind("backup requested")
OUTAGE = FaultKind("repository unreachable", (2.0, 15.0))
SHARES = {REQUEST: 0.8, OUTAGE: 0.4}
"""of the random rounds, the share that gets each"""
LEFT_OUT = {
    "clock stepped": "commit times, backup labels and expiry follow the primary's clock, so a time is ambiguous"
}
"""with the reason. After a step forward, recovery to any later time stops at the first commit of that step."""


def backup_requested(field: Field, node: Node, pick: float) -> Iterator[None]:
    """It is refused while another backup runs or no primary archives. One that fails is retried by the cluster."""
    field.command(node, "backup", "now", "--no-wait", *(["--full"] if pick < FULL_SHARE else []))
    yield


def repository_unreachable(field: Field, node: Node, pick: float) -> Iterator[None]:
    """A timer ends it too: the round may be waiting for a switchover, which is refused while archiving fails."""
    repository = field.repository
    assert repository is not None
    timer = threading.Timer(OUTAGE_LIMIT_S, repository.chmod, (0o755,))
    repository.chmod(0)
    timer.start()
    try:
        yield
    finally:
        timer.cancel()
        repository.chmod(0o755)


BACKUP_FAULTS: dict[FaultKind, Fault] = {REQUEST: backup_requested, OUTAGE: repository_unreachable}
