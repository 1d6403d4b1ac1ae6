"""The requests that take, test, remove and restore backups, and the checks that need no repository.

runtime/examine.py then asks the members.
"""

from functools import partial
from typing import Any, ClassVar, Literal

from appliance.cluster.backup import restore as stored
from appliance.cluster.backup.commands import (
    BeginDamagedRestore,
    BeginRepositoryTask,
    BeginTask,
    BeginUnarchivedRestore,
)
from appliance.cluster.backup.values import RestorePlan, Target, Task
from appliance.cluster.citus.groups import is_removed, linked_groups
from appliance.cluster.citus.points import ConsistentPoint
from appliance.cluster.joint.commands import BeginJoint
from appliance.cluster.joint.values import JointKind
from appliance.cluster.links.values import Link
from appliance.cluster.records import OperationKind
from appliance.cluster.refusal import Refusal
from appliance.cluster.state import ClusterState
from appliance.frozen import frozen, replace
from appliance.ha.admission.joint import Share, joint_checks, jointly
from appliance.ha.admission.spec import ADMIN, OperationSpec, RequestContext
from appliance.ha.leader import backup_schedule as schedule
from appliance.ha.leader import restore
from appliance.ha.leader.backup_members import (
    archiving_primary,
    backup_member,
    drill_member,
    expiry_member,
    restore_members,
)
from appliance.ha.model import conflicts
from appliance.ha.model.checks import Check
from appliance.ha.model.conflicts import Outcome
from appliance.ha.model.predicates import free_timeline

_RESTORE_CONFLICTS = replace(conflicts.EXCLUSIVE, backup=Outcome.CANCEL)


@frozen
class BackupRequest:
    full: bool = False
    second: bool = False
    kind: Literal["backup"] = "backup"


@frozen
class DrillRequest:
    second: bool = False
    kind: Literal["drill"] = "drill"


@frozen
class CheckRequest:
    """Always sent as a dry run: its checks are its result."""

    reads_repository: ClassVar[bool] = True
    kind: Literal["backup_check"] = "backup_check"


@frozen
class ExpireRequest:
    reads_repository: ClassVar[bool] = True
    label: str = ""
    """empty: the backups that `backup.keep` no longer needs"""
    second: bool = False
    kind: Literal["expire"] = "expire"


@frozen
class VerifyRequest:
    label: ClassVar[str] = ""
    second: bool = False
    kind: Literal["backup_verify"] = "backup_verify"


@frozen
class PinRequest:
    reads_repository: ClassVar[bool] = True
    label: str
    second: bool = False
    kind: Literal["pin"] = "pin"


@frozen
class UnpinRequest:
    reads_repository: ClassVar[bool] = True
    label: str
    second: bool = False
    kind: Literal["unpin"] = "unpin"


@frozen
class RestoreRequest:
    reads_repository: ClassVar[bool] = True
    target: Target
    member: str = ""
    """empty: the first suitable member with enough disk space"""
    delta: bool = False
    plan: RestorePlan | None = None
    """set by the Raft leader, together with `member`"""
    allow_damage: bool = False
    allow_data_loss: bool = False
    second: bool = False
    from_open: str = ""
    """instead of `target`: the operation that opened the copy"""
    share: Share = Share()
    point: ConsistentPoint | None = None
    """of all Citus groups; set by the Raft leader"""
    unarchived: bool = False
    """`allow_data_loss` has overridden a failing archive; set by the Raft leader"""
    kind: Literal["restore"] = "restore"

    def covers_groups(self, state: ClusterState) -> bool:
        return bool(linked_groups(state)) and not is_removed(state) and not self.allow_data_loss

    def for_peer(self, link: Link, context: RequestContext) -> "RestoreRequest":
        assert self.point is not None
        group = next(number for number, each in linked_groups(context.state).items() if each.id == link.id)
        return replace(self, target=self.point.target(group), member="", plan=None, share=Share(relayed=True))


