"""The requests `backup verify`, `backup pin` and `backup unpin`."""

from typing import ClassVar, Literal

from appliance.cluster.backup.commands import BeginRepositoryTask
from appliance.cluster.backup.values import Task
from appliance.cluster.records import OperationKind
from appliance.features.backup.rules.admission import enabled_check, idle_check
from appliance.frozen import frozen
from appliance.ha.admission.spec import ADMIN, BACKUPS_3, OperationSpec, RequestContext
from appliance.ha.leader.backup_members import expiry_member
from appliance.ha.leader.backup_schedule import watch
from appliance.ha.model import conflicts
from appliance.ha.model.checks import Check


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


def _checks(request: VerifyRequest | PinRequest | UnpinRequest, context: RequestContext) -> tuple[Check, ...]:
    member = expiry_member(context.state, context.reports)
    where = "will read the repository" if member else "no data member is reporting"
    return (
        enabled_check(context, second=request.second),
        idle_check(context),
        Check("member.unreachable", member, bool(member), where),
    )


def _command(request: VerifyRequest | PinRequest | UnpinRequest, context: RequestContext) -> BeginRepositoryTask:
    task = Task(expiry_member(context.state, context.reports), key=request.label)
    return BeginRepositoryTask(context.id, OperationKind(request.kind), task, context.order, request.second)


VERIFY = OperationSpec(VerifyRequest, _checks, _command, watch, conflicts=conflicts.REPOSITORY, needs=(BACKUPS_3,))
PIN = OperationSpec(PinRequest, _checks, _command, watch, conflicts=conflicts.REPOSITORY, needs=(BACKUPS_3,))
UNPIN = OperationSpec(UnpinRequest, _checks, _command, watch, conflicts=conflicts.REPOSITORY, needs=(ADMIN, BACKUPS_3))
