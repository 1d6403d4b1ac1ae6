"""`/api/v1/backups`, `/api/v1/drills` and `/api/v1/restores`."""

import asyncio
import time
from collections.abc import AsyncIterator
from contextlib import suppress
from typing import Annotated, Any, Literal

from fastapi import Depends, Query
from pydantic import AfterValidator, Field, StrictBool
from starlette.responses import JSONResponse, StreamingResponse

from appliance.api.http.problem import Problem, ProblemError, problem
from appliance.api.v1.dependencies import TOKEN, AtDesk, SeesSecrets, Submitted, answer, fresh_enough, parse_duration_s
from appliance.api.v1.router import Router
from appliance.api.v1.schemas import AllowDamage, Body, DryRun, Moment, Name, TargetBody, Text
from appliance.api.v1.submission import BEGUN, RECORDED, accepted, begin_operation, record, responses
from appliance.cluster.backup.values import Selection, Target
from appliance.cluster.records import Right
from appliance.features.backup.rules.admission import (
    BackupRequest,
    CheckRequest,
    DrillRequest,
    ExpireRequest,
    PinRequest,
    RestoreRequest,
    UnpinRequest,
    VerifyRequest,
)
from appliance.features.backup.rules.messages import AskOutput
from appliance.features.backup.rules.recovery import CloseRequest, ExtractRequest, FindRequest, OpenRequest
from appliance.features.backup.status import backup_view
from appliance.frozen import replace
from appliance.node.features.transfer import PIECE_LIMIT_S
from appliance.node.runtime.cluster_access import ReplicaError
from appliance.status.current import CurrentStatus
from appliance.status.feature_views import BackupView

router = Router(prefix="/api/v1")
_DISABLED: dict[int | str, dict[str, Any]] = {409: {"model": Problem, "description": "Backups are not enabled."}}
_CHECKED = responses((200, DryRun, "All checks passed."))
_DAY_S = 86400.0
_LONGEST_KEEP_S = 365 * _DAY_S
_NAME_BYTES = 63
_FILE: dict[int | str, dict[str, Any]] = {
    200: {"description": "The JSON of a find, or the dump of an extract.", "content": {"application/octet-stream": {}}},
    403: {"model": Problem, "description": "The scope `admin` is needed."},
    404: {"model": Problem, "description": "The result does not exist, or was removed."},
}


def _database_name(name: str) -> str:
    """PostgreSQL would shorten a longer name, and its tools refuse line breaks."""
    if len(name.encode()) > _NAME_BYTES or set(name) & set("\0\r\n"):
        raise ValueError(f"must have at most {_NAME_BYTES} bytes, and no line break")
    return name


_Database = Annotated[str, Field(min_length=1), AfterValidator(_database_name)]
_Member = Annotated[Name, Field(description="The member that does the work. Empty selects a standby.")]


# The bodies of all requests about a repository share these fields.
class RepositoryBody(Body):
    repo: Annotated[int, Field(strict=True, ge=1, le=2, description="The first or the second repository.")] = 1
    reason: Text = ""

    @property
    def second(self) -> bool:
        return self.repo == 2


class FindBody(RepositoryBody):
    since: Annotated[Moment | None, Field(description="Null means one hour ago.")] = None
    until: Annotated[Moment | None, Field(description="Null means the end of the archive.")] = None
    min_rows: Annotated[int, Field(strict=True, ge=1, description="The least rows of an update or delete.")] = 1000
    member: _Member = ""


class OpenBody(RepositoryBody):
    target: TargetBody
    database: Annotated[_Database | None, Field(description="Restore only this database.")] = None
    keep: Annotated[Text, Field(description="Close the copy after this time.")] = "24h"
    member: _Member = ""
    allow_damage: AllowDamage = False


class ExtractBody(RepositoryBody):
    target: TargetBody
    database: _Database
    tables: Annotated[
        tuple[Annotated[str, Field(min_length=1, max_length=300)], ...],
        Field(max_length=200, description="Empty means all."),
    ] = ()
    into: Annotated[_Database | None, Field(description="A new database. Null keeps the dump for a download.")] = None
    member: _Member = ""
    allow_damage: AllowDamage = False


class CloseBody(Body):
    reason: Text = ""


class BackupBody(RepositoryBody):
    full: Annotated[StrictBool, Field(description="Copy all files. The first backup is always full.")] = False


class DrillBody(RepositoryBody):
    pass


class ExpireBody(RepositoryBody):
    label: Annotated[
        str | None, Field(min_length=1, max_length=100, description="The backup to remove. Default: all outdated ones.")
    ] = None


