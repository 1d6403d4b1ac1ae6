"""`/api/v1` read routes: the cluster, its members, operations and history as this node knows them."""

import asyncio
import json
from collections.abc import AsyncIterator, Iterable
from typing import Annotated

from fastapi import Depends, Header, Query
from starlette.responses import JSONResponse, StreamingResponse

from appliance.api.http.body import NAME_LIMIT
from appliance.api.http.dispatcher import SEEN_LIMIT_S, Dispatcher
from appliance.api.http.problem import Problem, ProblemError, problem
from appliance.api.v1.dependencies import AtDesk, SeesSecrets, WaitS, answer, config_answer, config_view, fresh_enough
from appliance.api.v1.router import Router
from appliance.api.v1.schemas import (
    ConfigHistory,
    ConfigView,
    Events,
    History,
    HostView,
    Members,
    Operations,
)
from appliance.cluster.json_values import to_json
from appliance.cluster.records import Event, Operation
from appliance.cluster.redaction import hidden_event, hidden_log_fields
from appliance.cluster.state import EVENTS_KEPT
from appliance.frozen import replace
from appliance.status.cluster import ClusterView, MemberView, members_view
from appliance.status.current import CurrentStatus
from appliance.status.doctor import checkup
from appliance.status.explain import ExplainView, explain_view
from appliance.status.history import history_view
from appliance.status.raft import RaftView
from appliance.status.snapshot import LogLine, Logs

_POLL_S = 0.2
_PING_S = 15.0

router = Router(prefix="/api/v1", dependencies=[Depends(fresh_enough)])


@router.get("/cluster", response_model=ClusterView)
async def cluster(dispatcher: AtDesk, secrets: SeesSecrets) -> JSONResponse:
    """Get the cluster's status and health, as seen by this node."""
    return answer(dispatcher.cluster(secrets=secrets))


@router.get("/members", response_model=Members)
async def members(dispatcher: AtDesk, secrets: SeesSecrets) -> JSONResponse:
    return answer(Members(members_view(dispatcher.gateway.snapshot(), dispatcher.gateway.now_s(), secrets=secrets)))


@router.get("/members/{name}", response_model=MemberView, responses={404: {"model": Problem}})
async def member(name: str, dispatcher: AtDesk, secrets: SeesSecrets) -> JSONResponse:
    views = members_view(dispatcher.gateway.snapshot(), dispatcher.gateway.now_s(), secrets=secrets)
    found = next((view for view in views if view.name == name), None)
    if found is None:
        raise _unknown(name, (view.name for view in views))
    return answer(found)


def _unknown(name: str, known: Iterable[str]) -> ProblemError:
    return ProblemError(
        problem(
            404, "member.unknown", f"unknown member {name!r}; the members are: {', '.join(sorted(known)) or 'none'}"
        )
    )


@router.get("/explain", response_model=ExplainView, responses={404: {"model": Problem}})
async def explain(
    dispatcher: AtDesk,
    member: Annotated[str, Query(max_length=NAME_LIMIT, description="Explain only this member.")] = "",
) -> JSONResponse:
    """Explain the last failover decision and which standbys can be promoted."""
    snapshot = dispatcher.gateway.snapshot()
    if member and member not in snapshot.state.members:
        raise _unknown(member, snapshot.state.members)
    return answer(explain_view(snapshot, dispatcher.gateway.now_s(), member))


@router.get("/config", response_model=ConfigView)
async def config(dispatcher: AtDesk, secrets: SeesSecrets) -> JSONResponse:
    """Get the cluster configuration. The ETag is its version. Without scope `admin`, secrets are hidden."""
    return config_answer(dispatcher, secrets=secrets)


@router.get("/config/history", response_model=ConfigHistory)
async def config_history(dispatcher: AtDesk, secrets: SeesSecrets) -> JSONResponse:
    """List recent versions of the cluster configuration, with the time, requester and reason of each."""
    state = dispatcher.gateway.snapshot().state
    return answer(
        ConfigHistory(tuple(config_view(config, secrets=secrets) for config in (*state.configs, state.config)))
    )


@router.get("/operations", response_model=Operations)
async def operations(dispatcher: AtDesk) -> JSONResponse:
    return answer(Operations(dispatcher.gateway.snapshot().state.operations))


