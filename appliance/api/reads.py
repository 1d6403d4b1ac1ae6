"""`/api/v1`, the reading half: the cluster, its members, operations and history as this node knows them."""

import asyncio
import json
from collections.abc import AsyncIterator, Iterable
from typing import Annotated

from fastapi import APIRouter, Depends, Header, Query
from starlette.responses import JSONResponse, StreamingResponse

from appliance.api.bodies import NAME_LIMIT, ConfigHistory, ConfigView, Events, History, HostView, Members, Operations
from appliance.api.checkup import checkup
from appliance.api.desk import SEEN_LIMIT_S, Desk
from appliance.api.explained import ExplainView, explain_view
from appliance.api.present import Present
from appliance.api.problem import Problem, ProblemError, problem
from appliance.api.published import Logs
from appliance.api.raft_view import RaftView
from appliance.api.routes import AtDesk, Known, WaitS, answer, config_answer, config_view, fresh_enough
from appliance.api.view import ClusterView, MemberView, cluster_view, members_view
from appliance.cluster.codec import to_json
from appliance.cluster.records import Event, Operation
from appliance.cluster.state import EVENTS_KEPT

_LOOK_S = 0.2
_PING_S = 15.0

router = APIRouter(prefix="/api/v1", dependencies=[Depends(fresh_enough)])


@router.get("/cluster", response_model=ClusterView)
async def cluster(desk: AtDesk) -> JSONResponse:
    """Everything about the cluster as this node knows it, with a verdict."""
    return answer(cluster_view(desk.gateway.published(), desk.gateway.now_s()))


@router.get("/members", response_model=Members)
async def members(desk: AtDesk) -> JSONResponse:
    return answer(Members(members_view(desk.gateway.published(), desk.gateway.now_s())))


@router.get("/members/{name}", response_model=MemberView, responses={404: {"model": Problem}})
async def member(name: str, desk: AtDesk) -> JSONResponse:
    views = members_view(desk.gateway.published(), desk.gateway.now_s())
    found = next((view for view in views if view.name == name), None)
    if found is None:
        raise _unknown(name, (view.name for view in views))
    return answer(found)


def _unknown(name: str, known: Iterable[str]) -> ProblemError:
    return ProblemError(
        problem(404, "member.unknown", f"no member {name!r}; known: {', '.join(sorted(known)) or 'none'}")
    )


@router.get("/explain", response_model=ExplainView, responses={404: {"model": Problem}})
async def explain(
    desk: AtDesk, member: Annotated[str, Query(max_length=NAME_LIMIT, description="only this one")] = ""
) -> JSONResponse:
    """Why who is primary, who could be and why not, and why there was or was no failover."""
    published = desk.gateway.published()
    if member and member not in published.state.members:
        raise _unknown(member, published.state.members)
    return answer(explain_view(published, desk.gateway.now_s(), member))


@router.get("/config", response_model=ConfigView)
async def config(desk: AtDesk, known: Known) -> JSONResponse:
    """The configuration document; its version is the ETag. Without a token, what looks like a secret is hidden."""
    return config_answer(desk, secrets=known)


@router.get("/config/history", response_model=ConfigHistory)
async def config_history(desk: AtDesk, known: Known) -> JSONResponse:
    """The last versions of the document: when each came into force, by whom, and why."""
    state = desk.gateway.published().state
    return answer(ConfigHistory(tuple(config_view(config, secrets=known) for config in (*state.configs, state.config))))


@router.get("/operations", response_model=Operations)
async def operations(desk: AtDesk) -> JSONResponse:
    return answer(Operations(desk.gateway.published().state.operations))


@router.get("/operations/{operation}", response_model=Operation, responses={404: {"model": Problem}})
async def one_operation(operation: str, desk: AtDesk, wait_s: WaitS) -> JSONResponse:
    """One operation; with `wait`, as it is when it has ended or the time is up."""
    # One that nobody started is not waited for: only for as long as an accepted one takes to get here.
    if await desk.seen(operation, min(wait_s, SEEN_LIMIT_S)) is None:
        hint = "this node keeps the last 50; an operation that was just accepted elsewhere appears within a second"
        raise ProblemError(problem(404, "operation.unknown", f"no operation {operation!r}", hint=hint))
    return answer(await desk.follow(operation, wait_s))


@router.get("/checks", response_model=HostView)
async def checks(desk: AtDesk) -> JSONResponse:
    """What of this node's host would make it slow, or a failover late."""
    published = desk.gateway.published()
    known = checkup(Present.at(published, desk.gateway.now_s()))
    return answer(HostView(published.node, published.version, (*known, *await asyncio.to_thread(desk.gateway.host))))


@router.get("/logs", response_model=Logs, responses={401: {"model": Problem}, 403: {"model": Problem}})
async def logs(
    desk: AtDesk, after: Annotated[str, Query(max_length=40, description="only what is younger, RFC 3339")] = ""
) -> JSONResponse:
    """What the node processes of all members have logged; each remembers its last 2000 lines."""
    return answer(await desk.logs(after))


@router.get("/raft", response_model=RaftView)
async def raft(desk: AtDesk) -> JSONResponse:
    """This node's consensus replica, and what it knows of the others."""
    return answer(desk.gateway.raft())


_After = Annotated[int, Query(ge=0, description="only those after this number")]


@router.get("/events", response_model=Events)
async def events(
    desk: AtDesk, after: _After = 0, limit: Annotated[int, Query(ge=1, le=EVENTS_KEPT)] = EVENTS_KEPT
) -> JSONResponse:
    """What happened to the cluster; the last ones are kept, the same on every node."""
    return answer(Events(_since(desk, after)[:limit]))


@router.get("/events/stream", response_class=StreamingResponse)
async def stream(
    desk: AtDesk,
    after: _After = 0,
    last_event_id: Annotated[int | None, Header(ge=0, description="as browsers send it: goes on from there")] = None,
) -> StreamingResponse:
    """The same as they happen, as server-sent events. Their ids are good on every node."""
    return StreamingResponse(_streamed(desk, last_event_id or after), media_type="text/event-stream")


def _since(desk: Desk, after: int) -> tuple[Event, ...]:
    return tuple(event for event in desk.gateway.published().state.events if event.number > after)


async def _streamed(desk: Desk, after: int) -> AsyncIterator[str]:
    """A line now and then keeps proxies from ending a quiet one."""
    quiet_s = 0.0
    while not desk.closed:
        for event in _since(desk, after):
            after, quiet_s = event.number, 0.0
            yield f"id: {event.number}\nevent: {event.kind}\ndata: {json.dumps(to_json(event))}\n\n"
        await asyncio.sleep(_LOOK_S)
        quiet_s += _LOOK_S
        if quiet_s >= _PING_S:
            quiet_s = 0.0
            yield ": still here\n\n"


@router.get("/history", response_model=History)
async def history(desk: AtDesk) -> JSONResponse:
    return answer(History(desk.gateway.published().state.history))
