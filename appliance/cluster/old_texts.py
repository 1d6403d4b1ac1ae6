"""Read causes from the texts of releases up to 0.4.0 and of state formats up to 4, which have no values for them.

No other module may search the appliance's own wording (docs/decisions/0075). Those releases search the same phrases,
so the phrases must still be written while such a release can be a member.
"""

import re
from typing import Literal

from appliance.cluster.causes import CertificateFault, Failure, PrimaryStop, StopCause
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


def upgrade_request(operation: Operation) -> tuple[str, int]:
    """Return the action and the new major version of an upgrade that has no stored request."""
    words = operation.marks[0].detail.split(" ")
    action = {"preparing": "start", "waiting": "finish"}.get(words[0], "rollback")
    return action, int(words[-1]) if action == "start" else 0


def is_config_rollback(reason: str) -> bool:
    """Recognize a rollback by the command line of 0.2.0, which sends the old `absent` entries again."""
    return reason.startswith("rollback to version ")


def is_repeat(request_id: str, message: str) -> bool:
    """Recognize a Raft leader's answer before 0.4.0, which only gives the phase of the operation with that ID."""
    return f" {request_id} is " in message


def job_failure(error: str) -> Failure | None:
    if error.startswith("the source has damaged pages"):
        return Failure.DAMAGED_PAGES
    if error.startswith("the base backup needs") or "no drill fits on the disk" in error:
        return Failure.NO_SPACE
    return None


def is_logged_damage(fault_message: str) -> bool:
    return fault_message.startswith("PostgreSQL has found damaged data")


def holds_clients(gate: str) -> bool:
    return gate == "rejects client connections until all Citus groups are ready"


def is_warning(check_detail: str) -> bool:
    return check_detail.startswith("warning: ")


def is_view_failure(feature: str, message: str) -> bool:
    return "its view" in message and f"the feature {feature} " in message


def certificate_fault(problem: str) -> CertificateFault:
    if "set the clock" in problem:
        return CertificateFault.CLOCK
    if "cannot read" in problem or problem.startswith("tls.key"):
        return CertificateFault.FILE
    return CertificateFault.CONTENT


def peer_refusal(text: str) -> Literal["removed", "key", "certificate", "other"]:
    """Classify the refusal of a Raft connection. Raft protocol 2, which is still current, sends it only as text."""
    if "removed, or not added yet" in text:
        return "removed"
    if "needs a join token" in text:
        return "key"
    return "certificate" if "certificate" in text else "other"
