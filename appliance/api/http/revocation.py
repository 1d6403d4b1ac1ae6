"""End a stream, a download or a long poll when its credential is revoked or expires."""

import asyncio
from collections.abc import Callable

from starlette.types import ASGIApp, Message, Receive, Scope, Send


def while_valid(app: ASGIApp, is_valid: Callable[[], bool], refusal: ASGIApp) -> ASGIApp:
    """Check the credential again before each part of the response. Streams send a part at least every 15 s."""

    async def serve(scope: Scope, receive: Receive, send: Send) -> None:
        started = False
        has_length = False
        revoked = False

        async def sending(message: Message) -> None:
            nonlocal started, has_length, revoked
            revoked = revoked or not is_valid()
            if revoked:
                serving.cancel()  # an exception would be answered by the application's own error handlers
                return
            if message["type"] == "http.response.start":
                started = True
                has_length = any(name == b"content-length" for name, _ in message["headers"])
            await send(message)

        serving = asyncio.ensure_future(app(scope, receive, sending))
        try:
            await serving
        except asyncio.CancelledError:
            if not revoked:
                raise
        if revoked and not started:
            await refusal(scope, receive, send)
        elif revoked and not has_length:  # otherwise the server closes the connection, and the client sees a short body
            await send({"type": "http.response.body", "body": b"", "more_body": False})

    return serve
