"""Describe two linked sites, their link and the arbiter for display."""

from collections.abc import Iterator

from appliance.frozen import frozen
from appliance.status.cluster import ClusterView
from appliance.status.feature_views import LinkView, SiteView
from appliance.status.findings import Verdict
from appliance.words import size, span

_CAUSES = {
    "link": "since the sites were linked",
    "switchover": "since a site switchover",
    "promotion": "since a forced promotion",
    "statement": "since an operator stated that a site is stopped",
    "failover": "since an automatic site failover",
}
_CHANGES: dict[str, tuple[Verdict, str, str]] = {
    "switchover": ("degraded", "site switchover", "the primary stops, and the standby site takes over with all WAL"),
    "yielding": ("degraded", "yielding", "{peer} has taken over; {here} stops its primary and will follow"),
    "waiting": ("critical", "waiting", "{here} is promoted once {peer} has stopped its primary"),
    "promoting": ("degraded", "promoting", "{here} is becoming the primary site"),
}


@frozen
class SiteShown:
    name: str
    here: bool
    """the responding node is a member"""
    primary: bool
    """it owns the highest term that the responding node knows"""
    role: str
    members: str
    tone: Verdict
    state: str


@frozen
class SiteFact:
    title: str
    tone: Verdict | None
    """null for a fact that is neither good nor bad"""
    text: str
    detail: str = ""


@frozen
class SitesShown:
    sites: tuple[SiteShown, ...]
    """the primary site first"""
    flowing: bool
    """the standby site is known to receive WAL"""
    lag: str
    """of the standby site"""
    term: str
    facts: tuple[SiteFact, ...]


def sites_shown(view: ClusterView) -> SitesShown | None:
    """Return None unless the cluster is linked to another site."""
    site, link = view.site, _accepted(view, "site")
    if site is None or link is None:
        return None
    own, peer = _own(view, site), _peer(site, link)
    standby = peer if own.primary else own
    known = link.state == "up" and site.lag_bytes is not None
    return SitesShown(
        sites=(own, peer) if own.primary else (peer, own),
        flowing=standby.tone == "healthy",
        lag=f"{size(site.lag_bytes or 0)} behind" if known else "lag unknown",
        term=f"site term {site.term}, {_CAUSES.get(site.cause, site.cause)}",
        facts=(*_change(view, site), _link("Link", link), _arbiter(view), _failover(view, site)),
    )


def _accepted(view: ClusterView, kind: str) -> LinkView | None:
    return next((link for link in view.links if link.kind == kind and link.state != "invited"), None)


def _own(view: ClusterView, site: SiteView) -> SiteShown:
    leader = view.standby.leader if view.standby is not None else None
    members = ", ".join(f"{'★ ' * (m.name == view.primary)}{'☆ ' * (m.name == leader)}{m.name}" for m in view.members)
    role = f"{site.role} site" if view.quorum else f"{site.role} site, as last known"
    return SiteShown(view.name, True, site.role == "primary", role, members, *_own_state(view, site))


def _own_state(view: ClusterView, site: SiteView) -> tuple[Verdict, str]:
    if not view.quorum:
        return "stale", f"unknown: {view.node} has no quorum"
    if any(member.name == view.primary and member.state == "unknown" for member in view.members):
        return "stale", f"unknown: {view.primary} has not reported"
    if site.role == "primary":
        return ("healthy", f"has the primary {view.primary}") if view.primary else ("critical", "has no primary")
    if view.standby is None or view.standby.leader is None:
        return "degraded", "has no standby leader"
    if view.standby.receiving == "unknown":
        return "stale", f"unknown: {view.standby.leader} has not reported"
    if view.standby.receiving == "nothing":
        return "critical", "is not receiving WAL"
    return "healthy", f"follows {site.peer}" if view.standby.receiving == "stream" else "restores WAL from the archive"


def _peer(site: SiteView, link: LinkView) -> SiteShown:
    primary = site.role == "standby"
    role = "primary site" if primary else "standby site"
    members = ", ".join(f"{'★ ' * (m.name == link.primary)}{m.name}" for m in link.members) or "members unknown"
    if link.state != "up" or site.peer_ready is None:
        why = site.peer_problem or "has not reported in this term" if link.state == "up" else "does not answer"
        return SiteShown(site.peer, False, primary, f"{role}, as last known", members, "stale", f"unknown: {why}")
    if not site.peer_ready:
        return SiteShown(
            site.peer, False, primary, role, members, "critical" if primary else "degraded", site.peer_problem
        )
    state = "accepts writes" if primary else f"follows {site.owner}"
    return SiteShown(site.peer, False, primary, role, members, "healthy", state)


def _change(view: ClusterView, site: SiteView) -> Iterator[SiteFact]:
    if site.change:
        tone, text, detail = _CHANGES[site.change]
        yield SiteFact("Change of role", tone, text, detail.format(here=view.name, peer=site.peer))
    elif site.failed_switchover is not None:
        yield SiteFact("Last site switchover", "degraded", "failed", site.failed_switchover.reason)


def _link(title: str, link: LinkView) -> SiteFact:
    if link.state == "up":
        return SiteFact(title, "healthy", f"{link.peer} answers")
    last = (
        "no answer since this node started"
        if link.answer_age_s is None
        else f"last answer {span(link.answer_age_s)} ago"
    )
    return SiteFact(title, "degraded", f"{link.peer} does not answer", "; ".join(filter(None, (last, link.problem))))


def _arbiter(view: ClusterView) -> SiteFact:
    if (link := _accepted(view, "arbiter")) is not None:
        return _link("Arbiter", link)
    invited = any(link.kind == "arbiter" for link in view.links)
    return SiteFact("Arbiter", None, "invited, not linked yet" if invited else "none")


def _failover(view: ClusterView, site: SiteView) -> SiteFact:
    title, failover = "Automatic site failover", site.failover
    if failover.state == "off":
        return SiteFact(title, None, "off", "an operator promotes the standby site")
    if not view.quorum:
        return SiteFact(title, "stale", "unknown", f"{view.node} has no quorum")
    if failover.state == "not_ready":
        return SiteFact(title, "degraded", "not ready", failover.detail)
    loss = size(failover.maximum_loss_bytes or 0)
    return SiteFact(title, "healthy", "ready", f"after {failover.after_s:g} s, losing at most {loss} of known WAL")
