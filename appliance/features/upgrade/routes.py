"""`POST /api/v1/upgrades`, and its `finish` and `rollback`."""

from typing import Annotated, Any

from pydantic import Field
from starlette.responses import JSONResponse

from appliance.api.v1.dependencies import TOKEN, Submitted
from appliance.api.v1.router import Router
from appliance.api.v1.schemas import Body, Name, ReasonBody, Text
from appliance.api.v1.submission import BEGUN, begin_operation
from appliance.features.upgrade.rules.admission import UpgradeRequest

router = Router(prefix="/api/v1", dependencies=[TOKEN])


class UpgradeBody(ReasonBody):
    to: Annotated[int, Field(ge=1, le=999, description="The new major version.")]
    keep_back: Annotated[
        Name | None, Field(description="The standby that stays on the old version. Empty: none. Null: automatic.")
    ] = None
    max_stop_s: Annotated[float, Field(ge=0, le=86400, description="0 derives the limit from the rehearsal.")] = 0.0
    config: dict[str, Any] = Field({}, description="A merge patch that applies to the new version.")
    update_extensions: bool = False
    keep_current: Annotated[bool, Field(description="Replicate to the kept standby, for a lossless rollback.")] = False


class FinishUpgradeBody(Body):
    reason: Text = ""


class RollbackBody(ReasonBody):
    allow_data_loss: Annotated[bool, Field(description="Give up all writes on the new version.")] = False


@router.post("/upgrades", status_code=202, response_model=None, responses=BEGUN)
async def upgrade(submission: Submitted, body: UpgradeBody) -> JSONResponse:
    """Upgrade PostgreSQL to a new major version. The response follows the checks and the rehearsal."""
    request = UpgradeRequest(
        "start",
        body.to,
        body.keep_back,
        body.max_stop_s,
        body.config,
        body.update_extensions,
        keep_current=body.keep_current,
    )
    return await begin_operation(submission, request, body.reason)


@router.post("/upgrades/finish", status_code=202, response_model=None, responses=BEGUN)
async def finish_upgrade(submission: Submitted, body: FinishUpgradeBody = FinishUpgradeBody()) -> JSONResponse:
    """Upgrade the standby that was kept on the old version. A rollback is no longer possible afterwards."""
    return await begin_operation(submission, UpgradeRequest("finish"), body.reason)


@router.post("/upgrades/rollback", status_code=202, response_model=None, responses=BEGUN)
async def roll_back_upgrade(submission: Submitted, body: RollbackBody = RollbackBody()) -> JSONResponse:
    """Return to the old major version."""
    return await begin_operation(
        submission, UpgradeRequest("rollback", allow_data_loss=body.allow_data_loss), body.reason
    )
