"""The requests `verify` and `repair`."""

from collections.abc import Iterator
from typing import Literal

from appliance.cluster.integrity.commands import BeginPageCheck
from appliance.cluster.integrity.steps import yields
from appliance.cluster.integrity.values import Scope
from appliance.cluster.records import OperationKind, RestartWish
from appliance.cluster.values import NodeRole
from appliance.features.integrity.text import damage_in_words
from appliance.frozen import frozen, replace
from appliance.ha.admission.restart import restart_checks
from appliance.ha.admission.spec import ADMIN, Needs, OperationSpec, RequestContext
from appliance.ha.election.eligibility import unknown
from appliance.ha.model import conflicts
from appliance.ha.model.checks import Check


@frozen
class VerifyPages:
    scope: Scope = Scope()
    kind: Literal["verify"] = "verify"


@frozen
class RepairPages:
    scope: Scope = Scope()
    kind: Literal["repair"] = "repair"


def _checks(request: VerifyPages | RepairPages, context: RequestContext) -> tuple[Check, ...]:
    state, running = context.state, context.state.page_check
    for name in request.scope.members:
        if name not in state.members:
            return (unknown(state, name),)
        if state.members[name].role is NodeRole.WITNESS:
            return (Check("member.witness", name, False, "is a witness and has no data"),)
    leader = f"{state.leader} runs the operation" if state.leader else "there is no primary: wait for one"
    checks = [Check("cluster.primary", "", bool(state.leader), leader)]
    if running is not None:
        # Without known damage, a repair needs the result of that scan.
        ok = yields(running) and (isinstance(request, VerifyPages) or bool(state.integrity.damaged))
        then = "will be cancelled" if ok else f"is in progress: see `appliance operations wait {running.id}`"
        checks.append(Check("operation.running", "", ok, f"{running.kind} {running.id} {then}"))
    return (*checks, *_repair_checks(request, context)) if isinstance(request, RepairPages) else tuple(checks)


def _repair_checks(request: RepairPages, context: RequestContext) -> Iterator[Check]:
    state = context.state
    names = tuple(name for name in state.integrity.damaged if name in (request.scope.members or (name,)))
    if not names:
        yield Check("integrity.damage", "", False, "no damaged page is known there: run `appliance verify` first")
        return
    if state.pause is not None:
        yield Check("cluster.paused", "", False, "a repair restarts PostgreSQL: run `appliance resume` first")
    for name in names:
        step = "switches over, and then restarts" if name == state.leader else "restarts"
        yield Check("integrity.damage", "", True, f"{damage_in_words(state, [name])}; it {step}")
    for check in restart_checks(state, context.reports, RestartWish(names, rolling=True)):
        if check.code == "member.unreachable" and not check.ok:
            yield Check(check.code, check.candidate, False, f"{check.detail}; if it stays down, use `appliance reinit`")
        elif check.code in {"restart.no_candidate", "restart.no_switchover"}:
            yield Check(check.code, "", False, "a primary is repaired after a switchover, and no standby can take over")


def _command(request: VerifyPages | RepairPages, context: RequestContext) -> BeginPageCheck:
    return BeginPageCheck(context.id, OperationKind(request.kind), request.scope, context.order)


_FORMAT = Needs(format=BeginPageCheck.since_format, code="integrity.format")
_ACCEPT_LOSS = ADMIN.only("--accept-loss", lambda request: request.scope.accept_loss)  # backups expire again
VERIFY = OperationSpec(VerifyPages, _checks, _command, conflicts=conflicts.NONE, needs=(_FORMAT, _ACCEPT_LOSS))
REPAIR = OperationSpec(
    RepairPages,
    _checks,
    _command,
    conflicts=replace(conflicts.EXCLUSIVE, backup=conflicts.Outcome.ALLOW),
    needs=(_FORMAT,),
)
