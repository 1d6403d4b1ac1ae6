"""The requests `verify` and `repair`."""

from collections.abc import Iterator
from typing import Literal

from appliance.cluster.integrity.commands import BeginPageCheck
from appliance.cluster.integrity.steps import yields
from appliance.cluster.integrity.values import DISPUTED, OUTDATED, Scope
from appliance.cluster.records import OperationKind, RestartWish
from appliance.cluster.state import ClusterState
from appliance.cluster.values import NodeRole
from appliance.features.integrity.text import damage_in_words, dispute_in_words, overruled_in_words, relations_in_words
from appliance.frozen import frozen, replace
from appliance.ha.admission.restart import restart_checks
from appliance.ha.admission.spec import ADMIN, OperationSpec, RequestContext
from appliance.ha.election.eligibility import unknown
from appliance.ha.model import conflicts
from appliance.ha.model.checks import Check, runs_owner_code

_AMCHECK = (
    "pg_amcheck runs the functions of indexes in a superuser's session, with their owners' rights; keep the extension"
    " amcheck in a schema in which only superusers can create functions"
)


@frozen
class VerifyPages:
    scope: Scope = Scope()
    kind: Literal["verify"] = "verify"


@frozen
class RepairPages:
    scope: Scope = Scope()
    source: str = ""
    """the member that is right where the comparison does not decide"""
    files: tuple[str, ...] = ()
    """empty: all"""
    kind: Literal["repair"] = "repair"


def _checks(request: VerifyPages | RepairPages, context: RequestContext) -> tuple[Check, ...]:
    state, running = context.state, context.state.page_check
    source = request.source if isinstance(request, RepairPages) else ""
    for name in filter(None, (*request.scope.members, source)):
        if name not in state.members:
            return (unknown(state, name),)
        if state.members[name].role is NodeRole.WITNESS:
            return (Check("member.witness", name, False, "is a witness and has no data"),)
    leader = f"{state.leader} runs the operation" if state.leader else "there is no primary: wait for one"
    checks = [Check("cluster.primary", "", bool(state.leader), leader)]
    if request.scope.amcheck:
        checks.append(runs_owner_code(_AMCHECK))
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
    for path in sorted(set(request.files) - {file.path for name in names for file in state.integrity.files_of(name)}):
        yield Check(
            "integrity.damage", "", False, f"no damage is known in {path}: see the output of `appliance verify`"
        )
    if not request.source and (dispute := dispute_in_words(state)):
        yield Check("integrity.damage", "", True, f"{dispute}; those pages stay unchanged without --source")
    for file in (file for file in state.integrity.files_of(request.source) if OUTDATED & set(file.kinds)):
        if not request.files:
            yield Check("integrity.damage", "", False, overruled_in_words(request.source, file.path))
        elif file.path in request.files:
            detail = f"the other members restart, and lose their newer version of {relations_in_words([file])}"
            yield Check("integrity.damage", "", True, detail)
    work = {name: text for name in names if (text := _work(request, state, name))}
    for name, text in work.items():
        step = "switches over, and then restarts" if name == state.leader else "restarts"
        yield Check("integrity.damage", "", True, f"{text}; it {step}")
    yield from _restart_checks(context, tuple(work)) if work else ()


def _work(request: RepairPages, state: ClusterState, member: str) -> str:
    """Describe the pages that would be written on a member."""
    files = [file for file in state.integrity.files_of(member) if file.path in (request.files or (file.path,))]
    other = [
        f for f in files if f.disputed and request.source and not state.integrity.agree(member, request.source, f.path)
    ]
    chosen = f"{member} takes the pages of {request.source} where they differ in {relations_in_words(other)}"
    kept = DISPUTED | OUTDATED if member == request.source else DISPUTED
    proven = not request.files or any(set(file.kinds) - kept for file in files)
    return "; ".join(filter(None, (damage_in_words(state, [member] * proven), chosen * bool(other))))


def _restart_checks(context: RequestContext, names: tuple[str, ...]) -> Iterator[Check]:
    for check in restart_checks(context.state, context.reports, RestartWish(names, rolling=True)):
        if check.code == "member.unreachable" and not check.ok:
            yield Check(
                check.code,
                check.candidate,
                False,
                f"{check.detail}; if it stays down, use `appliance reinit {check.candidate}`",
            )
        elif check.code in {"restart.no_candidate", "restart.no_switchover"}:
            yield Check(check.code, "", False, "a primary is repaired after a switchover, and no standby can take over")


def _command(request: VerifyPages | RepairPages, context: RequestContext) -> BeginPageCheck:
    return BeginPageCheck(context.id, OperationKind(request.kind), request.scope, context.order)


_ACCEPT_LOSS = ADMIN.only("--accept-loss", lambda request: request.scope.accept_loss)  # backups expire again
VERIFY = OperationSpec(VerifyPages, _checks, _command, conflicts=conflicts.NONE, needs=(_ACCEPT_LOSS,))
REPAIR = OperationSpec(
    RepairPages,
    _checks,
    _command,
    conflicts=replace(conflicts.EXCLUSIVE, backup=conflicts.Outcome.ALLOW),
    needs=(ADMIN.only("--source", lambda request: request.source),),
)
