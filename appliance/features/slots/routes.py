"""`/api/v1/slots`: the logical slots that are kept on all members."""

from typing import Annotated

from fastapi import Depends, Path
from pydantic import Field
from starlette.responses import JSONResponse

from appliance.api.v1.dependencies import TOKEN, AtDesk, Submitted, answer, fresh_enough
from appliance.api.v1.router import Router
from appliance.api.v1.schemas import ReasonBody
from appliance.api.v1.submission import RECORDED, record
from appliance.features.slots.logical_status import logical_views
from appliance.features.slots.rules.admission import DropSlot
from appliance.frozen import frozen
from appliance.status.current import CurrentStatus
from appliance.status.feature_views import LogicalSlotView

_Name = Annotated[str, Path(pattern=r"^[a-z0-9_]{1,63}$")]
router = Router(prefix="/api/v1", dependencies=[TOKEN])


@frozen
class LogicalSlots:
    slots: tuple[LogicalSlotView, ...]


class SlotBody(ReasonBody):
    force: Annotated[bool, Field(description="Disconnect a consumer that is reading the slot.")] = False


@router.get("/slots", response_model=LogicalSlots, dependencies=[Depends(fresh_enough)])
async def list_slots(dispatcher: AtDesk) -> JSONResponse:
    """List the logical slots, with their lag and their readiness on each member."""
    status = CurrentStatus.at(dispatcher.gateway.snapshot(), dispatcher.gateway.now_s())
    return answer(LogicalSlots(tuple(logical_views(status))))


@router.post("/slots/{name}/drop", response_model=None, responses=RECORDED)
async def drop_slot(name: _Name, submission: Submitted, body: SlotBody = SlotBody()) -> JSONResponse:
    """Drop a logical slot on all members."""
    return await record(submission, DropSlot(name, False, body.force), body.reason)


@router.post("/slots/{name}/reset", response_model=None, responses=RECORDED)
async def reset_slot(name: _Name, submission: Submitted, body: SlotBody = SlotBody()) -> JSONResponse:
    """Create a logical slot again at the current position. Its consumer misses the changes before that."""
    return await record(submission, DropSlot(name, True, body.force), body.reason)
