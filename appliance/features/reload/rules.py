"""The reload operation: one member after another rereads node.yml and PostgreSQL's configuration files."""

from typing import Literal

from appliance.cluster.commands import StartOperation
from appliance.cluster.records import Operation, OperationKind, RestartWish
from appliance.frozen import frozen, replace
from appliance.ha.admission.restart import chosen, is_early, restart_checks
from appliance.ha.admission.spec import OperationSpec, RequestContext
from appliance.ha.leader.rolling import Rollout, start_limit_s
from appliance.ha.model import conflicts
from appliance.ha.model.checks import Check
from appliance.ha.model.conflicts import Conflicts, Outcome
from appliance.ha.model.file_reload import FileReload
from appliance.ha.model.situation import Plan, Situation

RELOAD_LIMIT_S = 5.0
"""PostgreSQL reads its files within milliseconds, or finds an error in them and applies nothing."""


@frozen
class ReloadRequest:
    whose: RestartWish
    kind: Literal["reload"] = "reload"


def _checks(request: ReloadRequest, context: RequestContext) -> tuple[Check, ...]:
    return restart_checks(context.state, context.reports, request.whose, reload=True)


def _conflicts(request: ReloadRequest, context: RequestContext) -> Conflicts:
    members = chosen(context.state, context.reports, request.whose)
    return replace(conflicts.ROLLOUT, restore=Outcome.REFUSE_SAME_MEMBER).on(members)


def _command(request: ReloadRequest, context: RequestContext) -> StartOperation:
    members = tuple(sorted(chosen(context.state, context.reports, request.whose)))
    return replace(context.start(OperationKind.RELOAD), members=members, wish=request.whose)


def _limit_s(situation: Situation, operation: Operation, unchanged: bool) -> float:
    """Fail early only for a reported problem. Otherwise the server or its node process may just have restarted."""
    seen = situation.reports.get(operation.step.member) if operation.step is not None else None
    refused = unchanged and seen is not None and seen.report.trouble != ""
    return RELOAD_LIMIT_S if refused else start_limit_s(situation, operation)


_ROLLOUT = Rollout(
    done="reloaded",
    current=lambda report: report.conf_load_time,
    limit_s=_limit_s,
    stops_server=False,
    late="has not reloaded its configuration",
)


def _file_reload(situation: Situation, member: str) -> FileReload | None:
    seen = situation.reports.get(member)
    return seen.report.file_reload if seen is not None else None


def _finish(situation: Situation, operation: Operation, done: str) -> Plan | None:
    for step in operation.steps:
        result = _file_reload(situation, step.member)
        if result is not None and result.not_in_force:
            done += f"; on {step.member}, {result.not_in_force}"
    return _ROLLOUT.finish(situation, operation, done)


def _advance(situation: Situation, operation: Operation) -> Plan | None:
    """End a step only once the member has accepted node.yml. PostgreSQL may have reloaded for another reason."""
    step = operation.step
    result = _file_reload(situation, step.member) if step is not None else None
    if step is None or result is None or (result.operation == operation.id and not result.problem):
        return replace(_ROLLOUT, finish=_finish).advance(situation, operation)
    has_refused = result.operation == operation.id
    failure = f"{step.member}: {result.problem}" if has_refused else ""
    unfinished = replace(_ROLLOUT, current=lambda _report: step.replaces, failure=lambda _now, _report: failure)
    return unfinished.advance(situation, operation)


SPEC = OperationSpec(ReloadRequest, _checks, _command, _advance, conflicts=_conflicts, is_early=is_early)
