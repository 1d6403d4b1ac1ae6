"""FastAPI's exception handlers, which answer every error with a problem document."""

from collections.abc import Sequence

from fastapi.exceptions import RequestValidationError
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import Response

from appliance.api.http.problem import Mistake, ProblemError, problem, respond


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
