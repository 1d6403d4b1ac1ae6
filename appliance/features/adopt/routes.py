"""`POST /api/v1/adoption`."""

from typing import Annotated

from pydantic import Field
from starlette.responses import JSONResponse

from appliance.api.http.problem import ProblemError, problem
from appliance.api.v1.dependencies import TOKEN, Submitted
from appliance.api.v1.router import Router
from appliance.api.v1.schemas import Body, Name
from appliance.api.v1.submission import RECORDED, record
from appliance.features.adopt.rules.admission import ACCEPTABLE, AdoptRequest, Step

router = Router(prefix="/api/v1", dependencies=[TOKEN])


class AdoptionBody(Body):
    step: Step
    member: Annotated[Name, Field(description="The member that is released or returned.")] = ""
    accept: Annotated[tuple[Name, ...], Field(max_length=20, description="Reason codes to accept.")] = ()


@router.post("/adoption", response_model=None, responses=RECORDED)
async def adopt(submission: Submitted, body: AdoptionBody) -> JSONResponse:
    """Record one step of an adoption. `appliance adopt` uses this route, and does the work on each host itself."""
    if unknown := sorted(set(body.accept) - set(ACCEPTABLE)):
        detail = f"accept: {unknown[0]!r} cannot be accepted; valid codes: {', '.join(ACCEPTABLE)}"
        raise ProblemError(problem(422, "request.invalid", detail))
    return await record(
        submission, AdoptRequest(body.step, body.member, frozenset(body.accept)), "", "the step is recorded"
    )
