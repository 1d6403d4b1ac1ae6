"""Describe the result of a primary election: one line for `appliance history`, and the votes for the log."""

from collections.abc import Mapping
from enum import Enum, auto

from appliance.cluster import data_loss, elections, synchronous
from appliance.cluster.records import ElectionFacts, OperationKind
from appliance.cluster.state import ClusterState
from appliance.cluster.values import Appointment, Position, Vote


class Loss(Enum):
    """What an election may lose."""

    NONE = auto()
    UNACKNOWLEDGED = auto()
    ASYNCHRONOUS = auto()
    ACCEPTED = auto()
    AFTER_RECOVERY = auto()
    AFTER_RESTORE = auto()


def summary(
    state: ClusterState, winner: Vote, votes: tuple[Vote, ...], facts: ElectionFacts, commit_wait_epoch: int
) -> str:
    """Say how the primary changes in the open election, why, and what may be lost.

    The election's reason is included verbatim. It is left out only for a switchover that went as requested,
    where the primary shut down cleanly.
    """
    appointment, election, operation = state.appointment, state.election, state.running_operation()
    assert appointment is not None
    assert election is not None
    if state.last_primary is None:
        why = f" (site {state.site.term.cause})" if state.site is not None else ""
        return (
            f"Promotion of the standby cluster to {winner.node}{why},"
            f" with the source's WAL up to {data_loss.shown(winner.position)}"
        )
    possible = possible_loss(state, appointment, winner, votes)
    loss = _loss_in_words(possible, state, winner, votes, facts)
    if possible is Loss.UNACKNOWLEDGED and commit_wait_epoch != appointment.epoch:  # R5b
        loss += ", unless a cancel or a termination ended its wait for a standby"
    if winner.node == appointment.node:
        return f"Re-election of {appointment.node}: {election.reason}; {loss}"
    if operation is None or operation.kind is not OperationKind.SWITCHOVER:
        return f"Failover from {appointment.node} to {winner.node}: {election.reason}; {loss}"
    headline = f"Planned switchover from {appointment.node} to {winner.node}"
    if appointment.ended is None or operation.target not in {"", winner.node}:
        return f"{headline}: {election.reason}; {loss}"
    return f"{headline} ({operation.reason}); {loss}" if operation.reason else f"{headline}; {loss}"


def possible_loss(state: ClusterState, appointment: Appointment, winner: Vote, votes: tuple[Vote, ...]) -> Loss:
    """Claim that nothing is lost only where R7 guarantees it."""
    if elections.winner_refused(state, winner, votes) is not None:
        return Loss.ACCEPTED
    if state.recovery.number > (state.history[-1].recovery if state.history else 0):
        # R13a: the lost majority may have acknowledged commits that this log knows nothing about.
        return Loss.AFTER_RECOVERY
    if appointment.timeline == state.backups.restored_timeline:
        return Loss.AFTER_RESTORE
    if appointment.ended is not None and winner.position >= appointment.ended:
        return Loss.NONE
    return Loss.UNACKNOWLEDGED if state.synchronous else Loss.ASYNCHRONOUS


def _loss_in_words(loss: Loss, state: ClusterState, winner: Vote, votes: tuple[Vote, ...], facts: ElectionFacts) -> str:
    gap_bytes = known_gap_bytes(state, winner, votes)
    gap = f" (at least {gap_bytes} bytes of WAL)" if gap_bytes else ""
    at_risk = f"commits after {data_loss.shown(winner.position)} may be lost{gap}"
    operation = state.running_operation()
    abandons_primary = operation is not None and operation.kind is OperationKind.FAILOVER and operation.source
    cut_short = (facts.stop.killed or abandons_primary) and not facts.is_complete_at(winner.position)
    return {
        Loss.NONE: "no data lost",
        Loss.UNACKNOWLEDGED: "no synchronous commit lost" if cut_short else "no acknowledged commit lost",
        Loss.ASYNCHRONOUS: f"replication was asynchronous: {at_risk}",
        Loss.ACCEPTED: f"data loss accepted: {at_risk}",
        Loss.AFTER_RECOVERY: f"first election after a quorum recovery: {at_risk}",
        Loss.AFTER_RESTORE: "it continues with the restored data",
    }[loss]


def known_gap_bytes(state: ClusterState, winner: Vote, votes: tuple[Vote, ...]) -> int:
    known = elections.latest(state.last_known, *(vote.position for vote in votes)) or winner.position
    return data_loss.lacking(state.timelines, known, winner.position) or 0


def tally(state: ClusterState, winner: Vote, votes: tuple[Vote, ...]) -> str:
    """Say why these votes elect the winner, with their positions and how many were required (R7, R10)."""
    cast = f"{synchronous.counted(votes)} ({positions({vote.node: vote.position for vote in votes})})"
    overridden = elections.winner_refused(state, winner, votes)
    if overridden is not None:
        return f"{winner.node} was forced with {cast}, overriding {overridden}"
    why = f"{winner.node} has the highest WAL position of {cast}"
    return f"{why}, {elections.votes_in_words(state, votes)}" if state.synchronous else why


def positions(votes: Mapping[str, Position]) -> str:
    return ", ".join(f"{name} at {data_loss.shown(position)}" for name, position in sorted(votes.items()))
