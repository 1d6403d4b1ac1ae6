"""Name a killed PostgreSQL, and the commits that this may have cost, in the history and in an operation's result."""

from appliance.cluster import old_texts
from appliance.cluster.causes import PrimaryStop
from appliance.cluster.records import ElectionFacts, HistoryEntry, Operation, OperationKind, Phase
from appliance.cluster.state import ClusterState
from appliance.cluster.values import LeaseStatus, Position, Vote
from appliance.frozen import replace
from appliance.ha.election.outcome import Loss, known_gap_bytes, possible_loss
from appliance.ha.model.situation import Situation

_SO_LOST = ", so asynchronous commits may be lost"


def kill_warning(member: str, killed: str) -> str:
    return f"; warning: PostgreSQL on {member} was killed because {killed}" if killed else ""


def primary_stop(state: ClusterState) -> PrimaryStop:
    """Return how the last primary stopped, as far as the release of its lease says."""
    recorded = state.appointment.stop if state.appointment is not None else None
    return recorded or old_texts.primary_stop(state.lease_over)


def why_unclean(state: ClusterState, member: str) -> str:
    """Explain why work that needs the old primary's shutdown checkpoint has failed."""
    killed = primary_stop(state).killed
    return f"{member} did not shut down cleanly" + (f" (PostgreSQL was killed because {killed})" if killed else "")


def election_facts(situation: Situation, winner: Vote, votes: tuple[Vote, ...]) -> ElectionFacts:
    state = situation.state
    appointment = state.last_primary
    if appointment is None:
        return ElectionFacts()
    stop = primary_stop(state)
    wal_end = appointment.ended
    operation = state.running_operation()
    marks = operation.marks if operation is not None and operation.epoch == appointment.epoch else ()
    seen = situation.reports.get(appointment.node)
    was_stopping = any(mark.phase is Phase.STOPPING for mark in marks)
    if seen and state.lease is not LeaseStatus.RELEASED and (was_stopping or seen.report.outlives_kill):
        # A process has outlived the kill, so the node could not release its lease.
        stop = replace(stop, killed=seen.report.killed)
        wal_end = seen.report.killed_after
    synchronous = state.synchronous and possible_loss(state, appointment, winner, votes) in {
        Loss.NONE,
        Loss.UNACKNOWLEDGED,
    }
    return ElectionFacts(stop, wal_end, synchronous, known_gap_bytes(state, winner, votes))


def with_kill(reason: str, member: str, facts: ElectionFacts, winner: Vote) -> str:
    """Add a kill of the old primary to an election's reason."""
    killed = facts.stop.killed
    if not killed or facts.is_complete_at(winner.position):
        return reason + kill_warning(member, killed)
    without_repetition = reason.replace(f"; PostgreSQL was killed because {killed}", "")
    return without_repetition + kill_warning(member, killed) + _SO_LOST


def result_of_move(state: ClusterState, operation: Operation, summary: str, slow_disk: str = "") -> tuple[Phase, str]:
    """Fail a switchover that may have lost commits. A crash in synchronous mode is an ordinary failover.

    `slow_disk` is from the old primary's report. A node that waits for its disk can be replaced before any kill.
    """
    entries = [entry for entry in state.history if entry.epoch > operation.epoch]
    if not entries:
        return Phase.DONE, summary
    first = entries[0]
    facts = first.facts or old_texts.election_facts(first, operation.reason)
    warning = kill_warning(first.previous, facts.stop.killed)
    planned = operation.kind is OperationKind.SWITCHOVER
    if _has_last_wal(state, entries, facts.wal_end):
        return Phase.DONE, summary + warning
    if facts.stop.killed:
        return Phase.FAILED if planned else Phase.DONE, summary + warning + _SO_LOST
    if not (planned or operation.source):
        return Phase.DONE, summary
    cause = f" ({slow_disk})" if slow_disk else ""
    warning = f"; warning: the last WAL of {operation.source} is not confirmed{cause}{_SO_LOST}"
    return Phase.DONE if facts.synchronous or not planned else Phase.FAILED, summary + warning


def _has_last_wal(state: ClusterState, entries: list[HistoryEntry], wal_end: Position | None) -> bool:
    """Return whether the primary has the WAL up to `wal_end`, after the elections in `entries`."""
    if wal_end is None:
        # Before format 5, the entry after a restore or a quorum recovery does not say so.
        return len(entries) == 1 and state.appointment is not None and state.appointment.has_all_wal
    # A winner can be lost too. The last one that left the old primary's timeline decides how much of it is kept.
    starts = [entry.start for entry in entries if entry.start and entry.start.timeline <= wal_end.timeline]
    return bool(starts) and starts[-1] >= wal_end


def step_warnings(operation: Operation) -> str:
    warnings = []
    for step in operation.steps:
        if step.done:
            killed = old_texts.step_kill(operation, step.member) if step.killed is None else step.killed
            warnings.append(kill_warning(step.member, killed))
    return "".join(dict.fromkeys(warnings))


def takeover_warning(state: ClusterState, operation: Operation) -> str:
    """Say that a standby has replaced the primary that this operation stopped for a restart in place."""
    stopped = any(mark.phase is Phase.STOPPING for mark in operation.marks)
    moves = [entry for entry in state.history if entry.epoch > operation.epoch and entry.primary != entry.previous]
    in_place = {step.member for step in operation.steps if not step.by_switchover}
    if not stopped or not moves or moves[0].previous not in in_place:
        return ""
    return f"; {moves[0].primary} took over as primary{_SO_LOST}, and unlogged tables are empty"
