"""`/api/v1` routes that ask each member about its own PostgreSQL: the log, and the origin of parameters."""

import asyncio
import json
from collections.abc import Collection
from contextlib import suppress
from typing import Annotated, Any, Literal

from fastapi import Query
from starlette.responses import JSONResponse

from appliance.api.http.body import NAME_LIMIT
from appliance.api.http.dispatcher import Dispatcher
from appliance.api.http.problem import Problem, ProblemError, problem
from appliance.api.v1.dependencies import TOKEN, AtDesk, SeesSecrets, answer
from appliance.api.v1.router import Router
from appliance.api.v1.schemas import HostView
from appliance.cluster.json_values import from_json
from appliance.cluster.records import Right
from appliance.cluster.redaction import hidden_parameter
from appliance.cluster.values import NodeRole
from appliance.frozen import replace
from appliance.status.local_server import AskChecks, AskOverrides, AskServerLog, HostChecks, Overrides, ServerLogLines

_LOG_LIMIT_S = 6.0
_OVERRIDES_LIMIT_S = 3.0
_CHECKS_LIMIT_S = 8.0
router = Router(prefix="/api/v1", dependencies=[TOKEN])
_ERRORS: dict[int | str, dict[str, Any]] = {401: {"model": Problem}, 403: {"model": Problem}, 404: {"model": Problem}}


@router.get("/logs/postgres", response_model=ServerLogLines, responses=_ERRORS)
async def postgres_logs(
    dispatcher: AtDesk,
    is_admin: SeesSecrets,
    after: Annotated[float, Query(ge=0, le=2**40, description="Return only entries after this Unix time.")] = 0,
    level: Literal["debug", "info", "warning", "error"] = "info",
    member: Annotated[str, Query(max_length=20 * NAME_LIMIT, description="Names with commas. Default: all.")] = "",
) -> JSONResponse:
    """Get the newest 1000 entries of PostgreSQL's log on each member."""
    if not is_admin:
        detail = f"PostgreSQL's log holds statements and values, so it needs the scope {Right.ADMIN}"
        raise ProblemError(problem(403, "access.right", detail))
    members = _data_members(dispatcher)
    wanted = sorted(set(member.split(","))) if member else members
    if unknown := [name for name in wanted if name not in members]:
        detail = f"{unknown[0]!r} is not a member with PostgreSQL; those are: {', '.join(members) or 'none'}"
        raise ProblemError(problem(404, "member.unknown", detail))
    answers, silent = await _ask_each(dispatcher, wanted, AskServerLog(after, level), ServerLogLines, _LOG_LIMIT_S)
    lines = sorted((line for each in answers for line in each.lines), key=lambda line: line.at)
    return answer(ServerLogLines(tuple(lines), tuple(note for each in answers for note in each.notes), silent))


@router.get("/config/overrides", response_model=Overrides, responses={401: {"model": Problem}})
async def overrides(
    dispatcher: AtDesk,
    is_admin: SeesSecrets,
    names: Annotated[str, Query(max_length=16_000, description="PostgreSQL parameters, with commas.")] = "",
) -> JSONResponse:
    """List the settings that win over the cluster configuration for these parameters, such as ALTER SYSTEM."""
    question = AskOverrides(tuple(names.split(",")))
    answers, silent = await _ask_each(dispatcher, _data_members(dispatcher), question, Overrides, _OVERRIDES_LIMIT_S)
    found = [override for each in answers for override in each.overrides]
    if not is_admin:
        found = [replace(each, value=hidden_parameter(each.name, each.value)) for each in found]
    at_login = sorted({name for each in answers for name in each.at_login})
    silent += tuple(name for each in answers for name in each.silent)
    return answer(Overrides(tuple(found), tuple(at_login), silent))


@router.get("/members/{name}/checks", response_model=HostView, responses=_ERRORS | {503: {"model": Problem}})
async def member_checks(dispatcher: AtDesk, name: str) -> JSONResponse:
    """Get the result of `/checks` on another member, for a client that has no credential there."""
    if name not in dispatcher.gateway.snapshot().state.members:
        raise ProblemError(problem(404, "member.unknown", f"{name!r} is not a member"))
    answers, _ = await _ask_each(dispatcher, [name], AskChecks(), HostChecks, _CHECKS_LIMIT_S)
    if not answers:
        raise ProblemError(problem(503, "member.unreachable", f"{name} has not answered"))
    return answer(HostView(name, answers[0].version, answers[0].checks))


def _data_members(dispatcher: Dispatcher) -> list[str]:
    members = dispatcher.gateway.snapshot().state.members
    return sorted(name for name, member in members.items() if member.role is not NodeRole.WITNESS)


async def _ask_each(
    dispatcher: Dispatcher, members: Collection[str], question: object, kind: type, limit_s: float
) -> tuple[list[Any], tuple[str, ...]]:
    """Return the answers, and the members that gave none."""
    asked = {name: asyncio.wrap_future(dispatcher.gateway.fetch(name, question, limit_s)) for name in members}
    results = await asyncio.gather(*asked.values(), return_exceptions=True)
    answers = {}
    for name, result in zip(asked, results, strict=True):
        if isinstance(result, bytes):
            with suppress(ValueError):
                answers[name] = from_json(kind, json.loads(result))
    return list(answers.values()), tuple(name for name in asked if name not in answers)
