"""`/api/v1/activity`: the members' sessions now and in the past, and signals to them."""

import asyncio
import json
import time
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from typing import Annotated, Any

from fastapi import Query
from pydantic import Field
from starlette.responses import JSONResponse

from appliance.api.http.body import NAME_LIMIT
from appliance.api.http.dispatcher import Dispatcher
from appliance.api.http.problem import Problem, ProblemError, problem
from appliance.api.v1.dependencies import TOKEN, AtDesk, SeesSecrets, Submission, Submitted, answer
from appliance.api.v1.router import Router
from appliance.api.v1.schemas import Name, ReasonBody
from appliance.api.v1.submission import responses
from appliance.cluster.activity.steps import BEGAN, ENDED
from appliance.cluster.events import parse_unix_s
from appliance.cluster.json_values import from_json
from appliance.cluster.records import Event, Order
from appliance.cluster.redaction import hidden_event
from appliance.cluster.values import NodeRole
from appliance.features.activity.history import HOUR_S, KEPT_S
from appliance.features.activity.messages import (
    AskActivity,
    AskPastActivity,
    Past,
    Point,
    Present,
    Signal,
    Signalled,
    TerminateSelected,
)
from appliance.features.activity.rules.ranking import Selection
from appliance.features.activity.rules.summary import Process, Summary
from appliance.features.activity.slow_queries import SlowQueries, slow_queries
from appliance.features.activity.store import AROUND_S
from appliance.frozen import frozen
from appliance.ha.model.load import WAITS
from appliance.node.runtime.clock import wall_time
from appliance.status.snapshot import Finding
from appliance.words import utc
from raft.errors import PeerUnreachable, ReplicaError

_ASK_LIMIT_S = 4.0
"""A member that takes longer is shown with its last summary, which needs no answer of PostgreSQL."""
_FALLBACK_LIMIT_S = 2.0
_SIGNAL_LIMIT_S = 8.0
_RANKING_LIMIT_S = 8.0
_UNSUMMARIZED_S = 12.0
_LARGEST_PID = 2**31 - 1
_MOST_SESSIONS = 2000
"""More would exceed the size of a request."""
router = Router(prefix="/api/v1/activity", dependencies=[TOKEN])


@frozen
class MemberActivity:
    member: str
    summary: Summary | None
    problem: str
    """why the summary is missing, or is from before the requested time"""
    history_problem: str = ""


@frozen
class ActivityView:
    at_s: float
    """Unix time"""
    wait_classes: tuple[str, ...]
    members: tuple[MemberActivity, ...]
    """the primary first"""
    findings: tuple[Finding, ...]
    """of that time; those of the past have no hints"""
    events: tuple[Event, ...] = ()
    points: tuple[Point, ...] = ()
    """both only for the past: the five minutes before and after"""


@frozen
class SignalResult:
    message: str
    member: str
    process: Process | None
    """null for a selection, which has the following fields instead"""
    processes: tuple[Process, ...] = ()
    sessions: tuple[str, ...] = ()
    """identifies each of `processes`; send it back after a dry run"""
    spared: tuple[Process, ...] = ()
    """the selected sessions whose commit waits for a synchronous standby"""


_Pid = Annotated[int, Field(ge=1, le=_LARGEST_PID, strict=True)]
_Selector = Annotated[str, Field(max_length=NAME_LIMIT, pattern=r"^[^\x00]+$")]
_SessionKey = Annotated[str, Field(pattern=r"^[0-9]{1,10}:[0-9]{1,20}$")]


class _SignalOptions(ReasonBody):
    member: Annotated[Name, Field(description="Default: the primary.")] = ""
    began: Annotated[
        int | None, Field(ge=0, le=2**40, description="Refuse unless the session's transaction has this `began`.")
    ] = None


class SignalBody(_SignalOptions):
    pid: _Pid


class TerminateBody(_SignalOptions):
    """Give `pid`, or at least one of `user`, `database` and `query_id`. A session must match all that are given."""

    pid: _Pid | None = None
    user: _Selector | None = None
    database: _Selector | None = None
    query_id: Annotated[
        str | None, Field(pattern=r"^-?[1-9][0-9]{0,18}$", description="Matches only while that statement runs.")
    ] = None
    sessions: Annotated[
        tuple[_SessionKey, ...] | None,
        Field(max_length=_MOST_SESSIONS, description="Limit the selection to the `sessions` of a dry run."),
    ] = None


_ERRORS: dict[int | str, dict[str, Any]] = {401: {"model": Problem}, 404: {"model": Problem}}
_SIGNALLED = responses(
    (200, SignalResult, "The statement or session has ended, or a dry run has found it."),
    (404, Problem, "The member is unknown."),
)


