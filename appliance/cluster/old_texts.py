"""Read causes from the texts that releases up to 0.4.0 have stored, and from the refusals of Raft protocol 2.

No other module may search the appliance's own wording (docs/decisions/0075).
"""

import re
from typing import Literal

from appliance.cluster.causes import Failure, PrimaryStop, StopCause
from appliance.cluster.records import ElectionFacts, HistoryEntry, Operation


def primary_stop(lease_over: str) -> PrimaryStop:
    if lease_over.startswith("PostgreSQL ended on "):
        return PrimaryStop(StopCause.CRASH)
    cause = StopCause.UPGRADE if lease_over.startswith("upgrade: ") else StopCause.OTHER
    kill = re.match(r"[^;]* stopped[^;]*; PostgreSQL was killed because (.*)", lease_over, re.DOTALL)
    return PrimaryStop(cause, kill[1] if kill else "")


def election_facts(entry: HistoryEntry, operator_reason: str = "") -> ElectionFacts:
    """Read a history entry. It quotes `operator_reason`, which proves nothing."""
    reason = entry.reason.replace(f" ({operator_reason})", "", 1) if operator_reason else entry.reason
    summary, _, warning = reason.partition(f"; warning: PostgreSQL on {entry.previous} was killed because ")
    killed = warning.removesuffix(", so asynchronous commits may be lost")
    has_last_wal = killed == warning if killed else "; no data lost" in summary
    cause = StopCause.CRASH if f"PostgreSQL ended on {entry.previous}" in summary else StopCause.OTHER
    gap = re.search(r" may be lost \(at least (\d{1,20}) bytes of WAL\)$", summary)
    return ElectionFacts(
        stop=PrimaryStop(cause, killed),
        wal_end=entry.start if has_last_wal else None,  # the true end is at or before it
        synchronous=re.search("; no (acknowledged|synchronous) commit lost", summary) is not None,
        gap_bytes=int(gap[1]) if gap else 0,
    )


def names_change(reason: str) -> bool:
    """Return whether a history entry's reason names the change. Those of a bootstrap or of release 0.1.0 do not."""
    return reason.startswith(("Planned switchover from", "Failover from", "Re-election of", "Promotion of the standby"))


def step_kill(operation: Operation, member: str) -> str:
    """Return why the member's PostgreSQL was killed in a restart, or an empty string."""
    warning = f"; warning: PostgreSQL on {member} was killed because "
    return next((mark.detail.partition(warning)[2] for mark in operation.marks if warning in mark.detail), "")


def is_part_of(switchover: Operation, restart: Operation) -> bool:
    return switchover.reason == f"rolling restart {restart.id}"


def job_failure(error: str) -> Failure | None:
    if error.startswith("the source has damaged pages"):
        return Failure.DAMAGED_PAGES
    if error.startswith("the base backup needs") or "no drill fits on the disk" in error:
        return Failure.NO_SPACE
    return None


def peer_refusal(text: str) -> Literal["removed", "key", "certificate", "other"]:
    """Classify the refusal of a Raft connection. Raft protocol 2, which is still current, sends it only as text."""
    if "removed, or not added yet" in text:
        return "removed"
    if "needs a join token" in text:
        return "key"
    return "certificate" if "certificate" in text else "other"
