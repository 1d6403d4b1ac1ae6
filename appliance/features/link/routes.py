"""`/api/v1/links`. `GET /api/v1/cluster` shows them."""

import secrets
import time
from typing import Annotated

from pydantic import Field
from starlette.responses import JSONResponse

from appliance.api.http.problem import ProblemError, problem
from appliance.api.v1.dependencies import TOKEN, Submitted, answer, parse_duration_s
from appliance.api.v1.maintenance import ORDERED, submit_order
from appliance.api.v1.router import Router
from appliance.api.v1.schemas import Body, DryRun, Name, ReasonBody, Text
from appliance.api.v1.submission import create_token, responses
from appliance.cluster.links.card import card_of
from appliance.cluster.links.values import Link, LinkKind
from appliance.features.link import token
from appliance.features.link.rules.admission import AcceptRequest, InviteRequest, RemoveRequest
from appliance.frozen import frozen, replace
from appliance.words import iso_time

_LONGEST_S = 30 * 86400.0
router = Router(prefix="/api/v1/links", dependencies=[TOKEN])


class LinkInviteBody(Body):
    peer: Annotated[
        str,
        Field(
            pattern=r"^([A-Za-z0-9][A-Za-z0-9._-]{0,62})?$",
            description="Only this cluster or arbiter may accept. Name a linked peer to replace its link.",
        ),
    ] = ""
    kind: LinkKind = LinkKind.SITE
    valid_for: Text = "1h"


class LinkAcceptBody(ReasonBody):
    token: str


class LinkRemovalBody(ReasonBody):
    peer: Annotated[Name, Field(min_length=1, description="The peer's name, or the link's ID.")]
    stopped: Annotated[Name, Field(description="The peer's name, to state that it is powered off.")] = ""


@frozen
class LinkInvited:
    id: str
    kind: LinkKind
    token: str
    expires_at: str


_INVITED = responses(
    (200, DryRun, "The result of a dry run."), (201, LinkInvited, "The link token. It is shown only once.")
)


@router.post("/invitations", status_code=201, response_model=None, responses=_INVITED)
async def invite_link(submission: Submitted, body: LinkInviteBody = LinkInviteBody()) -> JSONResponse:
    """Create a token that lets one cluster or arbiter link to this cluster."""
    secret, expires_s = (
        secrets.token_urlsafe(32),
        time.time() + parse_duration_s("valid_for", body.valid_for, _LONGEST_S),
    )
    link = Link(secrets.token_hex(token.ID_BYTES), body.kind, body.peer, None, token.digest(secret), expires_s)
    reply = await create_token(submission.as_given(body), InviteRequest(link))
    if submission.dry_run:
        return answer(DryRun(reply.message, reply.checks))
    stale, snapshot = await submission.dispatcher.caught_up(), submission.dispatcher.gateway.snapshot()
    if link.id not in snapshot.state.links:
        raise ProblemError(
            problem(503, "outcome.unknown", stale or "the invitation was not recorded", hint="try again")
        )
    reports = (snapshot.report, *(seen.report for seen in snapshot.reports.values()))
    card = card_of(snapshot.state, 0, link.id)
    card = replace(card, citus=card.citus and replace(card.citus, groups=()))  # keeps the token short
    ticket = token.Ticket(
        link.id, link.kind, secret, replace(card, primary=""), max(r.server_version for r in reports) // 10000
    )
    return answer(LinkInvited(link.id, link.kind, ticket.encode(), iso_time(expires_s)), 201)


@router.post("", response_model=None, responses=ORDERED)
async def accept_link(submission: Submitted, body: LinkAcceptBody) -> JSONResponse:
    """Link this cluster to the one that has created the token."""
    try:
        ticket = token.decode(body.token)
    except ValueError as error:
        raise ProblemError(problem(422, "request.invalid", str(error))) from None
    request = AcceptRequest(ticket.link, ticket.kind, ticket.secret, ticket.card, ticket.major)
    return await submit_order(submission, request, body.reason)


@router.post("/removals", response_model=None, responses=ORDERED)
async def remove_link(submission: Submitted, body: LinkRemovalBody) -> JSONResponse:
    """End a link or an invitation on this side. A standby site goes on as an ordinary standby cluster."""
    return await submit_order(submission, RemoveRequest(body.peer, body.stopped), body.reason)
