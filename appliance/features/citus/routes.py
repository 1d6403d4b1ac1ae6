"""`/api/v1/citus`. `GET /api/v1/cluster` shows the groups, and a link invitation of the kind `citus` adds one."""

from typing import Annotated

from pydantic import Field
from starlette.responses import JSONResponse

from appliance.api.v1.dependencies import TOKEN, Submitted
from appliance.api.v1.maintenance import ORDERED, submit_order
from appliance.api.v1.router import Router
from appliance.api.v1.schemas import Body, Name, ReasonBody, Text
from appliance.features.citus.rules.admission import AcknowledgeRequest, RebalanceRequest, RemoveGroupRequest

router = Router(prefix="/api/v1/citus", dependencies=[TOKEN])
_BlockWrites = Annotated[bool, Field(description="Block writes to each shard while it moves.")]


class RebalanceBody(ReasonBody):
    block_writes: _BlockWrites = False
    stop: Annotated[bool, Field(description="Stop the running rebalance instead.")] = False


class GroupRemovalBody(ReasonBody):
    name: Annotated[Name, Field(min_length=1, description="The worker group's cluster name or number.")]
    block_writes: _BlockWrites = False
    cancel: Annotated[bool, Field(description="Cancel the removal instead.")] = False


class AcknowledgementBody(Body):
    reason: Text = ""


@router.post("/acknowledgements", response_model=None, responses=ORDERED)
async def acknowledge_restore(submission: Submitted, body: AcknowledgementBody = AcknowledgementBody()) -> JSONResponse:
    """Accept the data of the groups that were restored alone."""
    return await submit_order(submission, AcknowledgeRequest(), body.reason)


@router.post("/rebalances", response_model=None, responses=ORDERED)
async def rebalance_shards(submission: Submitted, body: RebalanceBody = RebalanceBody()) -> JSONResponse:
    """Start to spread the shards evenly over the worker groups. A dry run returns the plan."""
    return await submit_order(submission, RebalanceRequest(body.block_writes, body.stop), body.reason)


@router.post("/removals", response_model=None, responses=ORDERED)
async def remove_group(submission: Submitted, body: GroupRemovalBody) -> JSONResponse:
    """Start to drain, unregister and unlink a worker group."""
    return await submit_order(submission, RemoveGroupRequest(body.name, body.block_writes, body.cancel), body.reason)
