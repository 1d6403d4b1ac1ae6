"""`POST /api/v1/reloads`."""

from typing import Annotated, Literal

from pydantic import Field
from starlette.responses import JSONResponse

from appliance.api.v1.dependencies import TOKEN, Submitted
from appliance.api.v1.router import Router
from appliance.api.v1.schemas import Name, ReasonBody
from appliance.api.v1.submission import BEGUN, begin_operation
from appliance.cluster.records import RestartWish
from appliance.features.reload.rules import ReloadRequest

router = Router(prefix="/api/v1", dependencies=[TOKEN])


class ReloadBody(ReasonBody):
    members: Annotated[tuple[Name, ...], Field(max_length=100, description="Empty means all data members.")] = ()
    role: Annotated[
        Literal["", "primary", "standby", "standby_leader"], Field(description="Reload only members with this role.")
    ] = ""


@router.post("/reloads", status_code=202, response_model=None, responses=BEGUN)
async def reload(submission: Submitted, body: ReloadBody = ReloadBody()) -> JSONResponse:
    """Reload configuration files that were edited by hand. Changes to the cluster configuration need no reload."""
    return await begin_operation(submission, ReloadRequest(RestartWish(body.members, body.role)), body.reason)
