"""Errors of `/api/v1` as RFC 9457 problem documents, with the failed checks and a suggested fix."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from http import HTTPStatus

from fastapi.exceptions import RequestValidationError
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import JSONResponse, Response

from appliance.cluster.codec import to_json
from appliance.ha.model.checks import Check

MEDIA_TYPE = "application/problem+json"


@dataclass(frozen=True, slots=True)
class Mistake:
    """An invalid field of a request."""

    field: str
    message: str


@dataclass(frozen=True, slots=True)
class Problem:
    type: str
    title: str
    status: int
    code: str
    """a stable reason code, such as `candidate.lagging` or `quorum.none`"""
    detail: str
    hint: str = ""
    checks: tuple[Check, ...] = ()
    errors: tuple[Mistake, ...] = ()
    operation: str = ""
    """the ID of the related operation, if any"""


class ProblemError(Exception):
    """Ends a request with this problem."""

    def __init__(self, problem: Problem, headers: Mapping[str, str] | None = None) -> None:
        super().__init__(problem.detail)
        self.problem = problem
        self.headers = headers


def problem(
    status: int,
    code: str,
    detail: str,
    *,
    hint: str = "",
    checks: Sequence[Check] = (),
    errors: Sequence[Mistake] = (),
    operation: str = "",
) -> Problem:
    return Problem(
        type=f"urn:pg-appliance:problem:{code}",
        title=HTTPStatus(status).phrase,
        status=status,
        code=code,
        detail=detail,
        hint=hint,
        checks=tuple(checks),
        errors=tuple(errors),
        operation=operation,
    )


def respond(problem: Problem, headers: Mapping[str, str] | None = None) -> Response:
    """Build the response. Empty fields are omitted, except `code` and those that RFC 9457 defines."""
    always = {"type", "title", "status", "code", "detail"}
    body = {key: value for key, value in to_json(problem).items() if key in always or value}
    return JSONResponse(body, problem.status, headers=headers, media_type=MEDIA_TYPE)


async def on_problem(_request: Request, error: Exception) -> Response:
    assert isinstance(error, ProblemError)
    return respond(error.problem, error.headers)


async def on_invalid(_request: Request, error: Exception) -> Response:
    assert isinstance(error, RequestValidationError)
    mistakes = [Mistake(_place(found["loc"]), str(found["msg"])) for found in error.errors()]
    detail = "; ".join(f"{m.field}: {m.message}" for m in mistakes)
    return respond(problem(422, "request.invalid", detail, errors=mistakes))


def _place(location: Sequence[object]) -> str:
    """Name a location: `to` for a body field, `body` for the whole body, `query dry_run` for a parameter."""
    first, *rest = map(str, location)
    name = ".".join(rest)
    return name or first if first == "body" else f"{first} {name}"


async def on_http_error(request: Request, error: Exception) -> Response:
    assert isinstance(error, HTTPException)
    code = {404: "path.unknown", 405: "method.unknown"}.get(error.status_code, f"http.{error.status_code}")
    detail = f"{request.method} {request.url.path}: {error.detail}"
    return respond(problem(error.status_code, code, detail), error.headers)


async def on_bug(request: Request, error: Exception) -> Response:
    detail = f"{request.method} {request.url.path}: {type(error).__name__}; see the node's log for details"
    # The server closes the connection after an unhandled error. Announce that, or the client would reuse it.
    return respond(problem(500, "internal", detail), {"connection": "close"})