class VerifyBody(RepositoryBody):
    pass


class PinBody(RepositoryBody):
    label: Annotated[str, Field(min_length=1, max_length=100, description="The label of a backup.")]


class RestoreBody(RepositoryBody):
    target: TargetBody | None = None
    from_open: Annotated[Text, Field(description="Instead of `target`: the operation that opened the copy.")] = ""
    member: Annotated[Name, Field(description="The member that restores and becomes the primary.")] = ""
    delta: Annotated[StrictBool, Field(description="Overwrite that standby's data directory to save space.")] = False
    allow_damage: AllowDamage = False
    allow_data_loss: Annotated[
        StrictBool, Field(description="Give up WAL that cannot be archived. With Citus, restore this group alone.")
    ] = False


@router.post("/backups/find", status_code=202, response_model=None, responses=BEGUN, dependencies=[TOKEN])
async def find(submission: Submitted, body: FindBody = FindBody()) -> JSONResponse:
    """Search the archived WAL for transactions that dropped, truncated or changed much."""
    since_s = body.since.timestamp() if body.since else time.time() - 3600
    if body.until and body.until.timestamp() <= max(0.0, since_s) and not submission.dispatcher.knows(submission.id):
        raise ProblemError(
            problem(422, "request.invalid", "until: must be later than since, which defaults to one hour ago")
        )
    selection = Selection(
        since_s=since_s, until_s=body.until.timestamp() if body.until else 0.0, least_rows=body.min_rows
    )
    return await begin_operation(
        submission.as_given(body), FindRequest(selection, second=body.second, member=body.member), body.reason
    )


@router.post("/backups/open", status_code=202, response_model=None, responses=BEGUN, dependencies=[TOKEN])
async def open_copy(submission: Submitted, body: OpenBody) -> JSONResponse:
    """Open a read-only copy beside a member. `GET /api/v1/backups` then lists it in `artifacts`."""
    keep_s = parse_duration_s("keep", body.keep, _LONGEST_KEEP_S)
    selection = Selection(body.database or "", keep_s=keep_s, allow_damage=body.allow_damage)
    request = OpenRequest(selection, body.target.value(), body.second, body.member)
    return await begin_operation(submission, request, body.reason)


@router.post("/backups/extract", status_code=202, response_model=None, responses=BEGUN, dependencies=[TOKEN])
async def extract(submission: Submitted, body: ExtractBody) -> JSONResponse:
    """Dump tables or a database as of an earlier moment, for a download or into a new database."""
    selection = Selection(body.database, body.tables, body.into or "", keep_s=_DAY_S, allow_damage=body.allow_damage)
    request = ExtractRequest(selection, body.target.value(), body.second, body.member)
    return await begin_operation(submission, request, body.reason)


@router.post("/backups/close", response_model=None, responses=RECORDED, dependencies=[TOKEN])
async def close(submission: Submitted, body: CloseBody = CloseBody()) -> JSONResponse:
    """Close the open copy."""
    return await record(submission, CloseRequest(), body.reason, "the copy is closed; its member is removing the files")


@router.get("/backups/results/{operation}", response_model=None, responses=_FILE, dependencies=[TOKEN])
async def download_result(
    operation: str,
    dispatcher: AtDesk,
    admin: SeesSecrets,
    offset: Annotated[int, Query(ge=0)] = 0,
    file: Literal["result", "dependents.sql"] = "result",
) -> StreamingResponse:
    """Download the result of a find or an extract. `artifacts` in `GET /api/v1/backups` has its SHA-256."""
    if not admin:
        raise ProblemError(problem(403, "access.right", f"restored data need the scope {Right.ADMIN}"))
    artifacts = (each for each in dispatcher.gateway.snapshot().state.backups.artifacts if each.operation == operation)
    files = [(each.member, kept.size_bytes) for each in artifacts for kept in each.files if kept.name == file]
    if not files:
        raise ProblemError(problem(404, "backup.not_open", f"operation {operation} keeps no {file}"))
    member, size_bytes = files[0]

    async def pieces(at: int) -> AsyncIterator[bytes]:
        with suppress(ReplicaError):  # the client sees a body that is shorter than announced
            while at < size_bytes and not dispatcher.closed:
                asked = dispatcher.gateway.fetch(member, AskOutput(operation, file, at), PIECE_LIMIT_S)
                if not (piece := await asyncio.shield(asyncio.wrap_future(asked))):
                    return
                at += len(piece)
                yield piece

    headers = {"content-length": str(max(0, size_bytes - offset))}
    return StreamingResponse(pieces(offset), headers=headers, media_type="application/octet-stream")


