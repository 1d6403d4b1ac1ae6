"""The requests `router invite` and `router revoke`."""

from typing import Literal

from appliance.cluster import router_tokens
from appliance.cluster.commands import SetRouterToken
from appliance.cluster.records import RouterToken, RouterTokenTerms
from appliance.frozen import frozen, replace
from appliance.ha.admission.spec import ADMIN, OperationSpec, RequestContext
from appliance.ha.model import conflicts
from appliance.ha.model.checks import Check

_LIMIT_BYTES = 32 << 10
"""The tokens of both sites must fit into one message of a link."""


@frozen
class InviteRouter:
    token: RouterToken
    kind: Literal["router_invite"] = "router_invite"
    terms: RouterTokenTerms | None = None


@frozen
class RevokeRouter:
    name: str
    """or the token's ID"""
    kind: Literal["router_revoke"] = "router_revoke"


def _named(name: str, context: RequestContext) -> list[RouterToken]:
    return [token for token in context.state.router_tokens if name in {token.id, token.name} and not token.revoked]


def _invite_checks(request: InviteRouter, context: RequestContext) -> tuple[Check, ...]:
    name, valid = request.token.name, [token for token in context.state.router_tokens if not token.revoked]
    if not context.state.initialised:
        return (Check("cluster.uninitialised", "", False, "this cluster is not bootstrapped"),)
    if plain := ", ".join(sorted(name for name, seen in context.reports.items() if seen.report.certificate is None)):
        return (Check("router.tls", "", False, f"routers need TLS, which {plain} lacks; see `appliance certs --help`"),)
    if _named(name, context):
        return (Check("router.exists", "", False, f"router token {name} exists; revoke it, or choose another name"),)
    if len(ascii([*valid, request.token, *context.state.router_token_terms.values()])) > _LIMIT_BYTES:
        return (Check("router.too_many", "", False, "there are too many router tokens; several routers can share one"),)
    return (Check("router.exists", "", True, f"router token {name} can be created"),)


def _revoke_checks(request: RevokeRouter, context: RequestContext) -> tuple[Check, ...]:
    found = _named(request.name, context)
    details = {0: "does not exist; see `appliance router list`", 1: "can be revoked"}
    detail = details.get(len(found), f"is ambiguous; use one of the IDs {', '.join(token.id for token in found)}")
    return (Check("router.unknown", "", len(found) == 1, f"router token {request.name!r} {detail}"),)


def _invite(request: InviteRouter, context: RequestContext) -> SetRouterToken:
    return router_tokens.command_for(request.token, request.terms, context.order)


def _revoke(request: RevokeRouter, context: RequestContext) -> SetRouterToken:
    return SetRouterToken(replace(_named(request.name, context)[0], revoked=True), context.order)


INVITE = OperationSpec(InviteRouter, _invite_checks, _invite, conflicts=conflicts.NONE, needs=(ADMIN,))
REVOKE = OperationSpec(
    RevokeRouter, _revoke_checks, _revoke, needs_reports=False, conflicts=conflicts.NONE, needs=(ADMIN,)
)
