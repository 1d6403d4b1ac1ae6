"""Explain why a member is primary, which members could replace it, and why a failover did or did not happen.

The inputs are the cluster state, its history and the members' last reports. Every answer has a stable code
(docs/reference/reason-codes.md) and a message with the numbers. No I/O.
"""

from collections.abc import Callable, Mapping

from appliance.cluster import elections, old_texts
from appliance.cluster.config import Policy
from appliance.cluster.data_loss import shown
from appliance.cluster.records import Change, HistoryEntry, Standstill
from appliance.cluster.state import ClusterState
from appliance.cluster.values import Appointment, LeaseStatus, Member, NodeRole, Position
from appliance.frozen import frozen
from appliance.ha.election import outcome
from appliance.ha.election.candidates import Candidate, Field, field
from appliance.ha.election.fitness import faults
from appliance.ha.model.checks import Check
from appliance.ha.model.disk import storage
from appliance.ha.model.reports import Report, ReportSeen

CHANGES_SHOWN = 5
Between = Callable[[str, str], float | None]
"""Seconds between two wall clock times, possibly of different hosts; for display only. None if either is unknown."""


@frozen
class Reason:
    code: str
    text: str


@frozen
class PrimaryExplained:
    """The last elected primary, which may no longer hold the lease."""

    member: str
    epoch: int
    timeline: int
    since: str
    """wall clock time of its election; empty if the history no longer has it"""
    why: Reason


@frozen
class MemberExplained:
    member: str
    why: Reason
    """why it is, or is not, primary"""
    position: Position | None
    behind_bytes: int | None
    reported_age_s: float | None
    pledge: int
    """the highest election that it has pledged to; 0: none or unknown"""
    priority: int
    checks: tuple[Check, ...]
    """for an election held now"""


@frozen
class ChangeExplained:
    entry: HistoryEntry
    text: str
    election_s: float | None
    """from the start of the election to its result; None: not recorded"""
    opening_s: float | None
    """from the election result until the new primary accepted writes"""


@frozen
class Explanation:
    primary: PrimaryExplained | None
    failover: Reason
    """why a failover is or is not in progress"""
    next: str
    """the member that would be elected if the primary failed now, or that wins the open election; empty: none"""
    votes: Check | None
    """whether the available votes prove every acknowledged commit; None with asynchronous replication"""
    members: tuple[MemberExplained, ...]
    changes: tuple[ChangeExplained, ...]
    """the most recent changes of primary, newest first"""
    standstills: tuple[Standstill, ...]
    """outages without a failover, in which the primary was unreachable or there was no quorum; newest first"""


def explain(
    state: ClusterState,
    reports: Mapping[str, ReportSeen],
    policy: Policy,
    contact_s: float | None,
    between: Between = lambda _begin, _end: None,
) -> Explanation:
    """Build the explanation. `contact_s` is the time since this node's last contact with a quorum, if any."""
    found = field(state, reports, policy)
    winner = next((c.member for c in found.candidates if c.wins), "")
    steps = list(zip((None, *state.history), state.history, strict=False))
    return Explanation(
        primary=_primary(state),
        failover=_failover(state, reports, policy, found, contact_s),
        next="" if state.standby_leader else winner,
        votes=found.votes if state.initialised and not state.standby_leader else None,
        members=tuple(_member(state, reports, found, state.members[name]) for name in sorted(state.members)),
        changes=tuple(_change(*step, between) for step in reversed(steps[-CHANGES_SHOWN:])),
        standstills=state.standstills[: -CHANGES_SHOWN - 1 : -1],
    )


# The primary


def _primary(state: ClusterState) -> PrimaryExplained | None:
    appointment = state.last_primary
    if appointment is None:
        return None
    entry = _entry(state, appointment.epoch)
    since = entry.at if entry is not None else ""
    return PrimaryExplained(
        appointment.node, appointment.epoch, appointment.timeline, since, _why_primary(state, appointment)
    )


def _entry(state: ClusterState, epoch: int) -> HistoryEntry | None:
    return next((entry for entry in reversed(state.history) if entry.epoch == epoch), None)


def _why_primary(state: ClusterState, appointment: Appointment) -> Reason:
    if state.lease is not LeaseStatus.HELD:
        over = state.lease_over or "an election started before it expired"
        return Reason("primary.ended", f"its lease of epoch {appointment.epoch} is {state.lease}: {over}")
    entry = _entry(state, appointment.epoch)
    why = _because(entry) if entry is not None else "its election is no longer in the history"
    if not appointment.opened:
        return Reason("primary.opening", f"elected in epoch {appointment.epoch}, not accepting writes yet: {why}")
    return Reason("primary.open", f"primary of epoch {appointment.epoch} on timeline {appointment.timeline}: {why}")


def _because(entry: HistoryEntry) -> str:
    if not entry.votes:
        return entry.reason
    return f"{entry.reason} (votes in election {entry.epoch}: {outcome.positions(entry.votes)})"


# Failover, or none


