"""The two sites in the status and in `/metrics`."""

from collections.abc import Iterator, Mapping
from typing import Literal

from appliance.api.http.prometheus import Page
from appliance.cluster.addresses import is_loopback, parse_address
from appliance.cluster.links.values import Addresses, LinkKind
from appliance.cluster.sites import settings
from appliance.cluster.sites.card import HAS_HBA, site_card
from appliance.cluster.sites.roles import bound, follows, link_of, peer_card, yields
from appliance.cluster.zones.members import zone_of
from appliance.ha.agent.sites import heard_card, is_up, unconfirmed
from appliance.ha.election.other_site import reached_primary
from appliance.ha.leader.sites.progress import lacking_bytes, progress_of
from appliance.ha.leader.sites.takeover import not_agreed, unable
from appliance.ha.model.linked.links import Progress
from appliance.status.current import CurrentStatus
from appliance.status.feature_views import FailoverView, SiteView
from appliance.status.snapshot import Finding


def site_view(status: CurrentStatus) -> SiteView | None:
    state, site, linked = status.state, status.state.site, status.snapshot.observation.linked
    if site is None:
        return None
    card, peer = heard_card(state, linked), linked.site.peer if is_up(state, linked) else None
    return SiteView(
        peer=site.peer,
        role="standby" if follows(state) else "primary",
        owner=site.term.owner,
        term=site.term.number,
        cause=site.term.cause.value,
        change=_change(status),
        peer_ready=None if peer is None or (peer.outdated and follows(state)) else not peer.objection,
        peer_problem="" if peer is None else peer.objection,
        lag_bytes=_lag_bytes(status, peer),
        failed_switchover=(card.failed if card is not None else None) if follows(state) else site.failed,
        failover=_failover(status),
        differences=_differences(status),
    )


def _lag_bytes(status: CurrentStatus, peer: Progress | None) -> int | None:
    """Compare current positions only. The standby leader also measures its lag itself, with SQL on its source."""
    state, own = status.state, progress_of(status.state, status.heard())
    if peer is None or own.outdated:
        return None
    if not peer.outdated:
        ahead, behind = (peer, own) if follows(state) else (own, peer)
        return lacking_bytes(state, ahead.position, behind.position)
    seen = status.heard().get(state.standby_leader or "")
    if seen is None or seen.report.source_lag_bytes is None or not (seen.report.source and seen.report.source.writable):
        return None
    return seen.report.source_lag_bytes + seen.report.replay_backlog_bytes


def _change(status: CurrentStatus) -> Literal["", "switchover", "yielding", "waiting", "promoting"]:
    state, site = status.state, status.state.site
    assert site is not None
    card = heard_card(state, status.snapshot.observation.linked)
    if site.handover or (card is not None and card.handover and is_up(state, status.snapshot.observation.linked)):
        return "switchover"
    if yields(state):
        return "yielding"
    return "waiting" if site.waits else "promoting" if state.standby is not None and not follows(state) else ""


def _failover(status: CurrentStatus) -> FailoverView:
    state, terms, linked = status.state, status.policy.site_failover, status.snapshot.observation.linked
    left_s = linked.site.left_s - status.age_s if bound(state) is not None and not follows(state) else None
    left_s = None if left_s is None else round(min(max(0.0, left_s), 1e9), 3)
    if terms is None:
        return FailoverView("off", "", None, None, left_s)
    detail = not_agreed(state, status.policy, linked)
    if not detail and follows(state):
        detail = unable(state, status.heard(), linked)
    elif not detail and state.site is not None:
        peer = linked.site.peer if is_up(state, linked) else None
        objection = "does not answer" if peer is None else peer.objection or peer.no_takeover
        detail = objection and f"{state.site.peer} {objection}"
    return FailoverView("not_ready" if detail else "ready", detail, terms.after_s, terms.maximum_loss_bytes, left_s)


def _differences(status: CurrentStatus) -> Mapping[str, tuple[str, ...]]:
    own, theirs = site_card(status.state), peer_card(status.state)
    if own is None or theirs is None or not theirs.ttl_s or not status.state.initialised:
        return {}
    pairs = {
        name: (own.parameters.get(name, ""), theirs.parameters.get(name, ""))
        for name in sorted({*own.parameters, *theirs.parameters} - {HAS_HBA})
    }
    return {name: pair for name, pair in pairs.items() if pair[0] != pair[1]}


