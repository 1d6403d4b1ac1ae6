"""Logical slots in `slots`, `status` and `doctor`."""

from collections.abc import Iterator, Mapping
from contextlib import suppress
from datetime import datetime

from appliance.cluster.lsn import format_lsn
from appliance.cluster.sites.roles import follows
from appliance.cluster.slots.lost import is_lost
from appliance.cluster.slots.steps import KEPT_LIMIT
from appliance.cluster.slots.values import KeptSlot, SlotSpec, is_table_sync
from appliance.cluster.values import Position
from appliance.ha.agent import hold_back
from appliance.ha.model.logical_slots import CopySeen, Readiness
from appliance.ha.model.reports import Report
from appliance.ha.slots.members import keeps_copies, shared_lsn
from appliance.status.current import CurrentStatus
from appliance.status.feature_views import CopyView, LogicalSlotView
from appliance.status.snapshot import Finding
from appliance.words import size

_RECREATED_S = 3600.0
_NAMES_SHOWN = 5
_CORRECT_XMIN = {14: 18, 15: 13, 16: 9, 17: 5}
"""The first minor releases in which an advance cannot move catalog_xmin too far (May 2025)."""
_WAIT = "wait a few seconds"
_REASONS: Mapping[Readiness, tuple[str, str]] = {
    Readiness.UNPROVEN: (
        "vacuum may have removed catalog rows that it needs",
        "let the consumer read: the copy is proven once it has advanced",
    ),
    Readiness.INVALID: ("PostgreSQL has invalidated it", "a standby replaces it; on a primary, switch over"),
    Readiness.FAILING: ("it cannot be used", "install the plugin on {member}, or correct the error"),
    Readiness.REPLAYING: ("it has not been checked yet", "wait until {member} has replayed its WAL"),
    Readiness.COPYING: ("it is being copied", f"{_WAIT}, or end the oldest transaction on the primary"),
    Readiness.CONSUMER: (
        "the consumer has not confirmed a position that this member can copy",
        "start the consumer, or run `appliance restart {member}`",
    ),
    Readiness.RESTART: (
        "it is copied at the next start of PostgreSQL",
        "run `appliance restart {member}`; it restarts by itself only if commits do not need it",
    ),
    Readiness.STRANDED: (
        "the primary has no copy",
        "switch over to a member that has the slot, or accept a gap with `appliance slots reset NAME`",
    ),
    Readiness.ERROR: (
        "it could not be copied",
        "install the plugin or raise max_replication_slots if the error says so, then run `appliance restart {member}`",
    ),
}


def _reported(status: CurrentStatus) -> dict[str, tuple[Report | None, Mapping[str, CopySeen]]]:
    """Return the report and the copies by ID of each member that has or should have some."""
    heard, found = status.heard(), dict[str, tuple[Report | None, Mapping[str, CopySeen]]]()
    major = max((seen.report.server_version for seen in heard.values()), default=0) // 10000
    for name in sorted(status.state.members):
        report = heard[name].report if name in heard else None
        copies = {copy.id: copy for copy in report.logical.copies} if report and report.logical else {}
        if copies or keeps_copies(status.state, name, major):
            found[name] = (report, copies)
    return found


def logical_views(status: CurrentStatus) -> Iterator[LogicalSlotView]:
    state = status.state
    if not state.logical_slots.kept or state.appointment is None:
        return
    reported = _reported(status)
    for name, kept in sorted(state.logical_slots.kept.items()):
        found = {
            m: (report, copies[kept.id]) for m, (report, copies) in reported.items() if report and kept.id in copies
        }
        nowhere = len(found) == len(reported) and not any(copy.exists for _, copy in found.values())
        lost = is_lost(kept) or (nowhere and not follows(state))
        members = tuple(_copy_view(member, found.get(member), lost=lost) for member in reported)
        confirmed = (Position(report.timeline, copy.confirmed_lsn) for report, copy in found.values())
        lsn = max((shared_lsn(state, position, state.appointment.timeline) for position in confirmed), default=0)
        yield LogicalSlotView(
            name=name,
            database=kept.spec.database,
            plugin=kept.spec.plugin,
            two_phase=kept.spec.two_phase or any(copy.two_phase for _, copy in found.values()),
            read_on=next((member for member, (_, copy) in found.items() if copy.read), None),
            confirmed_lsn=format_lsn(lsn) if lsn else None,
            lag_bytes=status.lag_bytes(lsn),
            retained_bytes=max((c.retained_bytes for c in members if c.retained_bytes is not None), default=None),
            held_back=any(copy.held_back for _, copy in found.values()),
            lost=lost,
            members=members,
        )


def is_read(status: CurrentStatus, view: LogicalSlotView) -> bool | None:
    """Return None if the consumer may be reading on a primary that has not reported."""
    unknown = any(copy.state == "unknown" and copy.member == status.state.primary for copy in view.members)
    return None if view.read_on is None and unknown else view.read_on is not None


