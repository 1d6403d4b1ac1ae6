"""How far the WAL of each data directory is known to reach (R13b).

A directory with less WAL than the log records for its incarnation was reverted, for example to a VM snapshot.
"""

from collections.abc import Mapping

from appliance.cluster.commands import NoteProgress
from appliance.cluster.state import ClusterState
from appliance.cluster.values import Reached, Vote
from appliance.frozen import replace

SINCE_FORMAT = 2
_SMALLEST_PAGE_BYTES = 1024


def is_record_end(flushed_lsn: int) -> bool:
    """PostgreSQL flushes and sends WAL up to the end of a record or of a page; a page may end inside a record."""
    return flushed_lsn % _SMALLEST_PAGE_BYTES != 0


def reached_lsn(state: ClusterState, name: str, incarnation: str) -> int:
    """Return the LSN up to which this data directory had complete records on disk; 0 if unknown."""
    known, appointment, last = state.reached.get(name), state.appointment, state.last_known
    lsn = known.lsn if known is not None and known.incarnation == incarnation else 0
    if appointment is None or last is None or (appointment.node, appointment.incarnation) != (name, incarnation):
        return lsn
    written_here = appointment.opened and last.timeline == appointment.timeline
    return max(lsn, last.lsn) if written_here and is_record_end(last.lsn) else lsn


def reverted(state: ClusterState, vote: Vote) -> bool:
    """Whether the vote shows less WAL than its data directory once had."""
    return state.format >= SINCE_FORMAT and vote.position.lsn < reached_lsn(state, vote.node, vote.incarnation)


def noted(state: ClusterState, command: NoteProgress) -> Mapping[str, Reached]:
    """Merge the command's positions; those of removed members and replaced directories are dropped."""
    entries = sorted((*state.reached.items(), *command.reached.items()), key=lambda entry: entry[1].lsn)
    current = {name: member.incarnation for name, member in state.members.items() if member.incarnation}
    return {name: reached for name, reached in entries if current.get(name) == reached.incarnation}


def at_appointment(state: ClusterState, winner: Vote) -> Mapping[str, Reached]:
    """Cap every position at the winning vote: WAL beyond it is not part of the new history."""
    if state.format < SINCE_FORMAT:
        return state.reached
    end_lsn = winner.position.lsn
    known = {name: Reached(m.incarnation, reached_lsn(state, name, m.incarnation)) for name, m in state.members.items()}
    capped = {name: replace(reached, lsn=min(reached.lsn, end_lsn)) for name, reached in known.items() if reached.lsn}
    if is_record_end(end_lsn):
        return {**capped, winner.node: Reached(winner.incarnation, end_lsn)}
    return {name: reached for name, reached in capped.items() if reached.lsn < end_lsn}