def enabled_check(context: RequestContext, *, second: bool = False) -> Check:
    stanza = context.state.backups.of(second=second).stanza
    if context.state.standby is not None and context.state.site is not None:
        detail = f"this cluster follows site {context.state.site.peer}; take or restore backups there"
        return Check("cluster.standby", "", False, detail)
    if not context.policy.backup.enabled:
        detail = "backups are not enabled: run `appliance config set backup.enabled=true`"
        if context.state.standby is not None:
            detail = "a standby cluster has no backups: use those of its source, or run `appliance promote-cluster`"
        return Check("backup.disabled", "", False, detail)
    if second and not context.policy.backup.second:
        detail = "the second repository is not enabled: run `appliance config set backup.second=true`"
        return Check("backup.disabled", "", False, detail)
    detail = f"backups use stanza {stanza}" if stanza else "backups were just enabled: try again in a moment"
    return Check("backup.disabled", "", bool(stanza), detail)


def _archiving_check(context: RequestContext) -> Check:
    if name := archiving_primary(context.state, context.reports):
        return Check("backup.not_archiving", name, True, "runs with archive_mode = on")
    remedy = "if a restart is pending, run `appliance restart --pending --rolling`"
    return Check("backup.not_archiving", "", False, f"no primary is running with archive_mode = on; {remedy}")


def idle_check(context: RequestContext) -> Check:
    return conflicts.REPOSITORY.idle_check(context.state, "no backup, drill or restore is in progress")


def _backup_checks(request: BackupRequest, context: RequestContext) -> tuple[Check, ...]:
    return enabled_check(context, second=request.second), _archiving_check(context), idle_check(context)


def _backup_command(request: BackupRequest, context: RequestContext) -> BeginTask:
    member = "" if request.second else backup_member(context.state, context.reports, context.policy)
    task = Task(member, request.full, schedule.planned_key(f"request-{context.id}", second=request.second))
    return schedule.begin_task(context.id, OperationKind.BACKUP, task, context.order, second=request.second)


def _drill_checks(request: DrillRequest, context: RequestContext) -> tuple[Check, ...]:
    catalog = context.state.backups.of(second=request.second).catalog
    member = drill_member(context.state, context.reports, context.policy)
    exists = catalog is not None and bool(catalog.windows)
    remedy = "appliance backup now" + " --repo 2" * request.second
    found = "there is a backup" if exists else f"there is no backup to restore yet: run `{remedy}`"
    where = "will restore the newest backup beside its data directory" if member else "no member is running PostgreSQL"
    return (
        enabled_check(context, second=request.second),
        idle_check(context),
        Check("backup.none", "", exists, found),
        Check("member.unreachable", member, bool(member), where),
    )


def _drill_command(request: DrillRequest, context: RequestContext) -> BeginTask:
    task = Task(drill_member(context.state, context.reports, context.policy))
    return schedule.begin_task(context.id, OperationKind.DRILL, task, context.order, second=request.second)


def _task_checks(request: Any, context: RequestContext) -> tuple[Check, ...]:
    """Check an expiry, a verification or the change of a pin."""
    member = expiry_member(context.state, context.reports)
    work = "verify a remaining backup before it removes one" if request.kind == "expire" else "read the repository"
    where = f"will {work}" if member else "no data member is reporting"
    return (
        enabled_check(context, second=request.second),
        idle_check(context),
        Check("member.unreachable", member, bool(member), where),
    )


def _task_command(request: Any, context: RequestContext) -> BeginRepositoryTask:
    task = Task(expiry_member(context.state, context.reports), key=request.label)
    return BeginRepositoryTask(context.id, OperationKind(request.kind), task, context.order, request.second)


def candidates(request: RestoreRequest, context: RequestContext) -> list[str]:
    """Return the members that may restore, best first. `--delta` needs a standby and a primary that stays."""
    primary = context.state.primary
    able = [name for name in restore_members(context.state, context.reports) if request.member in {"", name}]
    return [name for name in able if primary not in {None, name}] if request.delta else able


