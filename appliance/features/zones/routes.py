"""`/api/v1/zones` and `/api/v1/lost`. `GET /api/v1/cluster` shows both."""

from typing import Annotated

from fastapi import Path
from starlette.responses import JSONResponse

from appliance.api.v1.dependencies import TOKEN, Submitted
from appliance.api.v1.maintenance import ORDERED, submit_order
from appliance.api.v1.router import Router
from appliance.api.v1.schemas import ReasonBody
from appliance.cluster.config_parsers import ZONE
from appliance.features.zones.rules.admission import DropLostRequest, ZoneRequest

_Zone = Annotated[str, Path(pattern=f"^{ZONE.pattern}$")]
router = Router(prefix="/api/v1", dependencies=[TOKEN])


@router.post("/zones/{zone}/out", response_model=None, responses=ORDERED)
async def zone_out(zone: _Zone, submission: Submitted, body: ReasonBody = ReasonBody()) -> JSONResponse:
    """Put the members of a zone into maintenance, and take their Raft votes away."""
    return await submit_order(submission, ZoneRequest(zone, out=True), body.reason)


@router.post("/zones/{zone}/in", response_model=None, responses=ORDERED)
async def zone_in(zone: _Zone, submission: Submitted, body: ReasonBody = ReasonBody()) -> JSONResponse:
    """Put a zone back into service. Each member votes in Raft again once it has caught up."""
    return await submit_order(submission, ZoneRequest(zone, out=False), body.reason)


@router.post("/lost/drop", response_model=None, responses=ORDERED)
async def drop_lost(submission: Submitted, body: ReasonBody = ReasonBody()) -> JSONResponse:
    """Remove the data directories that were kept after a zone failover, and allow the next one."""
    return await submit_order(submission, DropLostRequest(), body.reason)
