"""Stream the overview. It is built once for all viewers, and not at all without viewers."""

import asyncio
import json
from collections.abc import AsyncIterator
from dataclasses import fields

from fastapi import Request
from fastapi.responses import JSONResponse, StreamingResponse

from appliance.api.http.dispatcher import Dispatcher
from appliance.api.http.problem import Problem, ProblemError, problem
from appliance.api.page.overview import Overview, overview
from appliance.api.v1.dependencies import AtDesk, answer
from appliance.api.v1.router import Router
from appliance.cluster.json_values import to_json

FRAME_S = 1.2
"""The interval between frames when nothing changes. It is out of step with lease renewals, or the lease would appear
frozen. A page that misses two frames switches to another member."""
GLANCE_S = 0.2
"""The polling interval for changes to the cluster state."""
STREAM_S = 60.0
"""After this time a page must reconnect, because its token may have been revoked."""
VIEWERS_LIMIT = 200
"""The remaining connections are reserved for health checks."""

router = Router(prefix="/api/v1/overview")


class Feed:
    """The shared source of frames. Use it only on the API's event loop."""

    def __init__(self, dispatcher: Dispatcher) -> None:
        self._dispatcher = dispatcher
        self._shown: Overview | None = None
        self._parts: dict[str, str] = {}
        """each field of the current overview, as JSON"""
        self._news = asyncio.Event()
        self._making: asyncio.Task[None] | None = None
        self.viewers = 0

    async def frames(self) -> AsyncIterator[str]:
        """Yield the fields that changed since this viewer's last frame. Nothing is queued for a slow reader."""
        loop, sent = asyncio.get_running_loop(), dict[str, str]()
        until_s = loop.time() + STREAM_S
        if self._making is None or self._making.done():
            self._make()
            self._making = loop.create_task(self._go_on())
        making = self._making
        self.viewers += 1
        try:
            while not making.done() and loop.time() < until_s:
                changed = ",".join(f'"{name}":{part}' for name, part in self._parts.items() if sent.get(name) != part)
                sent, news = dict(self._parts), self._news
                yield f"data: {{{changed}}}\n\n"
                await news.wait()
        finally:
            self.viewers -= 1

    async def _go_on(self) -> None:
        gateway = self._dispatcher.gateway
        try:
            while self.viewers and not self._dispatcher.closed:
                state = gateway.snapshot().state
                for _ in range(round(FRAME_S / GLANCE_S)):
                    await asyncio.sleep(GLANCE_S)
                    if gateway.snapshot().state is not state or self._dispatcher.closed:
                        break
                self._make()
        finally:
            self._news.set()

    def _make(self) -> None:
        before, self._shown = (
            self._shown,
            overview(self._dispatcher.gateway.snapshot(), self._dispatcher.gateway.now_s(), self._dispatcher.features),
        )
        for name in (field.name for field in fields(Overview)):
            value = getattr(self._shown, name)
            if before is None or value != getattr(before, name):
                self._parts[name] = json.dumps(to_json(value), separators=(",", ":"))
        self._news.set()
        self._news = asyncio.Event()


@router.get("", response_model=Overview)
async def whole(dispatcher: AtDesk) -> JSONResponse:
    """Get the data for the status page and `appliance top`.

    The wording may change between releases. Programs should use `/api/v1/cluster`.
    """
    return answer(overview(dispatcher.gateway.snapshot(), dispatcher.gateway.now_s(), dispatcher.features))


@router.get("/stream", response_class=StreamingResponse, responses={429: {"model": Problem}})
async def changing(request: Request) -> StreamingResponse:
    """Stream the overview as server-sent events for one minute.

    The first event has all fields. Later events, about one per second, have only the fields that changed.
    """
    feed: Feed = request.app.state.feed
    if feed.viewers >= VIEWERS_LIMIT:
        raise ProblemError(
            problem(429, "api.busy", f"this node already serves {VIEWERS_LIMIT} status pages", hint="use another node")
        )
    return StreamingResponse(feed.frames(), headers={"x-accel-buffering": "no"}, media_type="text/event-stream")
