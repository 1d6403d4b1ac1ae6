"""`/api/v1/site`. `GET /api/v1/cluster` shows the progress in `site`."""

from typing import Annotated, Literal

from pydantic import Field
from starlette.responses import JSONResponse

from appliance.api.v1.dependencies import TOKEN, Submitted
from appliance.api.v1.maintenance import ORDERED, submit_order
from appliance.api.v1.router import Router
from appliance.api.v1.schemas import Name, ReasonBody
from appliance.features.sites.rules.admission import ForceRequest, SiteSwitchover

_Stopped = Annotated[Name, Field(description="The other site's name, to state that it is powered off.")]
router = Router(prefix="/api/v1/site", dependencies=[TOKEN])


class SiteSwitchoverBody(ReasonBody):
    to: Annotated[Name, Field(description="The name of the standby site.")]
    allow_unfit: Annotated[bool, Field(description="Accept that every candidate of that site is unfit.")] = False
    allow_slot_loss: Annotated[bool, Field(description="Accept that logical slots are not ready there.")] = False


class SitePromotionBody(ReasonBody):
    allow_data_loss: Annotated[Literal[True], Field(description="Accept the loss of WAL that has not arrived.")]
    stopped: _Stopped = ""


class SiteResumeBody(ReasonBody):
    stopped: _Stopped


@router.post("/switchover", response_model=None, responses=ORDERED)
async def switch_site(submission: Submitted, body: SiteSwitchoverBody) -> JSONResponse:
    """Start making the standby site the primary site, without data loss. Either site takes this request."""
    return await submit_order(submission, SiteSwitchover(body.to, body.allow_unfit, body.allow_slot_loss), body.reason)


@router.post("/promote", response_model=None, responses=ORDERED)
async def promote_site(submission: Submitted, body: SitePromotionBody) -> JSONResponse:
    """Start making this standby site the primary site, with the WAL that it has."""
    return await submit_order(submission, ForceRequest(promote=True, stopped=body.stopped), body.reason)


@router.post("/resume", response_model=None, responses=ORDERED)
async def resume_site(submission: Submitted, body: SiteResumeBody) -> JSONResponse:
    """Let this primary site accept writes without a confirmation from the other site."""
    return await submit_order(submission, ForceRequest(promote=False, stopped=body.stopped), body.reason)
