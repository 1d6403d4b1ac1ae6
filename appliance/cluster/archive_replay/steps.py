"""Apply the commands of the replay of the archive (R34). The stored texts cannot change within a format."""

from collections.abc import Iterator
from itertools import pairwise
from typing import assert_never

from appliance.cluster import operations
from appliance.cluster.archive_replay.commands import BeginReplay, EndReplay, NoteArchiveEnd, ReplayCommand
from appliance.cluster.archive_replay.sources import current_timeline, last_replay, may_follow
from appliance.cluster.archive_replay.values import ArchiveEnd, ArchiveReplay
from appliance.cluster.records import Event
from appliance.cluster.state import ClusterState
from appliance.cluster.values import Timeline
from appliance.frozen import replace

_RESULT_LIMIT = 1000
_SEARCHING = "{0} searches the archive for WAL that it lacks"


def step(state: ClusterState, command: ReplayCommand) -> ClusterState | str:
    if state.appointment is None or state.election is None or state.election.number != command.election:
        return f"election.moved: primary election {command.election} is not open"
    replay = state.running_replay
    if isinstance(command, BeginReplay):
        return appointment_refused(state) or _begin(state, command)
    if replay is None:
        return f"election.moved: no member replays the archive in primary election {command.election}"
    match command:
        case NoteArchiveEnd():
            return _note_end(state, replay, command.found)
        case EndReplay():
            return _end(state, replay, command)
        case _:
            assert_never(command)


def appointment_refused(state: ClusterState) -> str | None:
    """No vote is final while a member reads the archive."""
    replay = state.running_replay
    return None if replay is None else f"election.replaying: {replay.member} is replaying the archive"


def operation_id(state: ClusterState) -> str:
    operation = state.running_operation()
    return "" if operation is None else operation.id


def finished_members(state: ClusterState) -> frozenset[str]:
    """A new request tries the archive again."""
    last = last_replay(state)
    return last.finished if last is not None and last.operation == operation_id(state) else frozenset()


def _begin(state: ClusterState, command: BeginReplay) -> ClusterState | str:
    assert state.appointment is not None
    if command.member not in state.members:
        return f"member.unknown: {command.member} is not a cluster member"
    reopened = _next_election(state)
    replay = ArchiveReplay(
        epoch=state.appointment.epoch,
        election=reopened.epoch,
        member=command.member,
        start=command.start,
        operation=operation_id(state),
        finished=finished_members(state),
    )
    return _marked(replace(reopened, archive_replay=replay), command.at, _SEARCHING.format(command.member))


def _note_end(state: ClusterState, replay: ArchiveReplay, found: ArchiveEnd) -> ClusterState | str:
    if replay.found is not None:
        return "election.moved: the end of the archive is already recorded"
    noted = replace(state, archive_replay=replace(replay, found=found))
    if found.position is None or found.timeline == current_timeline(state):
        return noted
    numbers = (*(ended.timeline for ended in found.ancestors), found.timeline)
    increases = bool(found.ancestors) and all(older < newer for older, newer in pairwise((0, *numbers)))
    if not (increases and may_follow(state, found.timeline)):
        return f"timeline.wrong: timeline {found.timeline} does not continue the cluster's history"
    return _with_history(noted, found)


def _with_history(state: ClusterState, found: ArchiveEnd) -> ClusterState:
    """Record the promotions that the log has missed, so that their numbers are not assigned again (R14)."""
    assert state.appointment is not None
    known = {timeline.number: timeline for timeline in state.timelines}
    children = (*(ended.timeline for ended in found.ancestors[1:]), found.timeline)
    for number, ended in zip(children, found.ancestors, strict=True):
        if number > current_timeline(state):
            assigned = known.get(number) or Timeline(number, 0, "", ended.timeline)
            known[number] = replace(assigned, parent=ended.timeline, switch_lsn=ended.lsn)
    return replace(
        state,
        timelines=tuple(known[number] for number in sorted(known)),
        appointment=replace(state.appointment, timeline=found.timeline, opened=True),
    )


def _end(state: ClusterState, replay: ArchiveReplay, command: EndReplay) -> ClusterState:
    finished = replay.finished if command.interrupted else replay.finished | {replay.member}
    ended = replace(replay, finished=finished, result=command.result[:_RESULT_LIMIT])
    return _marked(replace(_next_election(state), archive_replay=ended), command.at, ended.result)


def _next_election(state: ClusterState) -> ClusterState:
    assert state.election is not None
    number = state.epoch + 1
    return replace(state, epoch=number, election=replace(state.election, number=number))


def _marked(state: ClusterState, at: str, detail: str) -> ClusterState:
    operation = state.running_operation()
    return state if operation is None else operations.marked(state, operation.id, operation.phase, at, detail)


def events_of(command: ReplayCommand, after: ClusterState) -> Iterator[Event]:
    replay = after.archive_replay
    if isinstance(command, BeginReplay):
        yield Event(0, command.at, "archive.replaying", command.member, _SEARCHING.format(command.member))
    elif isinstance(command, EndReplay) and replay is not None:
        yield Event(0, command.at, "archive.replayed", replay.member, replay.result)
