"""The Raft leader's part in a restore of the whole cluster (R19)."""

from appliance.cluster.backup.commands import Restored
from appliance.cluster.backup.restore import may_still_write, unusable
from appliance.cluster.commands import AdvanceOperation
from appliance.cluster.joint.roles import is_joint
from appliance.cluster.records import Operation, Phase
from appliance.cluster.refusal import Refusal
from appliance.cluster.values import UNENDED
from appliance.ha.leader.backup_schedule import watch
from appliance.ha.leader.unclean_stop import why_unclean
from appliance.ha.model.predicates import primary_report
from appliance.ha.model.situation import Plan, Situation, fresh, silence_s
from appliance.ha.model.waiting import standstill_s

_STOP_LIMIT_S = 120.0
_SETTLE_S = 10.0
"""After the primary has stopped: how long clients wait for the last conditions, before the old data serve again."""
_PROMOTE_LIMIT_S = 600.0
_SHUTDOWN_RECORD_BYTES = 8192
"""A primary switches WAL before its shutdown checkpoint, so that record is on the first page of a segment."""


def advance_restore(situation: Situation) -> Plan | None:
    """Advance a restore during an election. An election without a winner would otherwise hold back all operations."""
    operation = situation.state.restore_in(*Phase)
    return advance(situation, operation) if operation is not None and situation.state.election is not None else None


def advance(situation: Situation, operation: Operation) -> Plan | None:
    assert operation.task is not None
    if operation.phase is Phase.ELECTING:
        return _await_primary(situation, operation)
    if (refused := unusable(situation.state, operation.task)) is not None:
        return _give_up(situation, operation, Refusal.parse(refused).message)
    return _replace_data(situation, operation) if operation.phase is Phase.STOPPING else watch(situation, operation)


def _replace_data(situation: Situation, operation: Operation) -> Plan | None:
    waited_s = situation.leader.waits_s.get(operation.id, 0.0)
    if situation.state.lease in UNENDED:
        late = (
            standstill_s(situation, waited_s, (situation.state.primary or operation.source,))
            > _STOP_LIMIT_S + _SETTLE_S
        )
        return _give_up(situation, operation, f"the primary has not stopped after {waited_s:.0f} s") if late else None
    missing = _missing(situation, operation)
    if not missing:
        return Plan(
            f"restore {operation.id}: replacing the cluster's data", (Restored(operation.id, situation.wall_time),)
        )
    return _give_up(situation, operation, missing) if min(waited_s, silence_s(situation.leader)) > _SETTLE_S else None


def _missing(situation: Situation, operation: Operation) -> str:
    """Return what is not ready yet, or an empty string."""
    if fresh(situation, operation.target) is None:
        return f"{operation.target} is not reporting"
    if (refused := may_still_write(situation.state)) is not None:
        return Refusal.parse(refused).message
    if not operation.source or situation.state.backups.loss_allowed:
        return ""  # there was no primary or no working archive, as the operator was shown
    appointment, seen = situation.state.appointment, situation.reports.get(operation.source)
    archived = seen.report.archived if seen is not None else None
    if appointment is None or appointment.ended is None:
        return f"{why_unclean(situation.state, operation.source)}, so its last WAL is not archived"
    if (
        archived is None
        or archived.timeline != appointment.timeline
        or appointment.ended.lsn - archived.lsn > _SHUTDOWN_RECORD_BYTES
    ):
        return f"{operation.source} could not archive its last WAL"
    return ""


def _await_primary(situation: Situation, operation: Operation) -> Plan | None:
    state, report = situation.state, primary_report(situation.state, situation.reports)
    if state.primary is not None and report is not None and not report.gate:
        if state.primary != operation.target:
            return _end(
                situation, operation, Phase.FAILED, f"{state.primary} was promoted instead of {operation.target}"
            )
        earlier = [t.number for t in state.timelines if t.number < state.backups.restored_timeline]
        opened = [t.number for t in state.timelines if t.number in earlier and t.switch_lsn is not None]
        undo = f"; to undo, run `appliance restore --latest --timeline {opened[-1]}`" if opened else ""
        undo += ", which returns to the last point of all groups" * bool(undo and is_joint(state, operation.id))
        undo += ", which lacks the commits that were not archived" * bool(undo and state.backups.loss_allowed)
        done = (state.backups.reached, state.access.roles_summary)
        parts = (f"{state.primary} is the primary", *done, f"the standbys are being rebuilt{undo}")
        return _end(situation, operation, Phase.DONE, "; ".join(filter(None, parts)))
    if (
        standstill_s(situation, situation.leader.waits_s.get(operation.id, 0.0), (operation.target,))
        <= _PROMOTE_LIMIT_S
    ):
        return None
    detail = f"only {operation.target} has the restored data, and it is not promoted: start it, or restore again"
    return _end(situation, operation, Phase.FAILED, detail)


def _give_up(situation: Situation, operation: Operation, why: str) -> Plan:
    return _end(situation, operation, Phase.FAILED, f"{why}; the cluster keeps its data")


def _end(situation: Situation, operation: Operation, phase: Phase, detail: str) -> Plan:
    return Plan(
        f"restore {operation.id}: {detail}", (AdvanceOperation(operation.id, phase, situation.wall_time, detail),)
    )
