"""The routers' tokens. A token is only added and revoked, so linked sites can merge their lists in any order."""

from collections.abc import Iterable

from appliance.cluster.commands import AddRouterToken, SetRouterToken
from appliance.cluster.records import Order, RouterToken, RouterTokenTerms
from appliance.cluster.state import ClusterState
from appliance.frozen import replace

REVOKED_KEPT = 200


def store(state: ClusterState, command: SetRouterToken) -> ClusterState | str:
    token = command.token
    if any(each.id == token.id and (each.revoked or not token.revoked) for each in state.router_tokens):
        return f"router.exists: router token {token.name} already exists, or is revoked"
    token = replace(token, roles=()) if token.revoked else token
    tokens = (*(each for each in state.router_tokens if each.id != token.id), token)
    forgotten = [each for each in tokens if each.revoked][:-REVOKED_KEPT]
    terms = {key: each for key, each in state.router_token_terms.items() if key != token.id}
    if isinstance(command, AddRouterToken) and not token.revoked:
        terms[token.id] = command.terms
    kept = tuple(each for each in tokens if each not in forgotten)
    return replace(state, router_tokens=kept, router_token_terms=terms)


def command_for(token: RouterToken, terms: RouterTokenTerms | None, order: Order) -> SetRouterToken:
    """A token from before format 5 has no terms."""
    if terms is None:
        return SetRouterToken(token, order)
    return AddRouterToken(token, order, terms)


def has_expired(state: ClusterState, token: RouterToken, now_unix_s: float) -> bool:
    terms = state.router_token_terms.get(token.id)
    return terms is not None and terms.expires_unix_s is not None and terms.expires_unix_s <= now_unix_s


def missing(state: ClusterState, theirs: Iterable[RouterToken]) -> list[RouterToken]:
    """Return the other site's new tokens, and its revocations of tokens that are valid here."""
    revoked = {each.id: each.revoked for each in state.router_tokens}
    return [each for each in theirs if revoked.get(each.id) is (False if each.revoked else None)]
