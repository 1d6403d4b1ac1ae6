"""`POST /api/v1/adoption`."""

from typing import Annotated, Any

from pydantic import Field
from starlette.responses import JSONResponse

from appliance.api.http.dispatcher import SEEN_LIMIT_S
from appliance.api.http.problem import ProblemError, problem
from appliance.api.v1.dependencies import TOKEN, Submitted, answer
from appliance.api.v1.router import Router
from appliance.api.v1.schemas import Body, DryRun, Name
from appliance.api.v1.submission import REFUSALS, accepted
from appliance.features.adopt.rules.admission import ACCEPTABLE, AdoptRequest, Step

_RESPONSES: dict[int | str, dict[str, Any]] = {
    200: {"model": DryRun, "description": "All checks passed. Unless it was a dry run, the step is recorded."},
    **REFUSALS,
}
router = Router(prefix="/api/v1", dependencies=[TOKEN])


class AdoptionBody(Body):
    step: Step
    member: Annotated[Name, Field(description="The member that is released or returned.")] = ""
    accept: Annotated[tuple[Name, ...], Field(max_length=20, description="Reason codes to accept.")] = ()


@router.post("/adoption", response_model=None, responses=_RESPONSES)
async def adopt(asked: Submitted, body: AdoptionBody) -> JSONResponse:
    """Record one step of an adoption. `appliance adopt` uses this route, and does the work on each host itself."""
    shown = asked.dispatcher.gateway.published()
    if unknown := sorted(set(body.accept) - set(ACCEPTABLE)):
        detail = f"accept: {unknown[0]!r} cannot be accepted; valid codes: {', '.join(ACCEPTABLE)}"
        raise ProblemError(problem(422, "request.invalid", detail))
    request = asked.for_(AdoptRequest(body.step, body.member, frozenset(body.accept)), "")
    reply = await accepted(asked.dispatcher, request)
    if not asked.dry_run:
        await asked.dispatcher.applied(shown.raft.index, SEEN_LIMIT_S)
    return answer(DryRun(reply.message or "the step is recorded", reply.checks))