@router.get("", response_model=ActivityView, responses=_ERRORS)
async def activity(
    dispatcher: AtDesk,
    is_admin: SeesSecrets,
    at: Annotated[float | None, Query(ge=0, le=2**40, description="A past Unix time. Default: now.")] = None,
    member: Annotated[str, Query(max_length=NAME_LIMIT, description="Default: all members.")] = "",
) -> JSONResponse:
    """Get the load by wait, the blocker trees, the old transactions and the holders of connections.

    Statements are included only for the present, and only with scope `admin`.
    """
    if at is not None:
        return answer(await _past(dispatcher, at, member, is_admin=is_admin))
    names = [_data_member(dispatcher, member)] if member else _data_members(dispatcher)
    answers = await asyncio.gather(*(_ask(dispatcher, name, AskActivity(is_admin), Present) for name in names))
    is_complete = all(isinstance(each, Present) for each in answers)
    last = {} if is_complete else _newest_summaries(await _ask_history(dispatcher, time.time(), _FALLBACK_LIMIT_S))
    members = (
        MemberActivity(name, last.get(name), each)
        if isinstance(each, str)
        else MemberActivity(name, each.summary, each.problem, each.history_problem)
        for name, each in zip(names, answers, strict=True)
    )
    return answer(ActivityView(round(time.time(), 1), WAITS, tuple(members), dispatcher.cluster().problems))


_Time = Annotated[float, Query(ge=0, le=2**40, description="A Unix time.")]
_Filter = Annotated[str, Query(max_length=NAME_LIMIT, description="Default: all.")]


@router.get("/queries", response_model=SlowQueries, responses=_ERRORS)
async def queries(
    dispatcher: AtDesk,
    is_admin: SeesSecrets,
    since: Annotated[float | None, Query(ge=0, le=2**40, description="A Unix time. Default: an hour before.")] = None,
    until: _Time = 2**40,
    member: _Filter = "",
    user: _Filter = "",
    database: _Filter = "",
    limit: Annotated[int, Query(ge=1, le=100)] = 10,
) -> JSONResponse:
    """Rank the statements of a range of the history by their sampled time. Their text needs scope `admin`."""
    now_s = time.time()
    end_s = min(until, now_s)
    start_s = end_s - HOUR_S if since is None else since
    if start_s >= end_s:
        raise _outside(f"the range from {utc(start_s)} to {utc(end_s)} is empty")
    if end_s <= now_s - KEPT_S:
        raise _outside(f"{utc(end_s)} is before the history")
    if member:
        _data_member(dispatcher, member)
    snapshot = dispatcher.gateway.snapshot()
    members = {name: each.role is not NodeRole.WITNESS for name, each in sorted(snapshot.state.members.items())}
    ask = partial(_ask, dispatcher, limit_s=_RANKING_LIMIT_S)
    selection = Selection(start_s, end_s, member, user, database)
    return answer(await slow_queries(ask, members, snapshot.policy, selection, limit, is_admin=is_admin))


def _data_members(dispatcher: Dispatcher) -> list[str]:
    state = dispatcher.gateway.snapshot().state
    names = (name for name, member in state.members.items() if member.role is not NodeRole.WITNESS)
    return sorted(names, key=lambda name: (name != state.leader, name))


def _data_member(dispatcher: Dispatcher, name: str) -> str:
    if name not in (names := _data_members(dispatcher)):
        detail = f"{name!r} is not a member with PostgreSQL; those are: {', '.join(sorted(names)) or 'none'}"
        raise ProblemError(problem(404, "member.unknown", detail))
    return name


async def _ask(dispatcher: Dispatcher, member: str, question: object, kind: type, limit_s: float = _ASK_LIMIT_S) -> Any:
    """Return the answer, or a text that says why there is none."""
    asked = asyncio.wrap_future(dispatcher.gateway.fetch(member, question, limit_s))
    await asyncio.wait([asked])
    if asked.exception() is None:
        with suppress(ValueError):
            return from_json(kind, json.loads(asked.result()))
    return "it does not answer in time"


async def _ask_history(dispatcher: Dispatcher, at_s: float, limit_s: float) -> dict[str, Past]:
    """Return the history of each member that answers."""
    names = sorted(dispatcher.gateway.snapshot().state.members)
    answers = await asyncio.gather(*(_ask(dispatcher, name, AskPastActivity(at_s), Past, limit_s) for name in names))
    return {name: each for name, each in zip(names, answers, strict=True) if isinstance(each, Past)}


def _newest_summaries(answered: Mapping[str, Past]) -> dict[str, Summary]:
    # A member's own line is the complete one: the copies come first, and are replaced.
    nearest = sorted(
        (
            (summary.start_s, summary.member == name, summary)
            for name, each in answered.items()
            for summary in each.nearest
        ),
        key=lambda found: found[:2],
    )
    return {summary.member: summary for _, _, summary in nearest}


