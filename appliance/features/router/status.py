"""Routers in `status` and `/metrics`. They are not trusted, so they change only the application's verdict."""

import time
from collections.abc import Iterator
from typing import TYPE_CHECKING

from appliance.cluster.links.values import LinkKind
from appliance.cluster.sites.roles import link_of
from appliance.ha.model.reports import RoutersSeen
from appliance.status.current import CurrentStatus
from appliance.status.snapshot import Finding
from appliance.words import counted

if TYPE_CHECKING:
    from appliance.api.http.prometheus import Page

_LIST = "see `appliance router list`"
_REPLACE = "run `appliance router invite --user ROLE`, start the routers with that token, and revoke this one"
_WARNING_S = 14 * 86400


def routers_view(status: CurrentStatus) -> RoutersSeen | None:
    """Prefer the primary's count, because only its routers are drained before a switchover."""
    leader = status.heard().get(status.state.leader or "")
    return (leader.report.routers if leader is not None else None) or status.snapshot.report.routers


def findings(status: CurrentStatus) -> Iterator[Finding]:
    if blocked := (routers_view(status) or RoutersSeen()).blocked:
        message = f"clients of {counted(blocked, 'router')} wait for a connection, or cannot log in"
        yield Finding("router.not_serving", "degraded", "", message, _LIST, application=True)


def notices(status: CurrentStatus) -> Iterator[Finding]:
    seen = routers_view(status) or RoutersSeen()
    if seen.lost:
        yield Finding("router.lost", "advice", "", f"no contact with {counted(seen.lost, 'router')}", _LIST)
    if seen.failing:
        yield Finding("router.failing", "advice", "", f"a problem on {counted(seen.failing, 'router')}", _LIST)
    if seen.over_budget:
        message = "the routers' smallest pools exceed their share of max_connections"
        yield Finding("router.connections", "advice", "", message, "raise max_connections, or run fewer routers")


def token_notices(status: CurrentStatus) -> Iterator[Finding]:
    state = status.state
    link = link_of(state, LinkKind.SITE)
    other_site = link.card.cluster if link is not None and link.card is not None else None
    for token in state.router_tokens:
        if (terms := state.router_token_terms.get(token.id)) is None:
            continue
        if other_site is not None and not {other_site, state.name} <= set(terms.sites):
            message = f"router token {token.name} predates the link to {other_site}; a new router finds only one site"
            yield Finding("router.token_outdated", "advice", "", message, _REPLACE)
        if terms.expires_unix_s is not None and (left_s := terms.expires_unix_s - time.time()) < _WARNING_S:
            days = counted(max(0, int(left_s // 86400)) + 1, "day")
            message = f"router token {token.name} expires within {days}, which stops its routers"
            yield Finding("router.token_expires", "advice", "", message, _REPLACE)


def metrics(page: "Page", status: CurrentStatus) -> None:
    if (seen := status.snapshot.report.routers) is not None:
        states = {"connected": seen.connected, "lost": seen.lost}
        page.gauges("appliance_routers", "The routers that this member knows.", "state", states)
        page.gauge("appliance_routers_failing", "The connected routers that report a problem.", seen.failing)
        page.gauge("appliance_router_clients", "The client connections of all routers.", seen.clients)
        page.gauge("appliance_router_clients_waiting", "The routers' clients that wait for a server.", seen.waiting)
