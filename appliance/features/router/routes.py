"""`/api/v1/routers`."""

import asyncio
import json
import secrets
import time
from contextlib import suppress
from typing import Annotated

from pydantic import Field
from starlette.responses import JSONResponse

from appliance.api.http.dispatcher import Dispatcher
from appliance.api.http.problem import ProblemError, problem
from appliance.api.v1.dependencies import TOKEN, AtDesk, Submitted, answer, parse_duration_s
from appliance.api.v1.maintenance import ORDERED, submit_order
from appliance.api.v1.router import Router
from appliance.api.v1.schemas import Body, DryRun, Name, ReasonBody
from appliance.api.v1.submission import accepted, create_token, responses
from appliance.cluster.api_tokens import digest
from appliance.cluster.json_values import from_json
from appliance.cluster.records import RouterToken, RouterTokenTerms
from appliance.features.router.messages import AskRouters, Directory, RouterView
from appliance.features.router.rules.admission import InviteRouter, RevokeRouter
from appliance.features.router.token import Token
from appliance.features.sessions.clients import of_cluster
from appliance.frozen import frozen, replace
from appliance.ha.model.pooling.pooled_clients import PooledClients
from appliance.node.runtime.clock import boottime_s
from appliance.status.current import CurrentStatus
from appliance.words import iso_time
from raft.errors import ReplicaError

_ASK_LIMIT_S = 3.0
router = Router(prefix="/api/v1/routers", dependencies=[TOKEN])


class RouterInviteBody(Body):
    name: Annotated[str, Field(pattern=r"^([A-Za-z0-9][A-Za-z0-9._-]{0,62})?$", description="Default: its ID.")] = ""
    roles: Annotated[tuple[str, ...], Field(min_length=1, max_length=100, description="The roles that may log in.")]
    valid_for: Annotated[
        str, Field(max_length=40, description="The lifetime, such as `90d`. Empty means until revoked.")
    ] = ""


class RouterRevocationBody(ReasonBody):
    name: Annotated[Name, Field(min_length=1, description="The token's name or ID.")]


@frozen
class RouterTokenView:
    id: str
    name: str
    roles: tuple[str, ...]
    at: str | None
    requester: str | None
    """both are null for a token from before 0.5.0"""
    expires_at: str | None


@frozen
class RouterInvited(RouterTokenView):
    token: str


@frozen
class Routers:
    tokens: tuple[RouterTokenView, ...]
    routers: tuple[RouterView, ...]
    pooled_clients: PooledClients
    """of all routers and members' PgBouncers together"""


_INVITED = responses(
    (200, DryRun, "The result of a dry run."), (201, RouterInvited, "The router token. It is shown only once.")
)


async def _ask(dispatcher: Dispatcher, question: AskRouters) -> bytes:
    """Ask the primary, or else this member."""
    snapshot = dispatcher.gateway.snapshot()
    for member in dict.fromkeys((snapshot.state.leader or snapshot.node, snapshot.node)):
        with suppress(ReplicaError):
            return await asyncio.shield(asyncio.wrap_future(dispatcher.gateway.fetch(member, question, _ASK_LIMIT_S)))
    raise ProblemError(problem(503, "router.unavailable", "no member has answered", hint="try again"))


def _view(token: RouterToken, terms: RouterTokenTerms | None) -> RouterTokenView:
    if terms is None:
        return RouterTokenView(token.id, token.name, token.roles, None, None, None)
    expires_at = None if terms.expires_unix_s is None else iso_time(terms.expires_unix_s)
    return RouterTokenView(token.id, token.name, token.roles, terms.at, terms.requester, expires_at)


def _expiry_unix_s(valid_for: str) -> float | None:
    return time.time() + parse_duration_s("valid_for", valid_for) if valid_for else None


@router.get("", response_model=Routers)
async def list_routers(dispatcher: AtDesk) -> JSONResponse:
    """List the router tokens without their secrets, and the routers that the primary knows."""
    snapshot = dispatcher.gateway.snapshot()
    state = snapshot.state
    tokens = tuple(
        _view(each, state.router_token_terms.get(each.id)) for each in state.router_tokens if not each.revoked
    )
    found = json.loads(await _ask(dispatcher, AskRouters())) if tokens else []
    clients = of_cluster(CurrentStatus.at(snapshot, boottime_s()))
    return answer(Routers(tokens, from_json(tuple[RouterView, ...], found), clients))


@router.post("/invitations", status_code=201, response_model=None, responses=_INVITED)
async def invite_router(submission: Submitted, body: RouterInviteBody) -> JSONResponse:
    """Create a token with which routers follow this cluster."""
    secret, number = secrets.token_urlsafe(32), secrets.token_hex(6)
    stored = RouterToken(number, body.name or number, tuple(sorted(set(body.roles))), digest(secret))
    terms = RouterTokenTerms(submission.requester.name, iso_time(time.time()), (), _expiry_unix_s(body.valid_for))
    submission = submission.as_given(body)
    reply = await accepted(
        submission.dispatcher, replace(submission.for_(InviteRouter(stored, terms=terms)), dry_run=True)
    )
    directory: Directory = from_json(Directory, json.loads(await _ask(submission.dispatcher, AskRouters(True)))[1])
    if directory.verifiers is None or not directory.sites:
        raise ProblemError(
            problem(503, "router.unavailable", "the roles cannot be read", hint="see `appliance status`")
        )
    for role in sorted(set(stored.roles) - directory.verifiers.keys()):
        hint = "name an existing login role that has a valid SCRAM password, and neither SUPERUSER nor REPLICATION"
        raise ProblemError(problem(409, "router.role", f"role {role!r:.80} cannot use a router", hint=hint))
    if submission.dry_run:
        return answer(DryRun(reply.message, reply.checks))
    await create_token(submission, InviteRouter(stored, terms=replace(terms, sites=tuple(sorted(directory.sites)))))
    await submission.dispatcher.caught_up()
    token = Token(number, secret, submission.dispatcher.gateway.snapshot().cluster, directory.sites)
    view = _view(stored, terms)
    invited = RouterInvited(view.id, view.name, view.roles, view.at, view.requester, view.expires_at, token.encode())
    return answer(invited, 201)


@router.post("/revocations", response_model=None, responses=ORDERED)
async def revoke_router(submission: Submitted, body: RouterRevocationBody) -> JSONResponse:
    """Revoke a router token. Its routers close their ports and exit."""
    return await submit_order(submission, RevokeRouter(body.name), body.reason)
