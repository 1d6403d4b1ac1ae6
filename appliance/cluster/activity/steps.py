"""Apply the commands about findings and signals, and derive their events."""

from collections.abc import Iterator

from appliance.cluster.activity.commands import ActivityCommand, NoteFindings, NoteSignal, OpenFinding
from appliance.cluster.records import Event
from appliance.cluster.state import ClusterState
from appliance.frozen import replace

BEGAN = "finding.began"
ENDED = "finding.ended"
OPEN_LIMIT = 100
FINDING_EVENTS_KEPT = 200
"""The rest of the event list is safe from them, so that a failover stays in it."""
_MESSAGE_LIMIT = 500


def step(state: ClusterState, command: ActivityCommand) -> ClusterState:
    if isinstance(command, NoteSignal):
        return state
    found = {(each.code, each.member): each for each in state.open_findings}
    for ended in command.ended:
        found.pop((ended.code, ended.member), None)
    for began in command.began:
        key = (began.code, began.member)
        if key in found and began.severity == "critical":
            found[key] = replace(found[key], severity=began.severity)
        elif key not in found and len(found) < OPEN_LIMIT:
            found[key] = replace(began, message="")
    return replace(state, open_findings=tuple(found.values()))


def events_of(before: ClusterState, command: ActivityCommand, after: ClusterState) -> Iterator[Event]:
    if isinstance(command, NoteFindings):
        yield from _finding_events(before, command, after)
        return
    order = command.order
    if command.terminated:
        kind = "session.terminated"
        text = f"process {command.pid} on {command.member} was terminated"
    else:
        kind = "session.cancelled"
        text = f"the statement of process {command.pid} on {command.member} was cancelled"
    yield Event(0, order.at, kind, command.member, text, order.requester, order.reason)


def _finding_events(before: ClusterState, command: NoteFindings, after: ClusterState) -> Iterator[Event]:
    old = {(each.code, each.member): each for each in before.open_findings}
    new = {(each.code, each.member): each for each in after.open_findings}
    for ended in command.ended:
        if (finding := old.pop((ended.code, ended.member), None)) is not None:
            text = f"{ended.code} has ended" + (f" on {ended.member}" if ended.member else "")
            yield Event(0, ended.ended_at, ENDED, ended.code, text, before=_fields(finding))
    for began in command.began:
        key = (began.code, began.member)
        if key in new and new[key] != old.get(key):
            old[key] = new[key]
            text = f"{began.code}: {began.message[:_MESSAGE_LIMIT]}"
            yield Event(0, began.began_at, BEGAN, began.code, text, after=_fields(new[key]))


def _fields(finding: OpenFinding) -> dict[str, str]:
    return {"member": finding.member, "severity": finding.severity, "began_at": finding.began_at}


def without_old_finding_events(events: tuple[Event, ...]) -> tuple[Event, ...]:
    numbers = [event.number for event in events if event.kind in {BEGAN, ENDED}]
    dropped = set(numbers[:-FINDING_EVENTS_KEPT])
    return tuple(event for event in events if event.number not in dropped) if dropped else events
