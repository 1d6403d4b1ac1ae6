"""When the leader starts a verify or a repair by itself. No I/O."""

from collections.abc import Iterator

from appliance.cluster.causes import Failure
from appliance.cluster.integrity.commands import BeginPageCheck
from appliance.cluster.integrity.values import Scope
from appliance.cluster.records import OperationKind, Order
from appliance.features.integrity.feature import scheduled_s
from appliance.ha.election.fitness import faults
from appliance.ha.model.disk.damage import NOTICED
from appliance.status.snapshot import NodeSnapshot

_DAY_S = 86400
_FIRST_PAUSE_S = 20.0
_PAUSE_PER_SECOND_READ = 5


def due(snapshot: NodeSnapshot) -> BeginPageCheck | None:
    state = snapshot.state
    if state.pause is not None:
        return None
    for kind, members, reason, occasion in _occasions(snapshot):
        if (key := f"{reason} {occasion}") not in state.integrity.occasions and not state.page_check:
            name = f"{kind}-{snapshot.wall_time * 1000:.0f}"
            busy = any(each.task is None for each in state.under_way)
            return None if busy else BeginPageCheck(name, kind, Scope(members), Order("", reason), key)
    return None


def _occasions(snapshot: NodeSnapshot) -> Iterator[tuple[OperationKind, tuple[str, ...], str, object]]:
    state, policy, integrity = snapshot.state, snapshot.policy.integrity, snapshot.state.integrity
    damaged, last_s = integrity.damaged, integrity.last_verify.ended_s if integrity.last_verify else 0.0
    can_compare = any(seen.report.streaming for seen in snapshot.reports.values())
    for name, seen in snapshot.reports.items():
        report, known = seen.report, integrity.members.get(name)
        ready = report.running and (report.streaming or name == state.leader)
        if known and name in damaged and ready and report.incarnation not in {"", known.incarnation}:
            yield OperationKind.VERIFY, (name,), f"{name} has a rebuilt data directory", report.incarnation
        logged = any(fault.from_log for fault in faults(seen))
        day = (snapshot.wall_time // _DAY_S, known.episodes_s[-1:] if known else ())
        if name not in damaged and ready and logged:
            yield OperationKind.VERIFY, (name,), f"{NOTICED} on {name}", day
        elif name not in damaged and ready and can_compare and report.health and report.health.suspects_damage:
            reason = f"PostgreSQL's log reports damage on {name}"
            if occasion := _next_for_a_suspicion(snapshot, reason):
                yield OperationKind.VERIFY, (name,), reason, occasion
        for source in report.notes.damaged_sources if report.notes.copy_failure is Failure.DAMAGED_PAGES else ():
            yield (
                OperationKind.VERIFY,
                (),
                f"a base backup from {source} had damaged pages",
                snapshot.wall_time // _DAY_S,
            )
    for each in [each for each in state.backups.damage if each.kind == "pages" and not damaged][-1:]:
        yield OperationKind.VERIFY, (), f"backup {each.name} has damaged pages", ""
    chosen = tuple(
        name for name in damaged if (own := integrity.members[name]).proven and not own.repeats(snapshot.wall_time)
    )
    if chosen and policy.repair == "auto":
        yield OperationKind.REPAIR, chosen, "integrity.repair is auto", last_s
    if due_s := scheduled_s(snapshot):
        yield OperationKind.VERIFY, (), "scheduled", due_s


def _next_for_a_suspicion(snapshot: NodeSnapshot, reason: str) -> str:
    """Any role can cause one, so each further verify on a day waits longer. Return nothing while it has to wait."""
    integrity = snapshot.state.integrity
    day = f"{snapshot.wall_time // _DAY_S:.0f}"
    count = sum(key.startswith(f"{reason} {day} ") for key in integrity.occasions)
    if count and (last := integrity.last_verify) is not None:
        pause_s = max(_FIRST_PAUSE_S * 4 ** (count - 1), _PAUSE_PER_SECOND_READ * last.seconds)
        if snapshot.wall_time - last.ended_s < pause_s:
            return ""
    return f"{day} {count}"