@router.get("/operations/{operation}", response_model=Operation, responses={404: {"model": Problem}})
async def one_operation(operation: str, dispatcher: AtDesk, wait_s: WaitS) -> JSONResponse:
    """Get an operation. With `wait`, respond when it has ended or the time has expired."""
    # Wait for an unknown operation only as long as an accepted one takes to reach this node.
    if await dispatcher.seen(operation, min(wait_s, SEEN_LIMIT_S)) is None:
        hint = "only the last 50 operations are kept; one that another node has just accepted appears within a second"
        raise ProblemError(problem(404, "operation.unknown", f"unknown operation {operation!r}", hint=hint))
    return answer(await dispatcher.follow(operation, wait_s))


@router.get("/checks", response_model=HostView)
async def checks(dispatcher: AtDesk) -> JSONResponse:
    """Check this node's host for conditions that could slow it down or delay a failover."""
    snapshot = dispatcher.gateway.snapshot()
    known = checkup(CurrentStatus.at(snapshot, dispatcher.gateway.now_s()), dispatcher.features)
    return answer(
        HostView(snapshot.node, snapshot.version, (*known, *await asyncio.to_thread(dispatcher.gateway.host)))
    )


@router.get("/logs", response_model=Logs, responses={401: {"model": Problem}, 403: {"model": Problem}})
async def logs(
    dispatcher: AtDesk,
    secrets: SeesSecrets,
    after: Annotated[str, Query(max_length=40, description="Return only lines after this RFC 3339 time.")] = "",
) -> JSONResponse:
    """Get the logs of all node processes. Each keeps its last 2000 lines."""
    found = await dispatcher.logs(after)
    return answer(found if secrets else replace(found, lines=tuple(map(_hidden_line, found.lines))))


def _hidden_line(line: LogLine) -> LogLine:
    return replace(line, fields=hidden_log_fields(line.event, line.fields))


@router.get("/raft", response_model=RaftView)
async def raft(dispatcher: AtDesk) -> JSONResponse:
    """Get this node's Raft state and its view of its peers."""
    return answer(dispatcher.gateway.raft())


_After = Annotated[int, Query(ge=0, description="Return only events after this event number.")]


@router.get("/events", response_model=Events)
async def events(
    dispatcher: AtDesk,
    secrets: SeesSecrets,
    after: _After = 0,
    limit: Annotated[int, Query(ge=1, le=EVENTS_KEPT)] = EVENTS_KEPT,
) -> JSONResponse:
    """List recent cluster events. They are the same on every node."""
    return answer(Events(_since(dispatcher, after, secrets=secrets)[:limit]))


@router.get("/events/stream", response_class=StreamingResponse)
async def stream(
    dispatcher: AtDesk,
    secrets: SeesSecrets,
    after: _After = 0,
    last_event_id: Annotated[
        int | None, Header(ge=0, description="Resume after this event. Browsers send it when they reconnect.")
    ] = None,
) -> StreamingResponse:
    """Stream cluster events as server-sent events. Event IDs are valid on every node."""
    return StreamingResponse(
        _streamed(dispatcher, last_event_id or after, secrets=secrets), media_type="text/event-stream"
    )


def _since(dispatcher: Dispatcher, after: int, *, secrets: bool) -> tuple[Event, ...]:
    found = (event for event in dispatcher.gateway.snapshot().state.events if event.number > after)
    return tuple(found if secrets else map(hidden_event, found))


async def _streamed(dispatcher: Dispatcher, after: int, *, secrets: bool) -> AsyncIterator[str]:
    """Yield new events, and periodic comments so that proxies do not close an idle stream."""
    quiet_s = 0.0
    while not dispatcher.closed:
        for event in _since(dispatcher, after, secrets=secrets):
            after, quiet_s = event.number, 0.0
            yield f"id: {event.number}\nevent: {event.kind}\ndata: {json.dumps(to_json(event))}\n\n"
        await asyncio.sleep(_POLL_S)
        quiet_s += _POLL_S
        if quiet_s >= _PING_S:
            quiet_s = 0.0
            yield ": still here\n\n"


@router.get("/history", response_model=History)
async def history(dispatcher: AtDesk) -> JSONResponse:
    status = CurrentStatus.at(dispatcher.gateway.snapshot(), dispatcher.gateway.now_s())
    return answer(History(history_view(status)))