def _failover(
    state: ClusterState,
    reports: Mapping[str, ReportSeen],
    policy: Policy,
    found: Field,
    contact_s: float | None,
) -> Reason:
    appointment = state.appointment
    if appointment is None:
        return Reason("cluster.not_initialised", "the cluster is not bootstrapped, so there is no primary")
    if contact_s is None or contact_s > policy.failure_timeout_s:
        since = "since this node started" if contact_s is None else f"for {contact_s:.1f} s"
        return Reason("quorum.none", f"this node has had no contact with a quorum {since}, so it cannot fail over")
    if state.standby_leader is not None:
        text = (
            f"a standby cluster has no primary; {appointment.node} is the standby leader, and is replaced if it fails"
        )
        return Reason("cluster.standby", text)
    if state.frozen:
        return Reason("upgrade.running", "an upgrade of PostgreSQL has stopped the cluster; no primary is elected now")
    if state.lease is not LeaseStatus.HELD:
        return _vacant(state, found)
    if not appointment.opened:
        return Reason(
            "primary.opening", f"{appointment.node} was elected in epoch {appointment.epoch} and is being promoted"
        )
    seen = reports.get(appointment.node)
    if seen is not None and seen.age_s <= policy.failure_timeout_s:
        return _stalled(state, reports, policy, seen) or _heard(appointment, seen)
    return _silent(state, appointment, seen, policy, found)


def _vacant(state: ClusterState, found: Field) -> Reason:
    """Explain the election when no member holds the lease."""
    why = f"the lease is {state.lease}" + (f": {state.lease_over}" if state.lease_over else "")
    if state.election is None:
        return Reason("election.due", f"{why}; an election is about to start")
    which = f"election {state.election.number} is in progress ({state.election.reason})"
    winner = next((c.member for c in found.candidates if c.wins), None)
    if winner is not None:
        return Reason("election.open", f"{which}; {winner} is about to win it")
    return _no_winner(which, found)


def _no_winner(which: str, found: Field) -> Reason:
    if found.votes is not None and not found.votes.ok:
        return Reason("quorum.votes_missing", f"{which}; {found.votes.detail}")
    refused = [c.objection for c in found.candidates if c.objection is not None]
    if not refused:
        return Reason("candidate.none", f"{which}; there is no candidate")
    detail = "; ".join(f"{check.candidate}: {check.detail} ({check.code})" for check in refused)
    return Reason(refused[0].code, f"{which}; {detail}")


def _stalled(state: ClusterState, reports: Mapping[str, ReportSeen], policy: Policy, seen: ReportSeen) -> Reason | None:
    """Explain a primary with a hung disk or postmaster. It releases its lease only if another member can take over."""
    name, reason = seen.report.node, storage.why_stalled(seen.report.storage, policy.failure_timeout_s)
    if reason is None:
        return None
    heirs = ", ".join(sorted(storage.successors(state, reports, policy, name)))
    then = f"{heirs} can" if heirs else "none can, so it stays primary"
    limit_s = storage.hung_after_s(policy)
    release = f"it releases its lease after {limit_s:g} s if another member can take over"
    return Reason("primary.stalled", f"{name}: {reason}; {release}: {then}")


def _heard(appointment: Appointment, seen: ReportSeen) -> Reason:
    report, heard = seen.report, f"{appointment.node} reported {seen.age_s:.1f} s ago"
    if report.running and report.in_recovery is False:
        return _open(report, heard)
    return Reason("primary.not_writable", f"{heard} that its PostgreSQL is {report.status}: {report.doing}")


def _open(report: Report, heard: str) -> Reason:
    """Explain a running primary, which may still be unusable for clients."""
    if report.gate:
        return Reason("primary.gated", f"{heard}, so no failover is needed, but it {report.gate}")
    if report.refuses_writes:
        room = storage.least_room(report.storage)
        return Reason("storage.full", f"{heard} and rejects new writes, which does not trigger a failover: {room}")
    if report.durability is not None and report.durability.blocked:
        return Reason(
            "sync.blocked", f"{heard} that its commits get no confirmation, which does not trigger a failover"
        )
    return Reason("primary.open", f"{heard} and accepts writes: no failover is needed")


def _silent(
    state: ClusterState, appointment: Appointment, seen: ReportSeen | None, policy: Policy, found: Field
) -> Reason:
    """Explain an unreachable primary that still holds its lease. Votes that fence it need not wait for that (R9)."""
    since = "has not reported" if seen is None else f"has not reported for {seen.age_s:.1f} s"
    silent = f"{appointment.node} {since}"
    until = f"its lease expires {policy.depose_after_s:.2f} s after the last confirmed renewal"
    if not elections.fences_by_votes(state):
        return Reason("lease.held", f"{silent}; {until}, and no election starts before then (failover.fencing: lease)")
    if seen is not None and seen.report.restarting:
        return Reason("lease.held", f"{silent}; it announced a restart of its node process, so failover waits: {until}")
    if found.votes is not None and not found.votes.ok:
        return Reason(
            "quorum.votes_missing", f"{silent}, but an election could not succeed: {found.votes.detail}; {until}"
        )
    limit_s = policy.failure_timeout_s
    return Reason(
        "election.due", f"{silent}; an election starts after {limit_s:g} s without a renewal (failure_timeout)"
    )


