"""`GET /api/v1/config/tuning`."""

import asyncio
from weakref import WeakKeyDictionary

from fastapi import Depends
from starlette.responses import JSONResponse

from appliance.api.http.dispatcher import Dispatcher
from appliance.api.v1.dependencies import AtDesk, answer, fresh_enough
from appliance.api.v1.router import Router
from appliance.features.tune.rules.proposal import ASK_LIMIT_S, AskHost, Tuning, data_members, propose, read_survey

router = Router(prefix="/api/v1")
_running = WeakKeyDictionary[Dispatcher, asyncio.Task[Tuning]]()
"""Concurrent readers share one round, so that they cannot use up the members' threads and connections."""


@router.get("/config/tuning", response_model=Tuning, dependencies=[Depends(fresh_enough)])
async def tuning(dispatcher: AtDesk) -> JSONResponse:
    """Derive PostgreSQL's settings from the hosts. To apply them, send `patch` to `PATCH /api/v1/config`."""
    if dispatcher not in _running or _running[dispatcher].done():
        _running[dispatcher] = asyncio.create_task(_ask_members(dispatcher))
    found = await asyncio.shield(_running[dispatcher])
    return answer(found, headers={"etag": f'"{found.version}"'})


async def _ask_members(dispatcher: Dispatcher) -> Tuning:
    state = dispatcher.gateway.snapshot().state
    names = data_members(state, dispatcher.gateway.snapshot().raft.members)
    asked = (asyncio.wrap_future(dispatcher.gateway.fetch(name, AskHost(), ASK_LIMIT_S)) for name in names)
    surveys = map(read_survey, await asyncio.gather(*asked, return_exceptions=True))
    return propose(state, state.config.document, dict(zip(names, surveys, strict=True)))
