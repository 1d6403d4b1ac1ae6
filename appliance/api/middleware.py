"""The entry point of every request. Serves health checks and Patroni's routes from memory, without a framework.

A router's default behaviour (405 for HEAD and OPTIONS, a redirect for a trailing slash, 404 for `//leader`) would make
HAProxy mark every node down. `/api/…` is passed to FastAPI; changes are passed on only if authorized.
"""

import asyncio
import json
import math
import time
from collections.abc import Mapping
from functools import partial
from urllib.parse import parse_qsl

from starlette.datastructures import Headers, MutableHeaders
from starlette.requests import ClientDisconnect, Request
from starlette.responses import Response
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from appliance.api.http.allowlist import Allowlist
from appliance.api.http.audit import AuditedRequest, Recorder
from appliance.api.http.auth import Admission, Requester, describe_unauthenticated, has_token, requester, sees_secrets
from appliance.api.http.body import read_body
from appliance.api.http.dispatcher import Dispatcher
from appliance.api.http.problem import Mistake, Problem, ProblemError, problem, respond
from appliance.api.http.prometheus import MEDIA_TYPE
from appliance.api.http.rate_limit import RateLimit
from appliance.api.http.revocation import while_valid
from appliance.api.metrics import metrics
from appliance.api.page.serving import across_origins, is_browser, page_file, to_the_page
from appliance.api.patroni.documents import for_strangers, read
from appliance.api.patroni.health import tidy
from appliance.api.patroni.operations import ROUTES, WITHOUT_A_BODY, manual
from appliance.cluster.records import Right
from appliance.input import InputError
from appliance.status.current import CurrentStatus
from appliance.status.features import preload
from appliance.words import escaped

BODY_LIMIT_BYTES = 64 << 10
BODY_LIMIT_S = 5.0

_READS = {"GET", "HEAD", "OPTIONS"}
_CLOSED = {
    "/api/v1/logs",
    "/api/v1/tokens",
    "/api/v1/audit",
    "/api/v1/activity",
    "/api/v1/activity/queries",
    "/api/v1/logs/postgres",
    "/api/v1/config/overrides",
}
"""Reads that always need authentication."""
_DOCUMENTS = {"api", "openapi.json", "metrics", "patroni", "cluster", "history", "config", "failsafe"}
"""A read of any other path is a health check, as in Patroni."""
_FOR_MONITORS = {"metrics", "patroni", "cluster"}
"""Besides the health checks, `http.open: monitoring` serves these without a token."""
_COST_OF_A_CHANGE = 10


