"""`/api/v1`: what becomes an operation, with phases that can be followed, and what ends one.

The front has let in whoever gets here.
"""

from datetime import UTC, datetime
from typing import Any

from fastapi import APIRouter, Depends
from fastapi.security import HTTPBearer
from starlette.responses import JSONResponse

from appliance.api.asking import REFUSALS, accepted
from appliance.api.bodies import DryRun, FailoverBody, ReinitBody, ReloadBody, RestartBody, SwitchoverBody
from appliance.api.desk import SEEN_LIMIT_S, find
from appliance.api.problem import ProblemError, problem
from appliance.api.published import OperatorRequest
from appliance.api.routes import Asked, Asking, answer
from appliance.cluster.records import Operation, OperationKind, Phase, RestartWish
from appliance.ha import wishes

_BEGUN: dict[int | str, dict[str, Any]] = {
    200: {"model": Operation | DryRun, "description": "ended within `wait`; or the checks of a dry run, all passed"},
    202: {"model": Operation, "description": "accepted: follow `Location`"},
    **REFUSALS,
}
_CANCELLED: dict[int | str, dict[str, Any]] = {
    200: {"model": Operation | DryRun, "description": "as it is now; or the checks of a dry run, all passed"},
    **REFUSALS,
}

# The front has checked the token; this only says so in the schema.
router = APIRouter(prefix="/api/v1", dependencies=[Depends(HTTPBearer(auto_error=False))])


@router.post("/switchovers", status_code=202, response_model=None, responses=_BEGUN)
async def switchover(asked: Asked, body: SwitchoverBody = SwitchoverBody()) -> JSONResponse:
    """Move the primary role to another member without losing a commit; now, or `at` a time."""
    return await _begin(asked, wishes.Switchover(body.to, body.source, _due(body.at)), body.reason)


@router.post("/failovers", status_code=202, response_model=None, responses=_BEGUN)
async def failover(asked: Asked, body: FailoverBody) -> JSONResponse:
    """Make a named member the primary, whether or not there is one.

    With `allow_data_loss` only where nobody could be appointed without: a dry run shows what is known of the loss, and
    the request names the cluster.
    """
    wish = wishes.Failover(body.to, body.source, body.allow_data_loss, body.cluster, body.accepts)
    return await _begin(asked, wish, body.reason)


@router.post("/restarts", status_code=202, response_model=None, responses=_BEGUN)
async def restart(asked: Asked, body: RestartBody = RestartBody()) -> JSONResponse:
    """Restart PostgreSQL, one member after the other; each is back before the next one goes."""
    whose = RestartWish(body.members, body.role, body.pending, body.below_version, body.rolling, body.timeout_s)
    return await _begin(asked, wishes.Restart(whose, _due(body.at)), body.reason)


@router.post("/reloads", status_code=202, response_model=None, responses=_BEGUN)
async def reload(asked: Asked, body: ReloadBody = ReloadBody()) -> JSONResponse:
    """Have PostgreSQL read its files again, for what was changed by hand: the configuration document needs none."""
    return await _begin(asked, wishes.Reload(RestartWish(body.members)), body.reason)


@router.post("/reinits", status_code=202, response_model=None, responses=_BEGUN)
async def reinit(asked: Asked, body: ReinitBody) -> JSONResponse:
    """Replace a standby's data directory by a new copy. The old one is kept until the copy streams."""
    return await _begin(asked, wishes.Reinit(body.member, body.source), body.reason)


@router.delete("/operations/{operation}", response_model=None, responses=_CANCELLED)
async def cancel(operation: str, asked: Asked) -> JSONResponse:
    """Begin nothing more of it. A switchover that has stopped the primary already comes to its end."""
    said = await accepted(asked.desk, asked.for_(wishes.Cancel(operation)), dry_run=asked.dry_run)
    ended = None if asked.dry_run else await asked.desk.follow(operation, SEEN_LIMIT_S)
    # one that this node does not know yet has ended all the same
    return answer(ended or DryRun(said.message, said.checks))


def _due(at: datetime | None) -> float | None:
    """Raises ProblemError for a time that is over."""
    if at is None:
        return None
    if at < datetime.now(UTC):
        raise ProblemError(problem(422, "request.invalid", f"at: {at.isoformat()} is over", hint="leave it out: now"))
    return at.timestamp()


async def _begin(asked: Asking, wish: wishes.Wish, reason: str) -> JSONResponse:
    desk, request = asked.desk, asked.for_(wish, reason)
    known = None if asked.dry_run else find(desk.gateway.published(), asked.id)
    if known is not None:
        _same_request(known, wish)
    else:
        said = await accepted(desk, request, dry_run=asked.dry_run)
        if asked.dry_run:
            return answer(DryRun(said.message, said.checks, said.prospect))
    operation = await desk.seen(asked.id, SEEN_LIMIT_S) or _as_asked(desk.gateway.published().state.epoch, request)
    if asked.wait_s and operation.phase is not Phase.SCHEDULED:
        operation = await desk.follow(asked.id, asked.wait_s) or operation
    headers = {"location": f"/api/v1/operations/{operation.id}", "retry-after": "1"}
    return answer(operation, 200 if operation.phase.ended else 202, headers)


def _same_request(known: Operation, wish: wishes.Wish) -> None:
    """The key of an operation repeats it only with the same words."""
    loss = isinstance(wish, wishes.Failover) and wish.allow_data_loss
    if (known.kind.value, known.target, known.allow_data_loss) != (wish.kind, _target(wish), loss):
        detail = f"{known.id} is the key of a {known.kind} {f'of {known.target}' if known.target else ''}".rstrip()
        hint = "a new request needs a new Idempotency-Key"
        raise ProblemError(problem(422, "idempotency.mismatch", detail, hint=hint, operation=known.id))


def _target(wish: wishes.Wish) -> str:
    match wish:
        case wishes.Switchover() | wishes.Failover():
            return wish.to
        case wishes.Reinit():
            return wish.member
        case _:
            return ""


def _as_asked(epoch: int, request: OperatorRequest) -> Operation:
    """What was accepted, where this node is behind and does not know it yet."""
    return Operation(
        id=request.id,
        kind=OperationKind(request.wish.kind),
        requester=request.requester,
        reason=request.reason,
        source="",
        target=_target(request.wish),
        epoch=epoch,
        phase=Phase.REQUESTED,
        message="accepted; not applied on this node yet",
    )
