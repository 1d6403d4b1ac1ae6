"""`/api/v1/tokens`: manage API tokens. Creating or revoking one needs the admin scope."""

import secrets
import time

from starlette.responses import JSONResponse

from appliance.api.v1.dependencies import TOKEN, AtDesk, Submitted, answer, parse_duration_s
from appliance.api.v1.router import Router
from appliance.api.v1.schemas import DryRun, TokenBody, Tokens, TokenView
from appliance.api.v1.submission import accepted, create_token, responses
from appliance.cluster.api_tokens import digest, told
from appliance.cluster.records import ApiToken
from appliance.ha.model import requests
from appliance.words import iso_time

_GIVEN = responses(
    (200, DryRun, "The result of a dry run."), (201, TokenView, "The new token. Its secret is shown only once.")
)
_REVOKED = responses((200, Tokens | DryRun, "The remaining tokens, or a dry run that passed all checks."))
router = Router(prefix="/api/v1", dependencies=[TOKEN])


@router.get("/tokens", response_model=Tokens)
async def listed(dispatcher: AtDesk) -> JSONResponse:
    """List the API tokens, without their secrets."""
    return answer(Tokens(tuple(map(_view, dispatcher.gateway.snapshot().state.api_tokens))))


@router.post("/tokens", status_code=201, response_model=None, responses=_GIVEN)
async def give(submission: Submitted, body: TokenBody) -> JSONResponse:
    secret, now_unix_s = secrets.token_urlsafe(32), time.time()
    token = ApiToken(
        id=secrets.token_hex(4),
        name=body.name,
        digest=digest(secret),
        right=body.right,
        at=iso_time(now_unix_s),
        requester=submission.requester.name,
        expires_unix_s=now_unix_s + parse_duration_s("valid_for", body.valid_for) if body.valid_for else None,
    )
    reply = await create_token(submission.as_given(body), requests.GiveToken(token))
    if submission.dry_run:
        return answer(DryRun(reply.message, reply.checks))
    return answer(_view(token, told(token, secret)), 201)


@router.delete("/tokens/{token}", response_model=None, responses=_REVOKED)
async def revoke(token: str, submission: Submitted) -> JSONResponse:
    """Revoke an API token by its ID or name."""
    state = submission.dispatcher.gateway.snapshot().state
    found = next((known.id for known in state.api_tokens if token in {known.id, known.name}), token)
    reply = await accepted(submission.dispatcher, submission.as_given(token).for_(requests.RevokeToken(found)))
    if submission.dry_run:
        return answer(DryRun(reply.message, reply.checks))
    return answer(Tokens(tuple(_view(known) for known in state.api_tokens if known.id != found)))


def _view(token: ApiToken, secret: str | None = None) -> TokenView:
    expires_at = None if token.expires_unix_s is None else iso_time(token.expires_unix_s)
    return TokenView(token.id, token.name, token.right, token.at, token.requester, expires_at, secret)