class Middleware:
    def __init__(
        self, dispatcher: Dispatcher, app: ASGIApp, token: str, admission: Admission, record: Recorder
    ) -> None:
        self._record = record
        self._open = admission.open
        self._rate = RateLimit(admission.rate_limit)
        self._allowlist = Allowlist(admission.allowlist, include_members=admission.allowlist_include_members)
        self._dispatcher = dispatcher
        self._app = app
        self._token = token
        self._preloaded = False

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        assert scope["type"] == "http"
        path = tidy(scope["path"])
        name = path.split("/")[1]
        health = scope["method"] in _READS and name not in _DOCUMENTS
        if health and name == "ui":
            await page_file(
                scope["path"], self._dispatcher.gateway.snapshot(), public=self._open in {"all", "monitoring"}
            )(scope, receive, send)
            return
        if health and not name and is_browser(scope):
            await to_the_page(self._root_status(scope))(scope, receive, send)
            return
        is_polled = health or (name == "patroni" and scope["method"] in _READS)
        if is_polled and (self._open == "all" or (self._open == "monitoring" and not has_token(scope))):
            await self._read(scope, path, with_body=scope["method"] == "GET")(scope, receive, send)
            return
        scope = {**scope, "path": path}
        identity = self._requester(scope)
        state = self._dispatcher.gateway.snapshot().state
        client, identified = (identity.name, True) if identity else describe_unauthenticated(scope, state)
        ignored_token = identity is None and has_token(scope)
        audit = AuditedRequest(self._record, scope, client, identified=identified, ignored_token=ignored_token)
        scope["state"] = {**scope.get("state", {}), "requester": identity, "audit": audit}
        serve: ASGIApp = partial(self._serve, health=health)
        if identity is not None and scope["method"] in _READS:
            serve = while_valid(serve, lambda: self._requester(scope) == identity, _refused(_not_allowed(None)))
        try:
            await serve(scope, receive, audit.watching(send))
        finally:
            audit.end()

    def _requester(self, scope: Scope) -> Requester | None:
        return requester(scope, self._token, self._dispatcher.gateway.snapshot().state, time.time())

    async def _serve(self, scope: Scope, receive: Receive, send: Send, *, health: bool) -> None:
        path = scope["path"]
        identity = scope["state"]["requester"]
        if path.split("/")[1] in {"api", "openapi.json"}:
            across = across_origins(scope, self._dispatcher.gateway.snapshot())
            preflight = Response(status_code=204) if across and scope["method"] == "OPTIONS" else None
            await (preflight or self._rejection(scope) or self._own)(scope, receive, self._with_index(send, across))
        elif health and (identity is not None or self._open != "none"):
            sees_body = identity is not None or self._open == "monitoring"
            await self._read(scope, path, with_body=sees_body and scope["method"] == "GET")(scope, receive, send)
        else:
            await (self._rejection(scope) or await self._patroni(scope, receive, path))(scope, receive, send)

    def _root_status(self, scope: Scope) -> int:
        if self._open == "none" and self._requester(scope) is None:
            return 401
        return self._read(scope, "/", with_body=False).status_code

    def _rejection(self, scope: Scope) -> ASGIApp | None:
        """Reject a request that exceeds the rate limit, or a read that lacks authentication.

        Unauthenticated clients do not use up the allowance of an operator behind the same proxy.
        """
        client, reads, identity = scope.get("client"), scope["method"] in _READS, scope["state"]["requester"]
        cost = 1 if reads else _COST_OF_A_CHANGE
        if client and (wait_s := self._rate.wait_s(identity.name if identity else client[0], cost, time.monotonic())):
            limited = problem(
                429, "api.rate", f"too many requests from {client[0]}", hint="retry later, or raise http.rate_limit"
            )
            return respond(limited, {"retry-after": str(math.ceil(wait_s))})
        return _refused(_not_allowed(None)) if reads and identity is None and not self._is_open(scope["path"]) else None

    def _is_open(self, path: str) -> bool:
        if self._open == "monitoring":
            return path.split("/")[1] in _FOR_MONITORS
        return self._open == "all" and path not in _CLOSED

    async def _preload_features(self) -> None:
        if not self._preloaded:
            await asyncio.to_thread(preload)
            self._preloaded = True

    async def _own(self, scope: Scope, receive: Receive, send: Send) -> None:
        await self._preload_features()
        if scope["method"] == "HEAD":
            # FastAPI does not serve HEAD for a GET route. The server drops the body.
            scope["method"] = "GET"
        if scope["method"] in _READS:
            await self._app(scope, receive, send)
            return
        refusal, body = await self._authorize(scope, receive)
        try:
            # FastAPI's own parser has no limits, and keeps the last of two equal keys.
            body = json.dumps(read_body(body)).encode() if body and scope["method"] != "DELETE" else b""
        except InputError as error:
            refusal = problem(422, "request.invalid", f"body: {error}", errors=[Mistake("body", str(error))])
        if refusal is not None:
            await _refused(refusal)(scope, receive, send)
            return
        await self._app(scope, _replay(body, receive), send)

    async def _authorize(self, scope: Scope, receive: Receive) -> tuple[Problem | None, bytes]:
        identity, client = scope["state"]["requester"], scope.get("client")
        members = self._dispatcher.gateway.snapshot().state.members.values()
        if client and not await self._allowlist.admits(client[0], members):
            hint = "add the address to http.allowlist in this node's node.yml, or run the command on the node"
            return problem(
                403, "access.address", f"Access is denied: {client[0]} is not in http.allowlist", hint=hint
            ), b""
        if identity is None or not identity.right.includes(Right.OPERATE):
            return _not_allowed(identity), b""
        # Treat every body as JSON, whatever content type `curl -d` sends.
        MutableHeaders(scope=scope)["content-type"] = "application/json"
        try:
            body = await _body(scope, receive)
        except ProblemError as error:
            return error.problem, b""
        scope["state"]["audit"].begin_change(body, self._dispatcher.gateway.snapshot().state.config.document)
        return None, body

    async def _patroni(self, scope: Scope, receive: Receive, path: str) -> Response:
        method, name = scope["method"], path.split("/")[1]
        if name == "metrics":
            await self._preload_features()
        if method in _READS:
            return self._read(scope, path, with_body=method == "GET")
        if (method, name) not in ROUTES:
            return _text(501, f"{method} {path} is not supported; see /openapi.json for the available routes")
        return await self._manual(scope, receive, name)

    def _read(self, scope: Scope, path: str, *, with_body: bool) -> Response:
        gateway = self._dispatcher.gateway
        identity = scope.get("state", {}).get("requester")
        is_stranger = identity is None and self._open != "all"
        if path.split("/")[1] == "metrics":
            return Response(self._metrics(is_stranger=is_stranger) if with_body else "", media_type=MEDIA_TYPE)
        secrets = sees_secrets(identity)
        status, document = read(gateway.snapshot(), path, _query(scope), gateway.now_s(), secrets=secrets)
        if is_stranger:
            document = for_strangers(document)
        if not with_body or document is None:
            return Response(b"", status)
        return Response(json.dumps(document), status, media_type="application/json")

    def _metrics(self, *, is_stranger: bool) -> str:
        """Give a client without a token neither names of roles and databases, nor the results of custom queries."""
        gateway = self._dispatcher.gateway
        text = metrics(gateway.snapshot(), gateway.now_s(), self._dispatcher.features, names=not is_stranger)
        return text if is_stranger else text + gateway.own_metrics()

    async def _manual(self, scope: Scope, receive: Receive, name: str) -> Response:
        method = scope["method"]
        bodiless = method == "DELETE" or name in WITHOUT_A_BODY
        if not bodiless and "content-length" not in Headers(scope=scope):
            return _text(411, "the request needs a Content-Length header")
        refusal, body = await self._authorize(scope, receive)
        if refusal is not None:
            headers = {"www-authenticate": 'Bearer, Basic realm="Patroni"'} if refusal.status == 401 else None
            return _text(refusal.status, refusal.detail, headers)
        key = Headers(scope=scope).get("idempotency-key", "")
        reply = await manual(self._dispatcher, method, name, body, scope["state"]["requester"], key)
        if reply.json:
            return Response(reply.body, reply.status, media_type="application/json")
        return _text(reply.status, reply.body)

    def _with_index(self, send: Send, more: Mapping[str, str]) -> Send:
        """Add the applied log index and the time since the last quorum contact to every response."""

        async def sending(message: Message) -> None:
            if message["type"] == "http.response.start":
                gateway = self._dispatcher.gateway
                status = CurrentStatus.at(gateway.snapshot(), gateway.now_s())
                age_s = status.contact_s
                headers = MutableHeaders(scope=message)
                headers["x-applied-index"] = str(status.snapshot.raft.index)
                headers["x-applied-age"] = "unknown" if age_s is None else f"{age_s:.3f}"
                headers["cache-control"] = "no-store"
                headers.update(more)
            await send(message)

        return sending