async def _past(dispatcher: Dispatcher, at_s: float, member: str, *, is_admin: bool) -> ActivityView:
    now_s = time.time()
    if at_s > now_s + 1:
        raise _outside(f"{utc(at_s)} is in the future")
    state = dispatcher.gateway.snapshot().state
    answered = await _ask_history(dispatcher, at_s, _ASK_LIMIT_S)
    starts = [each.first_s for each in answered.values() if each.first_s is not None]
    if not starts:
        raise _outside("no member that answers has any history yet")
    if at_s < (first_s := max(min(starts), now_s - KEPT_S)):
        raise _outside(f"{utc(at_s)} is before the history, which begins at {utc(first_s + 1)}")
    summaries = _newest_summaries(answered)
    wanted = list(dict.fromkeys([*_data_members(dispatcher), *summaries]))
    if member:
        wanted = [member if member in summaries else _data_member(dispatcher, member)]
    members = [_member_then(name, summaries.get(name), answered.get(name), at_s) for name in wanted]
    members.sort(key=lambda each: (each.summary is None or not each.summary.is_primary, each.member))
    points = {(point.member, point.start_s): point for each in answered.values() for point in each.points}
    events = [event if is_admin else hidden_event(event) for event in state.events]
    return ActivityView(
        at_s=at_s,
        wait_classes=WAITS,
        members=tuple(members),
        findings=tuple(_findings_at(events, at_s)),
        events=tuple(sorted((e for e in events if abs(_unix_s(e.at) - at_s) <= AROUND_S), key=lambda e: _unix_s(e.at))),
        points=tuple(point for _, point in sorted(points.items()) if point.member in wanted),
    )


def _outside(detail: str) -> ProblemError:
    return ProblemError(problem(404, "activity.outside_history", detail, hint="the history covers the last 24 hours"))


def _member_then(name: str, summary: Summary | None, own: Past | None, at_s: float) -> MemberActivity:
    history_problem = "" if own is None else own.history_problem
    if summary is not None and at_s <= summary.end_s + 1:
        return MemberActivity(name, summary, "", history_problem)
    if own is not None and summary is not None and time.time() - summary.end_s < _UNSUMMARIZED_S:
        return MemberActivity(name, summary, "that time is not in the history yet", history_problem)
    gap = "there are no samples of that time" if own is not None else "it does not answer, and no copy covers that time"
    return MemberActivity(name, summary, gap, history_problem)


def _unix_s(at: object) -> float:
    with suppress(ValueError):
        return parse_unix_s(str(at))
    return 0.0


def _findings_at(events: Iterable[Event], at_s: float) -> Iterator[Finding]:
    found = dict[tuple[str, object], Event]()
    for event in events:
        if event.kind == BEGAN and _unix_s(event.at) <= at_s:
            found[event.subject, event.after["member"]] = event
        elif event.kind == ENDED and _unix_s(event.at) < at_s:
            found.pop((event.subject, event.before["member"]), None)
    for event in found.values():
        message = event.text.removeprefix(f"{event.subject}: ")
        critical = event.after["severity"] == "critical"
        yield Finding(event.subject, "critical" if critical else "degraded", str(event.after["member"]), message, "")


@router.post("/cancel", response_model=None, responses=_SIGNALLED)
async def cancel(submission: Submitted, body: SignalBody) -> JSONResponse:
    """Cancel the running statement of a session."""
    order = Order(submission.requester.name, body.reason, wall_time())
    return await _signal(
        submission, body.member, Signal(body.pid, False, body.began, submission.dry_run, order, submission.id)
    )


@router.post("/terminate", response_model=None, responses=_SIGNALLED)
async def terminate(submission: Submitted, body: TerminateBody) -> JSONResponse:
    """Terminate a session, or those of a role, a database or a query ID. Their transactions are rolled back."""
    order = Order(submission.requester.name, body.reason, wall_time())
    selects = bool(body.user or body.database or body.query_id)
    if body.pid is not None and not selects and body.sessions is None:
        return await _signal(
            submission, body.member, Signal(body.pid, True, body.began, submission.dry_run, order, submission.id)
        )
    if body.pid is not None or body.began is not None or not selects:
        detail = "give either pid (and began), or at least one of user, database and query_id (and sessions)"
        raise ProblemError(problem(422, "request.invalid", detail))
    question = TerminateSelected(
        user=body.user or "",
        database=body.database or "",
        query_id=body.query_id or "",
        sessions=body.sessions,
        dry_run=submission.dry_run,
        order=order,
        request_id=submission.id,
    )
    return await _signal(submission, body.member, question)


async def _signal(submission: Submission, named: str, question: Signal | TerminateSelected) -> JSONResponse:
    dispatcher = submission.dispatcher
    member = named or dispatcher.gateway.snapshot().state.leader
    if not member:
        raise ProblemError(problem(409, "cluster.no_primary", "there is no primary", hint="name a member"))
    _data_member(dispatcher, member)
    sent = asyncio.wrap_future(dispatcher.gateway.fetch(member, question, _SIGNAL_LIMIT_S))
    await asyncio.wait([sent])
    try:
        result: Signalled = from_json(Signalled, json.loads(sent.result()))
    except (ReplicaError, ValueError) as error:
        if submission.dry_run or isinstance(error, PeerUnreachable | ValueError):
            result = Signalled(
                "activity.unavailable", f"{member} does not answer, or runs a release without this request"
            )
        else:
            result = Signalled("outcome.unknown", f"{member} has not answered: {error}")
    if result.code:
        raise ProblemError(problem(503 if result.code == "outcome.unknown" else 409, result.code, result.message))
    return answer(
        SignalResult(result.message, member, result.process, result.processes, result.sessions, result.spared)
    )
