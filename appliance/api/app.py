"""The FastAPI application behind the middleware: `/api/v1` and its schema at `/openapi.json`.

It answers every error with a problem document.
"""

import asyncio
from collections.abc import Sequence
from typing import Any

from fastapi import APIRouter, FastAPI, Request
from fastapi.exceptions import RequestValidationError
from fastapi.openapi.utils import get_openapi
from starlette.exceptions import HTTPException
from starlette.responses import JSONResponse, Response
from starlette.types import Receive, Scope, Send

from appliance import __version__
from appliance.api.http.dispatcher import Dispatcher
from appliance.api.http.problem import MEDIA_TYPE, Mistake, ProblemError, problem, respond
from appliance.api.page import feed
from appliance.api.v1 import audit, cluster, docs, local_servers, maintenance, operations, reads, tokens
from appliance.features.declaration import Feature
from appliance.features.registry import FEATURES
from appliance.status.features import FeatureCalls

_ROUTERS = tuple(
    module.router for module in (feed, reads, operations, maintenance, tokens, audit, local_servers, cluster, docs)
)
_WITH_ROUTES = tuple(feature for feature in FEATURES if feature.routes)


class _FeatureRoutes:
    """Handles a path without a route: adds the features' routes that are still missing, and routes it once more."""

    def __init__(self, app: FastAPI) -> None:
        self._app, self._missing, self._loading = app, list(_WITH_ROUTES), asyncio.Lock()

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if not scope["state"].get("rerouted"):
            scope["state"]["rerouted"] = True
            await self._load()
            await self._app.router(scope, receive, send)
        elif names := ", ".join(feature.name for feature in self._missing):
            detail = f"{scope['path']} is unknown, or belongs to a feature that cannot be loaded: {names}"
            raise ProblemError(problem(503, "feature.failed", detail, hint="see `appliance status`"))
        else:
            raise HTTPException(404)

    async def _load(self) -> None:
        async with self._loading:
            for feature in self._missing.copy():
                if router := await asyncio.to_thread(_built, self._app.state.dispatcher.features, feature, False):
                    self._app.include_router(router)
                    self._missing.remove(feature)


def _built(features: FeatureCalls, feature: Feature, models: bool) -> APIRouter | None:
    part = "schema" if models else "routes"
    router: APIRouter | None = features.call(feature, part, f"{feature.routes}.build", models, always=True)
    return router


class _App(FastAPI):
    def openapi(self) -> dict[str, Any]:
        """Return FastAPI's schema with every error response declared as a problem document."""
        if self.openapi_schema:
            return self.openapi_schema
        routers = [
            *(router.build(models=True) for router in _ROUTERS),
            *(_built(self.state.dispatcher.features, feature, models=True) for feature in _WITH_ROUTES),
        ]
        routes = [route for router in routers if router for route in router.routes]
        schema = get_openapi(title=self.title, version=self.version, routes=routes)
        for path in schema["paths"].values():
            for method in path.values():
                for status, response in method["responses"].items():
                    if status >= "400":
                        response["content"] = {MEDIA_TYPE: {"schema": {"$ref": "#/components/schemas/Problem"}}}
        for name in ("HTTPValidationError", "ValidationError"):
            schema["components"]["schemas"].pop(name, None)
        self.openapi_schema = schema if all(routers) else None
        return schema


def create(dispatcher: Dispatcher) -> FastAPI:
    app = _App(
        title="pg-appliance",
        version=__version__,
        openapi_url=None,
        redirect_slashes=False,
        exception_handlers={
            ProblemError: _on_problem,
            RequestValidationError: _on_invalid,
            HTTPException: _on_http_error,
            Exception: _on_bug,
        },
    )
    app.state.dispatcher = dispatcher
    app.state.feed = feed.Feed(dispatcher)
    for router in _ROUTERS:
        app.include_router(router.build(models=False))
    app.router.default = _FeatureRoutes(app)
    building = asyncio.Lock()

    async def schema(_request: Request) -> JSONResponse:
        async with building:  # in a thread, because health checks cannot wait for seconds
            return JSONResponse(await asyncio.to_thread(app.openapi))

    app.add_route("/openapi.json", schema)
    return app


async def _on_problem(_request: Request, error: Exception) -> Response:
    assert isinstance(error, ProblemError)
    return respond(error.problem, error.headers)


async def _on_invalid(_request: Request, error: Exception) -> Response:
    assert isinstance(error, RequestValidationError)
    mistakes = [Mistake(_place(found["loc"]), str(found["msg"])) for found in error.errors()]
    detail = "; ".join(f"{m.field}: {m.message}" for m in mistakes)
    return respond(problem(422, "request.invalid", detail, errors=mistakes))


def _place(location: Sequence[object]) -> str:
    """Name a location: `to` for a body field, `body` for the whole body, `query dry_run` for a parameter."""
    first, *rest = map(str, location)
    name = ".".join(rest)
    return name or first if first == "body" else f"{first} {name}"


async def _on_http_error(request: Request, error: Exception) -> Response:
    assert isinstance(error, HTTPException)
    code = {404: "path.unknown", 405: "method.unknown"}.get(error.status_code, f"http.{error.status_code}")
    detail = f"{request.method} {request.url.path}: {error.detail}"
    return respond(problem(error.status_code, code, detail), error.headers)


async def _on_bug(request: Request, error: Exception) -> Response:
    detail = f"{request.method} {request.url.path}: {type(error).__name__}; see the node's log for details"
    # The server closes the connection after an unhandled error. Announce that, or the client would reuse it.
    return respond(problem(500, "internal", detail), {"connection": "close"})
