"""Links of every kind in the status and in `/metrics`."""

from collections.abc import Iterator

from appliance.api.http.prometheus import Page
from appliance.cluster.addresses import parse_address
from appliance.cluster.citus.groups import is_removed
from appliance.cluster.links.values import Addresses, Link
from appliance.ha.model.linked.links import LinkSeen
from appliance.status.current import CurrentStatus
from appliance.status.feature_views import LinkView, PeerMember
from appliance.status.snapshot import Finding


def link_views(status: CurrentStatus) -> Iterator[LinkView]:
    for link in sorted(status.state.links.values(), key=lambda each: (each.kind, each.peer), reverse=True):
        yield _view(status, link)


def _view(status: CurrentStatus, link: Link) -> LinkView:
    if link.card is None:
        return LinkView(link.id, link.kind.value, link.peer, "invited")
    seen = status.snapshot.observation.linked.links.get(link.id) or LinkSeen(link.card, problem="this node has no TLS")
    card = seen.card
    return LinkView(
        id=link.id,
        kind=link.kind.value,
        peer=link.peer,
        state="up" if seen.up and status.fresh else "down",
        answer_age_s=round(seen.silent_s + status.age_s, 3) if seen.answered else None,
        problem="" if seen.up else seen.problem,
        primary=card.primary or None,
        members=tuple(_member(name, card.members[name]) for name in sorted(card.members)),
        ca=card.authorities.pem,
        trusts=card.trusts,
    )


def _member(name: str, addresses: Addresses) -> PeerMember:
    host, port = parse_address(addresses.postgres or addresses.raft) or ("", None)
    return PeerMember(name, host, port if addresses.postgres else None, addresses.api_url)


def link_findings(status: CurrentStatus) -> Iterator[Finding]:
    for view in link_views(status):
        if view.state == "down" and not is_removed(status.state):
            hint = f"check the peer and the way to its Raft port: {view.problem}" if view.problem else "check the peer"
            yield Finding("link.down", "degraded", "", f"{view.kind} {view.peer} does not answer {status.me}", hint)


def link_metrics(page: Page, status: CurrentStatus) -> None:
    """Leave out the link of a removed Citus worker, which is expected to be down."""
    links = (link for link in link_views(status) if link.state != "invited")
    rows = [{"peer": link.peer, "kind": link.kind, "value": link.state == "up"} for link in links]
    if rows and not is_removed(status.state):
        page.rows("appliance_link_up", "gauge", "1 if the peer answers this node.", rows)
