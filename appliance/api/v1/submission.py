"""Submit a request to the Raft leader, and convert its response to a result or a problem document."""

from typing import Any

from starlette.responses import JSONResponse

from appliance.api.http.dispatcher import SEEN_LIMIT_S, Dispatcher
from appliance.api.http.problem import Problem, ProblemError, problem
from appliance.api.v1.dependencies import Submission, answer
from appliance.api.v1.schemas import DryRun
from appliance.cluster.records import Operation, OperationKind, Phase
from appliance.ha.leader.operator_request import InviteRequest, OperatorAnswer, OperatorRequest
from appliance.ha.leader.repeats import MISMATCH, REPEATED
from appliance.ha.model import requests

_REFUSALS = (
    (401, Problem, "Authentication failed. Send a valid token, or use the unix socket."),
    (409, Problem, "A check failed. Nothing was changed."),
    (422, Problem, "The request is invalid."),
    (503, Problem, "`quorum.none`: nothing was changed. `outcome.unknown`: the change may still take effect."),
)


def responses(*own: tuple[int, object, str]) -> dict[int | str, dict[str, Any]]:
    """Describe the responses of a change for the OpenAPI schema, each by its status, model and meaning."""
    return {status: {"model": model, "description": text} for status, model, text in (*own, *_REFUSALS)}


async def accepted(dispatcher: Dispatcher, request: OperatorRequest | InviteRequest) -> OperatorAnswer:
    """Submit a request to the Raft leader. Raises ProblemError unless it is accepted."""
    reply = await dispatcher.ask(request)
    match reply.outcome:
        case "accepted":
            return reply
        case "refused":
            if reply.code == REPEATED and not (isinstance(request, OperatorRequest) and request.dry_run):
                # A concurrent request with the same idempotency key was accepted first.
                return reply
            raise ProblemError(_refused(dispatcher, reply))
        case "no_quorum":
            detail = reply.message or "no quorum: nothing was changed"
            raise ProblemError(problem(503, reply.code or "quorum.none", detail, hint=reply.hint))
        case "unknown":
            raise _unknown(reply, request)


RECORDED = responses((200, DryRun, "All checks passed. Unless it was a dry run, the request is recorded."))
BEGUN = responses(
    (200, Operation | DryRun, "The operation ended within `wait`, or a dry run passed all checks."),
    (202, Operation, "Accepted. Poll the URL in `Location`."),
)


def _refused(dispatcher: Dispatcher, reply: OperatorAnswer) -> Problem:
    running = dispatcher.gateway.snapshot().state.running_operation()
    operation = reply.id if reply.code == MISMATCH else "" if running is None else running.id
    status, code = {"access.right": 403, "request.invalid": 422, MISMATCH: 422}.get(reply.code, 409), reply.code
    return problem(status, code or "refused", reply.message, hint=reply.hint, checks=reply.checks, operation=operation)


def _unknown(reply: OperatorAnswer, request: OperatorRequest | InviteRequest) -> ProblemError:
    operation = reply.id or request.id
    hint = reply.hint or "check the operation before you retry, or retry with the same Idempotency-Key"
    detail = f"{reply.message or 'no response from the Raft leader'}; the request may still take effect"
    what = problem(503, reply.code or "outcome.unknown", detail, hint=hint, operation=operation)
    return ProblemError(what, {"location": f"/api/v1/operations/{operation}"})


async def begin_operation(submission: Submission, wish: requests.Request, reason: str) -> JSONResponse:
    dispatcher, request = submission.dispatcher, submission.for_(wish, reason)
    reply = await accepted(dispatcher, request)
    if submission.dry_run:
        return answer(DryRun(reply.message, reply.checks, reply.prospect))
    operation = await dispatcher.seen(submission.id, SEEN_LIMIT_S) or _as_asked(
        dispatcher.gateway.snapshot().state.epoch, request
    )
    if submission.wait_s and operation.phase is not Phase.SCHEDULED:
        operation = await dispatcher.follow(submission.id, submission.wait_s) or operation
    headers = {"location": f"/api/v1/operations/{operation.id}", "retry-after": "1"}
    return answer(operation, 200 if operation.phase.ended else 202, headers)


async def record(submission: Submission, request: requests.Request, reason: str, message: str = "") -> JSONResponse:
    """Submit a request that has no result but its checks."""
    reply = await accepted(submission.dispatcher, submission.for_(request, reason))
    if not submission.dry_run:
        await submission.dispatcher.caught_up()
    return answer(DryRun(reply.message or message or "the request is recorded", reply.checks))


async def create_token(submission: Submission, request: requests.Request) -> OperatorAnswer:
    """Refuse a retry, because the secret that this node has just drawn is not the registered one."""
    if (reply := await accepted(submission.dispatcher, submission.for_(request))).code == REPEATED:
        detail = "this request already created a token, which is shown only once; use a new Idempotency-Key"
        raise ProblemError(problem(409, "token.told", detail))
    return reply


def _as_asked(epoch: int, request: OperatorRequest) -> Operation:
    """Build a placeholder for an accepted operation that this node has not applied yet."""
    wish, kind = request.wish, OperationKind(request.wish.kind)
    return Operation(
        id=request.id,
        kind=kind,
        requester=request.requester,
        reason=request.reason,
        source="",
        target=wish.member
        if isinstance(wish, requests.Reinit)
        else getattr(wish, "to", "")
        if kind.moves_primary
        else "",
        epoch=epoch,
        phase=Phase.REQUESTED,
        message="accepted; not applied on this node yet",
    )
