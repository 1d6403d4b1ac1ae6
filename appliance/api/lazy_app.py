"""Load the FastAPI application at its first request.

It would take a third of a node's memory and start-up time, and health checks and metrics do not need it.
"""

import asyncio
import gc

from starlette.types import ASGIApp, Receive, Scope, Send

from appliance.api.http.dispatcher import Dispatcher
from appliance.api.http.problem import problem, respond


class LazyApp:
    """An ASGI application. Loading runs in another thread, so that health checks are answered meanwhile."""

    def __init__(self, dispatcher: Dispatcher) -> None:
        self._dispatcher = dispatcher
        self._app: ASGIApp | None = None
        self._loading = asyncio.Lock()

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        await (self._app or await self._loaded())(scope, receive, send)

    async def _loaded(self) -> ASGIApp:
        async with self._loading:
            try:
                if self._app is None:
                    self._app = await asyncio.to_thread(self._load)
            except (ImportError, OSError) as error:
                hint = "restart the node process; if that does not help, reinstall pg-appliance"
                return respond(problem(503, "api.unavailable", f"cannot load the API: {error}", hint=hint))
            return self._app

    def _load(self) -> ASGIApp:
        gc.disable()  # a full collection over the new modules would stop all threads, including Raft's
        try:
            from appliance.api.app import create

            return create(self._dispatcher)
        finally:
            gc.freeze()
            gc.enable()
