"""`/api/v1/audit`: the audit logs of all members, merged."""

import asyncio
import json
from contextlib import suppress
from typing import Annotated, Literal

from fastapi import Query
from starlette.responses import JSONResponse

from appliance.api.http.dispatcher import Dispatcher
from appliance.api.http.problem import Problem, ProblemError, problem
from appliance.api.v1.dependencies import TOKEN, AtDesk, SeesSecrets, answer
from appliance.api.v1.router import Router
from appliance.cluster.json_values import from_json
from appliance.cluster.records import Right
from appliance.status.audit import AskAudit, Audit

_ASK_LIMIT_S = 3.0
router = Router(prefix="/api/v1", dependencies=[TOKEN])


@router.get("/audit", response_model=Audit, responses={401: {"model": Problem}, 403: {"model": Problem}})
async def audit(
    dispatcher: AtDesk,
    is_admin: SeesSecrets,
    after: Annotated[str, Query(max_length=40, description="Return only records after this RFC 3339 time.")] = "",
    limit: Annotated[int, Query(ge=1, le=1000, description="Return at most this many of the newest records.")] = 100,
    kind: Literal["all", "changes", "denials"] = "all",
) -> JSONResponse:
    """List the changes and denials that the members have recorded."""
    if not is_admin:
        raise ProblemError(problem(403, "access.right", f"the audit log needs the scope {Right.ADMIN}"))
    snapshot = dispatcher.gateway.snapshot()
    members = sorted({snapshot.node, *snapshot.state.members})
    answers = await asyncio.gather(*(_ask(dispatcher, member, AskAudit(after, limit, kind)) for member in members))
    records = sorted((record for each in answers for record in each.records), key=lambda record: record.at)
    return answer(Audit(tuple(records[-limit:]), tuple(name for each in answers for name in each.silent)))


async def _ask(dispatcher: Dispatcher, member: str, question: AskAudit) -> Audit:
    asked = asyncio.wrap_future(dispatcher.gateway.fetch(member, question, _ASK_LIMIT_S))
    await asyncio.wait([asked])
    if asked.exception() is None:
        with suppress(ValueError, KeyError):
            found: Audit = from_json(Audit, json.loads(asked.result())["body"])
            return found
    return Audit(silent=(member,))
