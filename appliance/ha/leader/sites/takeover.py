"""When the standby site may take over by itself (R26)."""

from collections.abc import Mapping

from appliance.cluster.config import Policy
from appliance.cluster.links.values import LinkKind
from appliance.cluster.sites.card import unwilling
from appliance.cluster.sites.roles import follows, link_of
from appliance.cluster.sites.values import SiteFailover
from appliance.cluster.state import ClusterState
from appliance.ha.agent.sites import is_up
from appliance.ha.election.other_site import reached_primary
from appliance.ha.leader.sites.progress import best_position, lacking_bytes
from appliance.ha.model.linked.links import Linked
from appliance.ha.model.reports import ReportSeen


def armed(state: ClusterState, linked: Linked) -> SiteFailover | None:
    """Return the agreed settings, if the other site has said that it needs a site lease under them."""
    site, link = state.site, link_of(state, LinkKind.SITE)
    seen = linked.links.get(link.id) if link is not None else None
    card = seen.card.site if seen is not None else None
    if site is None or card is None or site.agreed is None:
        return None
    return site.agreed if (card.bound, card.bound_round) == (site.agreed, site.round) else None


def has_been_silent(state: ClusterState, linked: Linked) -> bool:
    """Return whether every site lease from this site has run out, and every lease from before the agreement too."""
    terms = armed(state, linked)
    return terms is not None and min(linked.site.silence_s, linked.site.armed_s) >= terms.after_s


def not_agreed(state: ClusterState, policy: Policy, linked: Linked) -> str:
    """Return what keeps automatic failover from being in force, as either site sees it; empty if nothing does."""
    site, link = state.site, link_of(state, LinkKind.SITE)
    if site is None or link is None or link.card is None or link.card.site is None:
        return "no site is linked"
    if own := unwilling(state, policy):
        return own
    theirs, arbitration = link.card.site.wanted, linked.site.arbiter
    if theirs is None:
        return f"{site.peer} is paused, has no arbiter, or does not have site_failover set"
    if site.agreed is None:
        return f"{site.peer} has other site_failover settings or another arbiter"
    if site.waived or armed(state, linked) is None:
        return f"{site.peer} has not confirmed the settings"
    if arbitration is None or not is_up(state, linked, LinkKind.ARBITER):
        return "the arbiter does not answer"
    if arbitration.term is None:
        return "the arbiter has not heard from both sites yet"
    return (
        "" if arbitration.holder else "the arbiter has just started without a record, and waits for site_failover.after"
    )


def unable(state: ClusterState, reports: Mapping[str, ReportSeen], linked: Linked) -> str:
    """Return why this standby site would not take over if the other one were lost now, or an empty string."""
    terms = state.site.agreed if state.site is not None else None
    if terms is None or not follows(state) or state.standby_leader is None:
        return "this site is not a standby cluster with site_failover in force"
    link = link_of(state, LinkKind.SITE)
    if link is None or link.id not in linked.links or not linked.links[link.id].answered:
        return "its Raft leader has not heard the other site since it started"
    if state.zones.unreviewed is not None:
        return "the WAL that it gave up is still kept; see `appliance lost`"
    lacks = lacking_bytes(state, linked.site.known, best_position(state, reports))
    if lacks is None or lacks > terms.maximum_loss_bytes:
        amount = "an unknown amount" if lacks is None else "more than site_failover.maximum_loss"
        return f"it would lose {amount} of WAL"
    return ""


def takes_over(state: ClusterState, reports: Mapping[str, ReportSeen], linked: Linked) -> bool:
    """Ask for the next term only with the arbiter's last word on the position, which may be much newer."""
    arbitration = linked.site.arbiter
    if arbitration is None or not is_up(state, linked, LinkKind.ARBITER) or not has_been_silent(state, linked):
        return False
    if reached_primary(reports):
        return False
    terms = armed(state, linked)
    return terms is not None and arbitration.silence_s >= terms.after_s / 2 and not unable(state, reports, linked)
