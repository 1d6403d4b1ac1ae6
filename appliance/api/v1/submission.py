"""Submit a request to the Raft leader, and convert its response to a result or a problem document."""

from typing import Any

from starlette.responses import JSONResponse

from appliance.api.http.dispatcher import SEEN_LIMIT_S, Dispatcher, find
from appliance.api.http.problem import Problem, ProblemError, problem
from appliance.api.v1.dependencies import Submission, answer
from appliance.api.v1.schemas import DryRun
from appliance.cluster.backup.values import SINCE_FORMAT as BACKUPS_SINCE_FORMAT
from appliance.cluster.commands import BootstrapDamaged
from appliance.cluster.links.values import SINCE_FORMAT as LINKS_SINCE_FORMAT
from appliance.cluster.records import Operation, OperationKind, Phase
from appliance.cluster.zones.values import SINCE_FORMAT as ZONES_SINCE_FORMAT
from appliance.ha.leader.operations import spec_of
from appliance.ha.model import requests
from appliance.status.snapshot import InviteRequest, OperatorAnswer, OperatorRequest

REFUSALS: dict[int | str, dict[str, Any]] = {
    401: {"model": Problem, "description": "Authentication failed. Send a valid token, or use the unix socket."},
    409: {"model": Problem, "description": "A check failed. Nothing was changed."},
    422: {"model": Problem, "description": "The request is invalid."},
    503: {
        "model": Problem,
        "description": "`quorum.none`: nothing was changed. `outcome.unknown`: the change may still take effect.",
    },
}
"""The error responses of every change request, for the OpenAPI schema."""


async def accepted(dispatcher: Dispatcher, request: OperatorRequest | InviteRequest) -> OperatorAnswer:
    """Submit a request to the Raft leader. Raises ProblemError unless it is accepted."""
    reply = await dispatcher.ask(request)
    match reply.outcome:
        case "accepted":
            return reply
        case "refused":
            if reply.code == "operation.known" and not (isinstance(request, OperatorRequest) and request.dry_run):
                # A concurrent request with the same idempotency key was accepted first.
                return reply
            raise ProblemError(_refused(dispatcher, reply))
        case "no_quorum":
            detail = reply.message or "no quorum: nothing was changed"
            raise ProblemError(problem(503, reply.code or "quorum.none", detail, hint=reply.hint))
        case "unknown":
            raise _unknown(reply, request)


BEGUN: dict[int | str, dict[str, Any]] = {
    200: {
        "model": Operation | DryRun,
        "description": "The operation ended within `wait`, or a dry run passed all checks.",
    },
    202: {"model": Operation, "description": "Accepted. Poll the URL in `Location`."},
    **REFUSALS,
}


def _refused(dispatcher: Dispatcher, reply: OperatorAnswer) -> Problem:
    running = dispatcher.gateway.published().state.running_operation()
    return problem(
        403 if reply.code == "access.right" else 409,
        reply.code or "refused",
        reply.message,
        hint=reply.hint,
        checks=reply.checks,
        operation="" if running is None else running.id,
    )


def _unknown(reply: OperatorAnswer, request: OperatorRequest | InviteRequest) -> ProblemError:
    operation = reply.id or request.id
    hint = reply.hint or "check the operation before you retry, or retry with the same Idempotency-Key"
    detail = f"{reply.message or 'no response from the Raft leader'}; the request may still take effect"
    what = problem(503, reply.code or "outcome.unknown", detail, hint=hint, operation=operation)
    return ProblemError(what, {"location": f"/api/v1/operations/{operation}"})


async def begin_operation(asked: Submission, wish: requests.Request, reason: str) -> JSONResponse:
    dispatcher, request = asked.dispatcher, asked.for_(wish, reason)
    known = None if asked.dry_run else find(dispatcher.gateway.published(), asked.id)
    if known is not None:
        _same_request(known, wish)
    else:
        reply = await accepted(dispatcher, request)
        if asked.dry_run:
            return answer(DryRun(reply.message, reply.checks, reply.prospect))
    operation = await dispatcher.seen(asked.id, SEEN_LIMIT_S) or _as_asked(
        dispatcher.gateway.published().state.epoch, request
    )
    if asked.wait_s and operation.phase is not Phase.SCHEDULED:
        operation = await dispatcher.follow(asked.id, asked.wait_s) or operation
    headers = {"location": f"/api/v1/operations/{operation.id}", "retry-after": "1"}
    return answer(operation, 200 if operation.phase.ended else 202, headers)


def _same_request(known: Operation, wish: requests.Request) -> None:
    """Raise ProblemError if an idempotency key is reused for a different request."""
    loss = isinstance(wish, requests.Failover) and wish.allow_data_loss
    if (known.kind.value, known.target, known.allow_data_loss) != (wish.kind, _target(wish, known.target), loss):
        detail = f"key {known.id} was already used for a {known.kind}{f' of {known.target}' if known.target else ''}"
        hint = "a new request needs a new Idempotency-Key"
        raise ProblemError(problem(422, "idempotency.mismatch", detail, hint=hint, operation=known.id))


def _target(wish: requests.Request, otherwise: str) -> str:
    target = spec_of(wish.kind).target
    named = None if target is None else target(wish)
    return otherwise if named is None else named


def expect_format(asked: Submission, number: int, code: str, detail: str) -> None:
    """Refuse a request that the Raft leader might not understand, or might take for another."""
    if asked.dispatcher.gateway.published().state.format < number:
        raise ProblemError(problem(409, code, detail, hint="start and upgrade every member first"))


def expect_backups(asked: Submission, *, allow_damage: bool = False) -> None:
    expect_format(asked, BACKUPS_SINCE_FORMAT, "backup.format", "backups need state format 2")
    if allow_damage:
        expect_format(asked, BootstrapDamaged.since_format, "backup.format", "--allow-damage needs state format 3")


def expect_zones(asked: Submission) -> None:
    expect_format(asked, ZONES_SINCE_FORMAT, "zone.format", "operations on zones need state format 2")


def expect_links(asked: Submission) -> None:
    expect_format(asked, LINKS_SINCE_FORMAT, "link.format", "links need state format 2")


def _as_asked(epoch: int, request: OperatorRequest) -> Operation:
    """Build a placeholder for an accepted operation that this node has not applied yet."""
    return Operation(
        id=request.id,
        kind=OperationKind(request.wish.kind),
        requester=request.requester,
        reason=request.reason,
        source="",
        target=_target(request.wish, ""),
        epoch=epoch,
        phase=Phase.REQUESTED,
        message="accepted; not applied on this node yet",
    )
