"""`/api/v1/verifications` and `/api/v1/repairs`. The known damage is `integrity` in `/api/v1/cluster`."""

from typing import Annotated

from pydantic import Field, StrictBool
from starlette.responses import JSONResponse

from appliance.api.v1.dependencies import TOKEN, Submitted
from appliance.api.v1.router import Router
from appliance.api.v1.schemas import Body, Name, Text
from appliance.api.v1.submission import BEGUN, begin_operation
from appliance.cluster.integrity.values import Scope
from appliance.features.integrity.rules import RepairPages, VerifyPages

router = Router(prefix="/api/v1", dependencies=[TOKEN])


class _MembersBody(Body):
    members: Annotated[tuple[Name, ...], Field(max_length=100, description="Empty means all.")] = ()
    reason: Text = ""


class RepairBody(_MembersBody):
    source: Annotated[Name | None, Field(description="The member that is right where the members differ.")] = None
    files: Annotated[tuple[Text, ...], Field(max_length=50, description="As verify lists them. Empty means all.")] = ()


class VerificationBody(_MembersBody):
    rate_bytes: Annotated[
        int | None,
        Field(strict=True, ge=0, lt=1 << 50, description="Per second. Null means integrity.rate, and 0 no limit."),
    ] = None
    amcheck: Annotated[StrictBool, Field(description="Also run pg_amcheck on a standby.")] = False
    accept_loss: Annotated[StrictBool, Field(description="Forget that damage may have reached all members.")] = False


@router.post("/verifications", status_code=202, response_model=None, responses=BEGUN)
async def verify_pages(submission: Submitted, body: VerificationBody = VerificationBody()) -> JSONResponse:
    """Read every page of the members, and compare them. The operation fails if a page is damaged."""
    request = VerifyPages(Scope(tuple(sorted(set(body.members))), body.rate_bytes, body.amcheck, body.accept_loss))
    return await begin_operation(submission, request, body.reason)


@router.post("/repairs", status_code=202, response_model=None, responses=BEGUN)
async def repair_pages(submission: Submitted, body: RepairBody = RepairBody()) -> JSONResponse:
    """Replace the known damaged pages from a sound copy, on one member at a time."""
    return await begin_operation(
        submission, RepairPages(Scope(body.members), body.source or "", body.files), body.reason
    )