def site_findings(status: CurrentStatus) -> Iterator[Finding]:
    state, view = status.state, site_view(status)
    if view is None:
        return
    peer = view.peer
    if _has_primary(status) and not view.change and (other := _second_primary(status)):
        hint = "stop one of the sites now, or repair the link; the site with the lower term then gives up its commits"
        yield Finding("site.two_primaries", "critical", "", f"site {peer} also accepts writes: {other}", hint)
    if view.change == "waiting":
        hint = f"if it stays offline, power it off and run `appliance site promote --allow-data-loss --stopped {peer}`"
        yield Finding("site.waiting", "critical", "", f"the promotion waits until {peer} has stopped its primary", hint)
    elif (
        view.role == "primary"
        and not _has_primary(status)
        and (why := unconfirmed(state, status.snapshot.observation, status.policy))
    ):
        command = "resume" if state.standby is None else "promote --allow-data-loss"
        hint = f"restore the link; or, if {peer} is powered off, run `appliance site {command} --stopped {peer}`"
        yield Finding("site.unconfirmed", "critical", "", f"no primary may start: {why}", hint)
    if view.role == "primary" and view.peer_ready is False and not view.change:
        hint = f"run `appliance status` in {peer}"
        yield Finding("site.not_following", "degraded", "", f"the standby site {peer} {view.peer_problem}", hint)
    if view.failover.state == "not_ready" and not view.change:
        message = f"there would be no automatic site failover: {view.failover.detail}"
        yield Finding("site.failover_not_ready", "degraded", "", message, "see `appliance link status` in both sites")
    if place := _arbiters_site(status):
        message = f"the arbiter shares a host or a zone with site {place}, so it may be lost together with that site"
        yield Finding("site.arbiter_misplaced", "degraded", "", message, "move the arbiter to a third place")


def _second_primary(status: CurrentStatus) -> str:
    """Skip the last report of a former standby leader, which describes the time before the promotion."""
    return reached_primary({name: seen for name, seen in status.heard().items() if seen.report.source is None})


def _has_primary(status: CurrentStatus) -> bool:
    seen = status.heard().get(status.state.primary or "")
    return seen is not None and seen.report.in_recovery is False


def _places(members: Mapping[str, Addresses]) -> set[tuple[str, str]]:
    hosts = {("host", (parse_address(m.raft) or ("",))[0].lower()) for m in members.values() if not is_loopback(m.raft)}
    return hosts | {("zone", member.zone) for member in members.values() if member.zone}


def _arbiters_site(status: CurrentStatus) -> str:
    state = status.state
    arbiter, peer = link_of(state, LinkKind.ARBITER), link_of(state, LinkKind.SITE)
    if arbiter is None or arbiter.card is None or peer is None or peer.card is None:
        return ""
    own = {member.name: Addresses(member.raft, zone=zone_of(member)) for member in state.members.values()}
    sites, there = {state.authorities.cluster: own, peer.peer: peer.card.members}, _places(arbiter.card.members)
    return next((name for name, members in sites.items() if there & _places(members)), "")


def site_notices(status: CurrentStatus) -> Iterator[Finding]:
    site = status.state.site
    if site is None and status.policy.site_failover is not None:
        hint = "link a second site and an arbiter; see `appliance link invite`"
        yield Finding("site.unlinked", "advice", "", "site_failover is set, but no other site is linked", hint)
    if site is not None and (names := ", ".join(_differences(status))):
        hint = "parameters are not shared; set the same values in both sites before a site switchover"
        yield Finding("site.parameters", "advice", "", f"{names}: not the same as in site {site.peer}", hint)
    linked = status.snapshot.observation.linked
    peer = linked.site.peer if is_up(status.state, linked) else None
    if conflict := settings.conflict(status.state) or (peer.conflict if peer is not None else ""):
        hint = "make the change in the primary site, or remove it in the standby site"
        yield Finding("site.settings", "advice", "", conflict, hint)


def site_metrics(page: Page, status: CurrentStatus) -> None:
    view = site_view(status)
    if view is None:
        return
    page.gauge("appliance_site_primary", "1 if this site owns the term.", view.role == "primary")
    page.gauge("appliance_site_term", "The term, which rises with each change of the primary site.", view.term)
    page.gauge(
        "appliance_site_peer_ready", "1 if the other site accepts writes, or could take over.", bool(view.peer_ready)
    )
    page.gauge("appliance_site_lag_bytes", "WAL that the standby site has not replayed.", view.lag_bytes)
    if view.failover.state != "off":
        ready = view.failover.state == "ready"
        page.gauge("appliance_site_failover_ready", "1 if the standby site would take over automatically.", ready)
    page.gauge("appliance_site_lease_seconds", "Time left on this node's site lease.", view.failover.lease_left_s)