def _copy_view(member: str, found: tuple[Report, CopySeen] | None, *, lost: bool) -> CopyView:
    if found is None:
        return CopyView(member, "unknown", "", "", None, None)
    report, copy = found
    facts = (format_lsn(copy.confirmed_lsn), max(0, report.lsn - copy.restart_lsn)) if copy.exists else (None, None)
    if copy.readiness is Readiness.READY:
        return CopyView(member, "ready", "", "", *facts)
    detail = ": ".join(filter(None, (_REASONS[copy.readiness][0], copy.error)))
    if lost or copy.readiness is Readiness.INVALID:
        return CopyView(member, "lost", Readiness.INVALID, "no member has a valid copy" if lost else detail, *facts)
    return CopyView(
        member, "unproven" if copy.readiness is Readiness.UNPROVEN else "waiting", copy.readiness, detail, *facts
    )


def logical_findings(status: CurrentStatus) -> Iterator[Finding]:
    """Group the slots that are not ready by member and reason, because there may be hundreds."""
    waiting: dict[tuple[str, str, str], list[str]] = {}
    if len(status.state.logical_slots.kept) >= KEPT_LIMIT:
        message = f"{KEPT_LIMIT} logical slots are kept, and further ones do not survive a failover"
        yield Finding("slot.too_many", "degraded", "", message, "drop slots, or list some in ignore_slots")
    for view in logical_views(status):
        if not follows(status.state):
            yield from _about_slot(status, view, status.state.logical_slots.kept[view.name])
        for copy in () if view.lost or is_table_sync(view.name) else view.members:
            if copy.state != "ready" and (copy.reason or _is_up(status, copy.member)):
                waiting.setdefault((copy.member, copy.reason, copy.detail), []).append(view.name)
    for (member, reason, detail), names in sorted(waiting.items()):
        more = f" and {len(names) - _NAMES_SHOWN} more" if len(names) > _NAMES_SHOWN else ""
        slots = f"slot {names[0]} is" if len(names) == 1 else f"slots {', '.join(names[:_NAMES_SHOWN])}{more} are"
        hint = _REASONS[Readiness(reason)][1].format(member=member) if reason else _WAIT
        message = f"logical {slots} not ready on {member}: {detail or 'it has not been checked yet'}"
        yield Finding("slot.not_ready", "degraded", member, message, hint)


def _is_up(status: CurrentStatus, member: str) -> bool:
    """A member that is down has findings of its own."""
    seen = status.heard().get(member)
    return seen is not None and seen.report.in_recovery is not None


def _about_slot(status: CurrentStatus, view: LogicalSlotView, kept: KeptSlot) -> Iterator[Finding]:
    name, declared = view.name, status.policy.logical.declared.get(view.name)
    again = f"run `appliance slots reset {name}`, and give the consumer a new initial copy"
    drop = f"`appliance config set slots.{name}=null` and " * (declared is not None) + f"`appliance slots drop {name}`"
    if view.lost:
        message = f"no member has a valid copy of logical slot {name}, so its consumer cannot continue"
        yield Finding("slot.lost", "degraded", "", message, f"{again}; or run {drop}")
    if is_read(status, view) is False and any(name in seen.report.slot_wal for seen in status.heard().values()):
        message = f"logical slot {name} has no consumer, and retains {size(view.retained_bytes or 0)} of WAL"
        hint = f"start its consumer, or run {drop}; it is invalidated before a disk is full"
        yield Finding("slot.unused", "degraded", "", message, hint)
    if declared is not None and declared != SlotSpec(view.database, view.plugin, view.two_phase and declared.two_phase):
        actual = f"database {view.database}, plugin {view.plugin} and two_phase {str(view.two_phase).lower()}"
        message = f"logical slot {name} has {actual}, unlike slots.{name}"
        yield Finding("slot.mismatch", "degraded", "", message, f"correct the configuration, or {again}")
    with suppress(ValueError):
        if status.snapshot.wall_time - datetime.fromisoformat(kept.recreated_at).timestamp() < _RECREATED_S:
            message = f"logical slot {name} was created again at {kept.recreated_at}, on a member that had no copy"
            yield Finding("slot.recreated", "degraded", "", message, "its consumer may have a gap: compare its data")


def logical_checks(status: CurrentStatus) -> Iterator[tuple[str, bool, str, str]]:
    version = status.snapshot.report.server_version
    if not status.state.logical_slots.kept or not version:
        return
    major, minor = divmod(version, 10000)
    problem = ""
    if minor < _CORRECT_XMIN.get(major, 0):
        problem = "can remove catalog rows that the copy of a logical slot needs"
    elif major >= 17 and not hold_back.is_supported(version):
        problem = "cannot hold consumers back until a commit is safely replicated"
    detail = f"PostgreSQL {major}.{minor} {problem or 'has the fixes that logical slots need'}"
    yield "host.logical_slots", not problem, detail, f"install the current minor release of PostgreSQL {major}"
