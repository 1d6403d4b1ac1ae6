"""Snapshots of the cluster `shop`, linked to the site `far`."""

from dataclasses import replace

from appliance.cluster.links.values import Addresses, Authorities, Card, Link, LinkKind
from appliance.cluster.sites.values import Cause, Site, SiteCard, Term
from appliance.cluster.standby.steps import bootstrapped
from appliance.cluster.standby.values import Source
from appliance.cluster.values import LeaseStatus, Position
from appliance.ha.model.linked.links import Linked, LinkSeen, Progress, SiteSeen
from appliance.ha.model.linked.source import SourceReport
from appliance.ha.model.reports import ReportSeen
from tests.unit.api.building import LSN, MIB, published, report, seen, state

MEMBERS = {
    "far1": Addresses("10.1.0.1:7400", "10.1.0.1:5432"),
    "far2": Addresses("[fd00::2]:7400", "[fd00::2]:5433"),
    "far3": Addresses("10.1.0.3:7400"),
}


def pem(body):
    return f"-----BEGIN CERTIFICATE-----\n{body}\n-----END CERTIFICATE-----\n"


def _standby_cluster():
    cluster = state(history=(), lease=LeaseStatus.NONE)
    following = bootstrapped(replace(cluster, timelines=cluster.timelines[-1:]), Source(("10.1.0.1:5432",)))
    reports = [report("pg1", source=SourceReport("10.1.0.1:5432", writable=True, current=True))]
    reports += [report("pg2"), report("pg3")]
    heard = {each.node: ReportSeen(each, 0.3) for each in reports}
    return published("pg2", state=replace(following, timelines=cluster.timelines), reports=heard)


def linked(role="primary", *, up=True, objection="", members=MEMBERS, arbiter=None, **site):
    """The standby site is 2 MB behind. `arbiter` is None without one, or else whether it answers."""
    primary = role == "primary"
    value, term = (
        published() if primary else _standby_cluster(),
        Term(3, "shop" if primary else "far", Cause.SWITCHOVER),
    )
    card = Card(Authorities("far", pem=pem("RkFS")), members, primary="" if primary else "far2", site=SiteCard(term))
    links = {"a": Link("a", LinkKind.SITE, "far", card)}
    heard = {"a": LinkSeen(card, True, 0.1) if up else LinkSeen(card, True, 90.0, "far1: connection refused")}
    if arbiter is not None:
        third = Card(Authorities("third"), {"third": Addresses("10.2.0.1:7400")})
        links["b"], heard["b"] = Link("b", LinkKind.ARBITER, "third", third), LinkSeen(third, arbiter)
    peer = Progress(Position(2, LSN + (-2 if primary else 2) * MIB), objection=objection)
    value = replace(value, state=replace(value.state, links=links, site=Site("far", term, **site)))
    return seen(value, linked=Linked(heard, SiteSeen(peer=peer)))
