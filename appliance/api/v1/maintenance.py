"""`/api/v1` routes for pausing the cluster, member maintenance and member tags.

The middleware has already authenticated the request.
"""

import time

from starlette.responses import JSONResponse

from appliance.api.v1.dependencies import TOKEN, Submission, Submitted, answer, parse_duration_s
from appliance.api.v1.router import Router
from appliance.api.v1.schemas import DryRun, RestBody, TagsBody
from appliance.api.v1.submission import accepted, responses
from appliance.ha.model import requests
from appliance.status.cluster import ClusterView

ORDERED = responses((200, ClusterView | DryRun, "The updated cluster status, or a dry run that passed all checks."))
router = Router(prefix="/api/v1", dependencies=[TOKEN])


@router.put("/pause", response_model=None, responses=ORDERED)
async def pause(submission: Submitted, body: RestBody = RestBody()) -> JSONResponse:
    """Disable automatic failover and restarts. A new pause replaces the current one."""
    return await submit_order(submission.as_given(body), requests.Pause(_until(body)), body.reason)


@router.delete("/pause", response_model=None, responses=ORDERED)
async def resume(submission: Submitted) -> JSONResponse:
    """Resume automatic failover and restarts."""
    return await submit_order(submission, requests.Resume(), "")


@router.put("/members/{name}/maintenance", response_model=None, responses=ORDERED)
async def begin_maintenance(name: str, submission: Submitted, body: RestBody = RestBody()) -> JSONResponse:
    """Put a member into maintenance.

    If it is the primary, it switches over. It stops being a synchronous standby and raises no alerts.
    """
    return await submit_order(submission.as_given(name, body), requests.Maintain(name, True, _until(body)), body.reason)


@router.delete("/members/{name}/maintenance", response_model=None, responses=ORDERED)
async def end_maintenance(name: str, submission: Submitted) -> JSONResponse:
    return await submit_order(submission, requests.Maintain(name, False), "")


@router.patch("/members/{name}/tags", response_model=None, responses=ORDERED)
async def tag(name: str, submission: Submitted, body: TagsBody) -> JSONResponse:
    """Set a member's tags. They override the tags in its node.yml."""
    return await submit_order(submission, requests.Tag(name, body.tags), body.reason)


def _until(body: RestBody) -> float | None:
    """Return the expiry as Unix time, or None. Raises ProblemError for an invalid duration."""
    if not body.for_:
        return None
    return time.time() + parse_duration_s("for", body.for_)


async def submit_order(submission: Submission, request: requests.Request, reason: str) -> JSONResponse:
    """Submit the request, and wait briefly for this node to apply it before responding."""
    reply = await accepted(submission.dispatcher, submission.for_(request, reason))
    if submission.dry_run:
        return answer(DryRun(reply.message, reply.checks))
    await submission.dispatcher.caught_up()
    return answer(submission.dispatcher.cluster())