def _restore_checks(request: RestoreRequest, context: RequestContext) -> tuple[Check, ...]:
    state, able = context.state, candidates(request, context)
    if not (enabled := enabled_check(context, second=request.second)).ok:
        return (enabled,)
    if request.from_open and (problem := _not_open(request, context)):
        return enabled, Check("backup.not_open", "", False, problem)
    if not able:
        role = "a standby of a running primary" if request.delta else "a member with PostgreSQL"
        detail = f"a restore needs {role} that is reporting, not in maintenance and not tagged nofailover"
        return enabled, Check("restore.member", request.member, False, detail)
    running = state.running_task()
    detail = f"{running.kind} {running.id} will be cancelled" if running is not None else "no operation is in progress"
    ready = _RESTORE_CONFLICTS.idle_check(state, detail)
    refused = stored.start_refused(state, Task(able[0], timeline=state.highest_timeline + 1), ignored=running)
    if refused is None and state.primary is None:
        refused = stored.may_still_write(state)
    if ready.ok and refused is not None:
        code, reason = Refusal.parse(refused)
        ready = Check(code, "", False, reason)
    return enabled, ready, *_citus(request, context)


def _not_open(request: RestoreRequest, context: RequestContext) -> str:
    copy = context.state.backups.open_copy
    if copy is None or (copy.operation, copy.member) != (request.from_open, request.member):
        return "that copy is no longer open; run `appliance backup open --to TIME`"
    return copy.database and f"the open copy is of database {copy.database!r} alone; open it without --database"


def _citus(request: RestoreRequest, context: RequestContext) -> tuple[Check, ...]:
    if not linked_groups(context.state) or is_removed(context.state):
        return ()
    if request.allow_data_loss:
        detail = "only this Citus group is restored, which splits the later distributed transactions and shard moves"
        return (Check("citus.restored", "", True, detail),)
    alone, target = "; or restore this group alone with --allow-data-loss, which splits transactions", request.target
    refusals = tuple(joint_checks(request.share, context, "citus.restored", alone))
    if refusals or request.share.relayed or (target.kind in {"time", "latest"} and not request.from_open):
        return refusals
    return (Check("citus.restored", "", False, f"to restore all Citus groups, use --to TIME or --latest{alone}"),)


def _restore_command(request: RestoreRequest, context: RequestContext) -> BeginTask | BeginJoint:
    timeline = free_timeline(context.state, context.reports)
    task = Task(request.member, plan=request.plan, delta=request.delta, timeline=timeline)
    if request.unarchived:
        return BeginUnarchivedRestore(context.id, OperationKind.RESTORE, task, context.order, request.allow_damage)
    begin = BeginDamagedRestore if request.allow_damage else BeginTask
    command = begin(context.id, OperationKind.RESTORE, task, context.order)
    return (
        jointly(JointKind.RESTORE, request.share, command, context) if request.covers_groups(context.state) else command
    )


BACKUP = OperationSpec(BackupRequest, _backup_checks, _backup_command, schedule.watch, conflicts=conflicts.REPOSITORY)
DRILL = OperationSpec(DrillRequest, _drill_checks, _drill_command, schedule.watch, conflicts=conflicts.REPOSITORY)
CHECK = OperationSpec(
    CheckRequest,
    lambda _, context: (enabled_check(context), _archiving_check(context)),
    None,
    conflicts=conflicts.NONE,
)
RESTORE = OperationSpec(
    RestoreRequest,
    _restore_checks,
    _restore_command,
    restore.advance,
    conflicts=_RESTORE_CONFLICTS,
    needs=(ADMIN,),
)
_task_spec = partial(
    OperationSpec, checks=_task_checks, to_command=_task_command, advance=schedule.watch, conflicts=conflicts.REPOSITORY
)
EXPIRE = _task_spec(ExpireRequest, needs=(ADMIN,))
VERIFY = _task_spec(VerifyRequest)
PIN = _task_spec(PinRequest)
UNPIN = _task_spec(UnpinRequest, needs=(ADMIN,))
