"""The requests `backup find`, `open`, `extract` and `close`."""

from typing import ClassVar, Literal

from appliance.cluster.backup.commands import BeginRepositoryTask, DiscardArtifacts
from appliance.cluster.backup.values import RestorePlan, Selection, Target, Task
from appliance.cluster.records import OperationKind
from appliance.features.backup.rules.admission import enabled_check, idle_check
from appliance.frozen import frozen
from appliance.ha.admission.spec import ADMIN, OperationSpec, RequestContext
from appliance.ha.leader.backup_members import drill_member
from appliance.ha.leader.backup_schedule import watch
from appliance.ha.model import conflicts
from appliance.ha.model.checks import Check, runs_owner_code
from appliance.ha.model.predicates import free_timeline
from appliance.ha.model.reports import FRESH_S


@frozen
class _Reading:
    reads_repository: ClassVar[bool] = True
    selection: Selection
    target: Target = Target()
    second: bool = False
    member: str = ""
    plan: RestorePlan | None = None
    """set by the Raft leader, together with `member`"""


@frozen
class FindRequest(_Reading):
    kind: Literal["find"] = "find"


@frozen
class OpenRequest(_Reading):
    kind: Literal["open"] = "open"


@frozen
class ExtractRequest(_Reading):
    kind: Literal["extract"] = "extract"


@frozen
class CloseRequest:
    operation: str = ""
    """remove its result files instead of the open copy"""
    kind: Literal["backup_close"] = "backup_close"


RecoveryRequest = FindRequest | OpenRequest | ExtractRequest


def members_for(request: RecoveryRequest, context: RequestContext) -> list[str]:
    """Return the members that may do the work: that of the open copy, the standby with most space, then the others."""
    state, reports, copy = context.state, context.reports, context.state.backups.open_copy
    ranked = (copy.member if copy else "", drill_member(state, reports, context.policy), *sorted(state.members))
    reporting = (name for name in dict.fromkeys(ranked) if name in reports and reports[name].age_s <= FRESH_S)
    able = (name for name in reporting if (m := state.members.get(name)) and m.incarnation and not m.maintenance)
    return [name for name in able if request.member in {"", name}]


def _checks(request: RecoveryRequest, context: RequestContext) -> tuple[Check, ...]:
    checks = [enabled_check(context, second=request.second), idle_check(context)]
    if context.policy.citus is not None and not isinstance(request, FindRequest):
        detail = "a copy of a Citus group would read the running groups; restore into a new cluster instead"
        checks.append(Check("citus.unsupported", "", False, detail))
    if not members_for(request, context):
        detail = "this needs a member with a data directory that is reporting and not in maintenance"
        checks.append(Check("restore.member", request.member, False, detail))
    if request.selection.into and context.state.primary is None:
        checks.append(Check("cluster.no_primary", "", False, "--into needs a primary; use --file"))
    if request.selection.into:
        restores = "pg_restore restores extensions, and the objects that a superuser owns, as a superuser"
        checks.append(runs_owner_code(f"{restores}; they can call functions that other owners wrote"))
    return tuple(checks)


def _command(request: RecoveryRequest, context: RequestContext) -> BeginRepositoryTask:
    task = Task(
        members_for(request, context)[0], plan=request.plan, timeline=free_timeline(context.state, context.reports)
    )
    kind = OperationKind(request.kind)
    return BeginRepositoryTask(context.id, kind, task, context.order, request.second, request.selection)


def _close_checks(request: CloseRequest, context: RequestContext) -> tuple[Check, ...]:
    copy, running = context.state.backups.open_copy, context.state.running_task()
    if request.operation:
        busy = running is not None and running.id == request.operation
        return (Check("operation.running", "", not busy, f"operation {request.operation} must have ended"),)
    if copy is None:
        return (Check("backup.not_open", "", False, "no restored copy is open"),)
    return (Check("backup.not_open", copy.member, True, "stops the open copy and removes its files"),)


def _close_command(request: CloseRequest, context: RequestContext) -> DiscardArtifacts:
    if request.operation or (copy := context.state.backups.open_copy) is None:
        return DiscardArtifacts(request.operation, "files", context.order)
    return DiscardArtifacts(copy.operation, "copy", context.order)


FIND = OperationSpec(FindRequest, _checks, _command, watch, conflicts=conflicts.REPOSITORY, needs=(ADMIN,))
OPEN = OperationSpec(OpenRequest, _checks, _command, watch, conflicts=conflicts.REPOSITORY, needs=(ADMIN,))
EXTRACT = OperationSpec(ExtractRequest, _checks, _command, watch, conflicts=conflicts.REPOSITORY, needs=(ADMIN,))
CLOSE = OperationSpec(
    CloseRequest, _close_checks, _close_command, needs_reports=False, conflicts=conflicts.NONE, needs=(ADMIN,)
)