@router.delete("/backups/results/{operation}", response_model=None, responses=RECORDED, dependencies=[TOKEN])
async def remove_result(operation: str, submission: Submitted) -> JSONResponse:
    """Remove the result of a find or an extract before it expires."""
    return await record(submission, CloseRequest(operation), "", "the member is removing the result")


@router.get("/backups", response_model=BackupView, responses=_DISABLED, dependencies=[Depends(fresh_enough)])
async def backups(dispatcher: AtDesk) -> JSONResponse:
    """Get the backups, the recovery windows and the last drill, as of the last listing of the repository."""
    view = backup_view(CurrentStatus.at(dispatcher.gateway.snapshot(), dispatcher.gateway.now_s()))
    if view is None:
        hint = "run `appliance config set backup.enabled=true`"
        raise ProblemError(problem(409, "backup.disabled", "backups are not enabled", hint=hint))
    return answer(view)


@router.post("/backups", status_code=202, response_model=None, responses=BEGUN, dependencies=[TOKEN])
async def back_up(submission: Submitted, body: BackupBody = BackupBody()) -> JSONResponse:
    """Take a backup now."""
    return await begin_operation(submission, BackupRequest(body.full, body.second), body.reason)


@router.post("/backups/check", response_model=None, responses=_CHECKED, dependencies=[TOKEN])
async def check(submission: Submitted) -> JSONResponse:
    """Test every member's access to the repository, archive a WAL segment, and list the repository again."""
    request = replace(submission.for_(CheckRequest()), dry_run=True)
    return answer(DryRun("all checks passed", (await accepted(submission.dispatcher, request)).checks))


@router.post("/backups/expire", status_code=202, response_model=None, responses=BEGUN, dependencies=[TOKEN])
async def expire(submission: Submitted, body: ExpireBody = ExpireBody()) -> JSONResponse:
    """Remove backups and their WAL. A dry run names what can no longer be restored."""
    return await begin_operation(submission, ExpireRequest(body.label or "", body.second), body.reason)


@router.post("/backups/verify", status_code=202, response_model=None, responses=BEGUN, dependencies=[TOKEN])
async def verify_backups(submission: Submitted, body: VerifyBody = VerifyBody()) -> JSONResponse:
    """Check every stored backup file and WAL segment against its checksum."""
    return await begin_operation(submission, VerifyRequest(body.second), body.reason)


@router.post("/backups/pin", status_code=202, response_model=None, responses=BEGUN, dependencies=[TOKEN])
async def pin(submission: Submitted, body: PinBody) -> JSONResponse:
    """Keep a backup, and all later WAL, past the retention."""
    return await begin_operation(submission, PinRequest(body.label, body.second), body.reason)


@router.post("/backups/unpin", status_code=202, response_model=None, responses=BEGUN, dependencies=[TOKEN])
async def unpin(submission: Submitted, body: PinBody) -> JSONResponse:
    """Let a pinned backup expire. A dry run names what can then no longer be restored."""
    return await begin_operation(submission, UnpinRequest(body.label, body.second), body.reason)


@router.post("/drills", status_code=202, response_model=None, responses=BEGUN, dependencies=[TOKEN])
async def drill(submission: Submitted, body: DrillBody = DrillBody()) -> JSONResponse:
    """Restore the newest backup on a standby's host, check it with pg_amcheck, and remove it."""
    return await begin_operation(submission, DrillRequest(body.second), body.reason)


@router.post("/restores", status_code=202, response_model=None, responses=BEGUN, dependencies=[TOKEN])
async def restore(submission: Submitted, body: RestoreBody) -> JSONResponse:
    """Restore the whole cluster to an earlier point. Later commits are given up."""
    if (body.target is None) != bool(body.from_open) or (body.from_open and (body.member or body.delta or body.second)):
        raise ProblemError(
            problem(422, "request.invalid", "give either target, or from_open without member, delta and repo")
        )
    target = body.target.value() if body.target else Target()
    request = RestoreRequest(
        target, body.member, body.delta, None, body.allow_damage, body.allow_data_loss, body.second
    )
    if body.from_open:
        submission, copy = submission.as_given(body), submission.dispatcher.gateway.snapshot().state.backups.open_copy
        request = replace(request, member=copy.member if copy else "", from_open=body.from_open)
    return await begin_operation(submission, request, body.reason)
