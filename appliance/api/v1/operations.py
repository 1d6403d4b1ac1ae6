"""`/api/v1` routes that start or cancel an operation.

The middleware has already authenticated the request.
"""

from datetime import UTC, datetime

from starlette.responses import JSONResponse

from appliance.api.http.dispatcher import SEEN_LIMIT_S
from appliance.api.http.problem import ProblemError, problem
from appliance.api.v1.dependencies import TOKEN, Submitted, answer
from appliance.api.v1.router import Router
from appliance.api.v1.schemas import DryRun, FailoverBody, ReinitBody, RestartBody, SwitchoverBody
from appliance.api.v1.submission import BEGUN, accepted, begin_operation, responses
from appliance.cluster.records import Operation, RestartWish
from appliance.ha.model import requests

_CANCELLED = responses((200, Operation | DryRun, "The operation's current state, or a dry run that passed all checks."))

router = Router(prefix="/api/v1", dependencies=[TOKEN])


@router.post("/switchovers", status_code=202, response_model=None, responses=BEGUN)
async def switchover(submission: Submitted, body: SwitchoverBody = SwitchoverBody()) -> JSONResponse:
    """Switch over to another member without data loss, now or at the time given in `at`."""
    request = requests.Switchover(
        body.to,
        body.source,
        _due(submission, body.at),
        body.allow_slot_loss,
        body.zone,
        body.no_hold,
        body.allow_unfit,
        body.max_stop_s,
    )
    return await begin_operation(submission, request, body.reason)


@router.post("/failovers", status_code=202, response_model=None, responses=BEGUN)
async def failover(submission: Submitted, body: FailoverBody) -> JSONResponse:
    """Promote the named member, whether or not the cluster has a primary.

    `allow_data_loss` is accepted only if no member can be promoted without loss, and requires the cluster name in
    `cluster`. A dry run shows what is known about the loss.
    """
    request = requests.Failover(
        body.to, body.source, body.allow_data_loss, body.cluster, body.accepts, body.skip_archive
    )
    return await begin_operation(submission, request, body.reason)


@router.post("/restarts", status_code=202, response_model=None, responses=BEGUN)
async def restart(submission: Submitted, body: RestartBody = RestartBody()) -> JSONResponse:
    """Restart PostgreSQL on one member at a time. Each must be running again before the next one stops."""
    whose = RestartWish(body.members, body.role, body.pending, body.below_version, body.rolling, body.timeout_s)
    return await begin_operation(
        submission, requests.Restart(whose, _due(submission, body.at), body.max_stop_s), body.reason
    )


@router.post("/reinits", status_code=202, response_model=None, responses=BEGUN)
async def reinit(submission: Submitted, body: ReinitBody) -> JSONResponse:
    """Reinitialize a standby from a new base backup. The old data directory is kept if both fit."""
    request = requests.Reinit(body.member, body.source, delta=body.delta, in_place=body.in_place)
    if body.source == "backup" and body.source not in submission.dispatcher.gateway.snapshot().state.members:
        request = requests.Reinit(body.member, from_backup=True, delta=body.delta or body.in_place)
    return await begin_operation(submission, request, body.reason)


@router.delete("/operations/{operation}", response_model=None, responses=_CANCELLED)
async def cancel(operation: str, submission: Submitted) -> JSONResponse:
    """Cancel an operation. A switchover that has already stopped the primary runs to completion."""
    reply = await accepted(submission.dispatcher, submission.for_(requests.Cancel(operation)))
    ended = None if submission.dry_run else await submission.dispatcher.follow(operation, SEEN_LIMIT_S)
    # The operation has ended even if this node does not know it yet.
    return answer(ended or DryRun(reply.message, reply.checks))


def _due(submission: Submitted, at: datetime | None) -> float | None:
    """Convert to Unix time. Raises ProblemError for a time in the past."""
    if at is None:
        return None
    if at < datetime.now(UTC) and not submission.dispatcher.knows(submission.id):
        raise ProblemError(
            problem(
                422, "request.invalid", f"at: {at.isoformat()} is in the past", hint="omit `at` to start immediately"
            )
        )
    return at.timestamp()
