"""`failover --allow-data-loss`: when an operator may override R7 and R10, and what the history records.

An accepted loss is valid only for one node, one epoch and two WAL positions.
"""

from appliance.cluster.archive_replay.sources import last_replay
from appliance.cluster.records import AcceptedLoss, Lost
from appliance.cluster.state import ClusterState
from appliance.cluster.values import UNENDED, Position, Timeline, Vote


def accepted(state: ClusterState, node: str) -> AcceptedLoss | None:
    """Return the loss that the running operation accepts for this node as successor of the current primary."""
    asked, appointment = state.running_operation(), state.appointment
    if asked is None or appointment is None or asked.target != node or asked.epoch != appointment.epoch:
        return None
    return asked.accepted


def stated_stopped(state: ClusterState) -> bool:
    """Return whether the running operation declares the last primary stopped."""
    asked, appointment = state.running_operation(), state.appointment
    return (
        asked is not None
        and appointment is not None
        and asked.epoch == appointment.epoch
        and stopped(state, asked.accepted)
    )


def stopped(state: ClusterState, accepted: AcceptedLoss | None) -> bool:
    """Return whether the operator declared the last primary stopped, which the cluster cannot verify (R16)."""
    return accepted is not None and state.appointment is not None and accepted.stopped == state.appointment.node


def loss_refused(state: ClusterState, accepted: AcceptedLoss, own: Position, top: Position) -> str | None:
    """Return why the accepted loss does not cover this election result, or None.

    The voters do not overlap every set of standbys that can confirm a commit, so the votes do not fence the last
    primary. Only the end of its lease does (R3, R4).
    """
    if state.lease in UNENDED and state.appointment is not None:
        appointment = state.appointment
        return (
            f"lease.held: {appointment.node} may still accept writes in epoch {appointment.epoch},"
            f" and these votes do not fence it"
        )
    if own < accepted.candidate:
        return (
            f"loss.candidate: the candidate has WAL only up to {shown(own)}, but the loss was accepted for"
            f" {shown(accepted.candidate)}"
        )
    ahead = max(p for p in (state.last_known, top) if p is not None)
    if ahead > max(accepted.known, own):
        return (
            f"loss.larger: WAL exists up to {shown(ahead)}, but the loss was accepted only up to"
            f" {shown(accepted.known)}"
        )
    return None


def lost(state: ClusterState, own: Vote, votes: tuple[Vote, ...], refusal: str | None) -> Lost | None:
    """Return the loss to record in the history, or None if none was accepted or nothing is lost.

    WAL within `maximum_lag_on_failover` does not block the election, but still counts as lost (R10).
    """
    asked = state.running_operation()
    if asked is None or asked.accepted is None or accepted(state, own.node) is None:
        return None
    replay = last_replay(state)
    archived = replay.found.furthest if replay is not None and replay.found is not None else None
    known = max(p for p in (state.last_known, archived, *(v.position for v in votes)) if p is not None)
    lacks = lacking(state.timelines, known, own.position)
    if refusal is None and (state.synchronous or lacks == 0):
        return None
    return Lost(
        known=known,
        known_at=state.last_known_at if known == state.last_known else "",
        bytes=lacks,
        refusal=(refusal or "").partition(":")[0],
        requester=asked.requester,
        operation=asked.id,
        reason=asked.reason,
        stopped=asked.accepted.stopped,
    )


def lacking(timelines: tuple[Timeline, ...], known: Position, kept: Position) -> int | None:
    """Return the bytes of WAL up to `known` that `kept` lacks, or None if the point of divergence is unknown."""
    ours, theirs = _ancestry(timelines, kept), _ancestry(timelines, known)
    for timeline, end in theirs.items():
        if timeline in ours:
            ends = [at for at in (end, ours[timeline]) if at is not None]
            return max(0, known.lsn - min(ends)) if len(ends) == 2 else None
    return None


def fork_of(timelines: tuple[Timeline, ...], one: int, other: int) -> Position | None:
    """Return where the histories of two different timelines part, or None if that is unknown."""
    unlimited = 1 << 64
    ours, theirs = (_ancestry(timelines, Position(number, unlimited)) for number in (one, other))
    common = max(ours.keys() & theirs.keys(), default=0)
    lsn = min(ours.get(common) or 0, theirs.get(common) or 0)
    return Position(common, lsn) if 0 < lsn < unlimited else None


def _ancestry(timelines: tuple[Timeline, ...], position: Position) -> dict[int, int | None]:
    """Map each timeline in this position's history, newest first, to the LSN at which the history leaves it."""
    by_number = {t.number: t for t in timelines}
    found: dict[int, int | None] = {position.timeline: position.lsn}
    step = by_number.get(position.timeline)
    while step is not None and 0 < step.parent < step.number:
        before = found[step.number]
        # A position before the start of its own timeline is also before the parent's end.
        ends = [at for at in (step.switch_lsn, before) if at is not None]
        found[step.parent] = None if step.switch_lsn is None else min(ends)
        step = by_number.get(step.parent)
    return found


def shown(position: Position) -> str:
    """Format a position without raising: a command may hold an invalid LSN, and `apply` must still refuse it."""
    return f"{position.lsn >> 32:X}/{position.lsn & 0xFFFFFFFF:X} on timeline {position.timeline}"