def _refused(refusal: Problem) -> ASGIApp:
    return respond(refusal, {"www-authenticate": "Bearer"} if refusal.status == 401 else None)


def _not_allowed(identity: Requester | None) -> Problem:
    if identity is not None:
        return problem(
            403,
            "access.right",
            f"permission denied: {identity.name} has scope {identity.right}, but changes need scope operate or admin",
        )
    return problem(
        401,
        "access.denied",
        "authentication failed: missing or invalid API token (with HTTP Basic, the password is the token)",
        hint=(
            "run `appliance` on the node as root or as the node's user, or send"
            " `Authorization: Bearer TOKEN`; the node's own token is in api.token in its state directory"
        ),
    )


def _text(status: int, body: str, headers: dict[str, str] | None = None) -> Response:
    """Return a plain text response, labelled as HTML as in Patroni."""
    # Escape the text, because a member name may contain markup.
    return Response(escaped(body).replace("&", "&amp;").replace("<", "&lt;"), status, headers, media_type="text/html")


def _query(scope: Scope) -> dict[str, str]:
    """Return the first value of each query parameter."""
    pairs = parse_qsl(scope["query_string"].decode("ascii", "replace"))
    return dict(reversed(pairs))


async def _body(scope: Scope, receive: Receive) -> bytes:
    """Read the whole request body before acting on it, with limits on size and time."""
    announced = Headers(scope=scope).get("content-length", "0")
    if announced.isdigit() and int(announced) > BODY_LIMIT_BYTES:
        raise _too_large(int(announced))
    try:
        async with asyncio.timeout(BODY_LIMIT_S):
            return await _collect(Request(scope, receive))
    except TimeoutError:
        detail = f"the request body did not arrive within {BODY_LIMIT_S:g} s"
        raise ProblemError(problem(408, "body.slow", detail)) from None
    except ClientDisconnect:
        raise ProblemError(problem(400, "body.cut", "the client disconnected while sending the request body")) from None


async def _collect(request: Request) -> bytes:
    body = bytearray()
    async for part in request.stream():
        body += part
        if len(body) > BODY_LIMIT_BYTES:
            raise _too_large(len(body))
    return bytes(body)


def _too_large(size: int) -> ProblemError:
    detail = f"the request body is too large: at least {size} bytes (limit {BODY_LIMIT_BYTES})"
    return ProblemError(problem(413, "body.too_large", detail))


def _replay(body: bytes, receive: Receive) -> Receive:
    sent = False

    async def replaying() -> Message:
        nonlocal sent
        if sent:
            return await receive()
        sent = True
        return {"type": "http.request", "body": body, "more_body": False}

    return replaying