# Members


def _member(state: ClusterState, reports: Mapping[str, ReportSeen], found: Field, member: Member) -> MemberExplained:
    candidate, seen = found.of(member.name), reports.get(member.name)
    assert candidate is not None
    priority = member.tags.get("failover_priority", 1)
    why = _why_member(state, found, member, candidate)
    unfit = "".join(
        f"; unfit: {fault.message} ({fault.code})" for fault in faults(seen) if fault.message not in why.text
    )
    return MemberExplained(
        member=member.name,
        why=Reason(why.code, why.text + unfit),
        position=candidate.position,
        behind_bytes=candidate.behind_bytes,
        reported_age_s=candidate.age_s,
        pledge=seen.report.notes.pledge if seen is not None else 0,
        priority=priority if isinstance(priority, int) else 1,
        checks=candidate.checks,
    )


def _why_member(state: ClusterState, found: Field, member: Member, candidate: Candidate) -> Reason:
    appointment = state.appointment
    if appointment is not None and appointment.node == member.name and state.lease is LeaseStatus.HELD:
        return _why_primary(state, appointment)
    if member.role is NodeRole.WITNESS:
        return Reason("candidate.data", "a witness has no PostgreSQL and never becomes primary")
    if state.standby_leader is not None:
        role = "is the standby leader" if member.name == state.standby_leader else f"follows {state.standby_leader}"
        return Reason("cluster.standby", f"this member {role}; `appliance promote-cluster` elects a primary")
    instead, now = _instead(state)
    failed = {check.code: check for check in candidate.checks if not check.ok}
    behind = failed.pop("candidate.behind", None)
    refused = next(iter(failed.values()), None)
    if candidate.wins:
        though = f", despite a failed check: {refused.detail}" if refused is not None else ""
        return Reason("candidate.next", f"{instead}; this member would be elected {now}{though}")
    if refused is not None:
        return Reason(refused.code, f"{instead}; this member could not be elected {now}: {refused.detail}")
    if found.votes is not None and not found.votes.ok:
        return Reason(found.votes.code, f"{instead}; no member could be elected {now}: {found.votes.detail}")
    if behind is not None:
        # Streaming standbys report at different moments, so a lower position does not prove that WAL is missing.
        detail = f"another member would be elected {now}: by the last reports, this one is {behind.detail}"
        return Reason(behind.code, f"{instead}; {detail}")
    if candidate.after:
        return Reason("candidate.after", f"{instead}; this member could be elected {now}, but {candidate.after}")
    return Reason("candidate.no_vote", f"{instead}; this member could not vote {now}: its WAL position is unknown")


def _instead(state: ClusterState) -> tuple[str, str]:
    """Return two phrases: which member is primary, and when another one could be elected."""
    primary, appointment = state.primary, state.appointment
    if primary is None or appointment is None:
        return "there is no primary", "now"
    return f"{primary} is primary of epoch {appointment.epoch}", f"if {primary} were lost now"


# Changes


def _change(before: HistoryEntry | None, entry: HistoryEntry, between: Between) -> ChangeExplained:
    election_s, opening_s = between(entry.election_at, entry.at), between(entry.at, entry.opened_at)
    took = [f"elected {election_s:.2f} s after the election started"] if election_s is not None else []
    took += [f"accepted writes {opening_s:.2f} s later"] if opening_s is not None else []
    if not entry.opened_at and entry.change is not Change.BOOTSTRAP:
        took.append("no completed promotion was recorded")
    if before is not None and entry.recovery > before.recovery:
        took.append("after `raft recover`, acknowledged commits that are in no surviving data directory are lost")
    if entry.change is Change.FAILOVER and not entry.previous:
        took.append("any commits that the source had not sent are lost")
    headline = "" if entry.facts or old_texts.names_change(entry.reason) else f"{_from_to(entry)}: "
    parts = [f"{headline}{_because(entry)}", *took, *([lost_in_words(entry)] if entry.lost else [])]
    return ChangeExplained(entry, "; ".join(parts), election_s, opening_s)


def _from_to(entry: HistoryEntry) -> str:
    return (
        f"{entry.change} from {entry.previous} to {entry.primary}"
        if entry.previous
        else f"{entry.change} of {entry.primary}"
    )


def lost_in_words(entry: HistoryEntry) -> str:
    """Describe the accepted data loss: how much, who accepted it, and why."""
    lost, start = entry.lost, entry.start
    if lost is None:
        return "no data loss was accepted"
    much = "an unknown amount" if lost.bytes is None else f"{lost.bytes} bytes"
    at = f", as of {lost.known_at}" if lost.known_at else ""
    why = f" ({lost.reason})" if lost.reason else ""
    stated = f", who declared {lost.stopped} stopped" if lost.stopped else ""
    extent = "up to" if start is None else f"between {shown(start)} and"  # a rollback has no start
    return (
        f"loss accepted by {lost.requester}{why}{stated}: {much} of WAL"
        f" {extent} {shown(lost.known)}{at}, and any"
        f" commits acknowledged later ({', '.join(filter(None, (f'operation {lost.operation}', lost.refusal)))})"
    )
