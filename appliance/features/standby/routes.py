"""`/api/v1/standby`: the promotion that accepts a loss. An ordinary one is a change of the configuration."""

from starlette.responses import JSONResponse

from appliance.api.v1.dependencies import TOKEN, Submitted
from appliance.api.v1.router import Router
from appliance.api.v1.schemas import Body, DryRun, Text
from appliance.api.v1.submission import RECORDED, record
from appliance.features.standby.rules.admission import ForcePromotion

router = Router(prefix="/api/v1", dependencies=[TOKEN])


class ForcePromotionBody(Body):
    reason: Text = ""


@router.post("/standby/force-promotion", response_model=DryRun, responses=RECORDED)
async def force_promotion(submission: Submitted, body: ForcePromotionBody = ForcePromotionBody()) -> JSONResponse:
    """Promote a standby cluster although WAL of its source is missing.

    The first request starts the promotion, which fetches all readable WAL. If the status then reports
    `standby.incomplete`, a second request gives up the rest.
    """
    return await record(submission, ForcePromotion(), body.reason)
