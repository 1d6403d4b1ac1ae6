"""When a node of a linked site may run a primary (R25, R26)."""

import math

from appliance.cluster.config import Policy
from appliance.cluster.links.values import LinkKind
from appliance.cluster.sites.roles import bound, follows, lease_terms, link_of
from appliance.cluster.sites.values import Cause, SiteCard
from appliance.cluster.standby.values import StandbyStage
from appliance.cluster.state import ClusterState
from appliance.frozen import frozen
from appliance.ha.model.actions import Decision, NoteFenced, StopMode, StopPostgres
from appliance.ha.model.linked.links import Linked, SiteReport
from appliance.ha.model.observation import Observation
from appliance.ha.model.predicates import is_writable, may_resume, needs_rebuild

ANSWER_TTLS = 2
"""Without automatic failover, the other site's confirmation counts for this many ttl."""
PRIMARY_TTLS = 5
"""An open primary of this site counts for longer, so that a local failover needs no other site."""
STATEMENT_S = 300.0


@frozen
class Evidence:
    """Ages in seconds, for the current term. A confirmation counts from when its question was sent."""

    peer_s: float = math.inf
    primary_s: float = math.inf
    statement_s: float = math.inf
    peer_lease_left_s: float = -math.inf
    arbiter_lease_left_s: float = -math.inf
    peer_silent_s: float = 0.0
    superseded: bool = False


def permitted_s(state: ClusterState, policy: Policy, known: Evidence) -> float:
    """Return for how long a primary may accept writes. The node never extends its lease beyond that."""
    site = state.site
    if site is None:
        return math.inf
    if follows(state) or site.waits or known.superseded:
        return -math.inf
    after_primary_s = PRIMARY_TTLS * policy.ttl_s - known.primary_s
    if bound(state) is None:
        stated_s = max(STATEMENT_S, PRIMARY_TTLS * policy.ttl_s) - known.statement_s
        stated_s = stated_s if site.term.cause is Cause.STATEMENT else -math.inf
        return max(ANSWER_TTLS * policy.ttl_s - known.peer_s, after_primary_s, stated_s)
    # The other site may run on an operator's statement that the arbiter has not heard of, so a start asks it first.
    asked_peer = after_primary_s > 0 or known.peer_silent_s > ANSWER_TTLS * policy.ttl_s
    return max(known.peer_lease_left_s, known.arbiter_lease_left_s if asked_peer else -math.inf)


def unconfirmed(state: ClusterState, observation: Observation, policy: Policy) -> str:
    """Return why this node could not get a lease now, or an empty string."""
    if state.site is None or observation.linked.site.left_s > policy.fence_below_s + policy.renew_interval_s:
        return ""
    confirmers = state.site.peer if bound(state) is None else f"{state.site.peer} or the arbiter"
    return f"site {confirmers} has not confirmed that this is still the primary site"


def fence_superseded(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Stop the primary at once when the other site has a higher term, even before that is in the log."""
    appointment, higher = may_resume(state, observation), observation.linked.site.higher
    if appointment is None or state.site is None:
        return None
    if not follows(state) and (higher is None or higher.owner != state.site.peer):
        return None
    stops = (
        (StopPostgres(StopMode.IMMEDIATE),) if is_writable(observation) or observation.promoting_s is not None else ()
    )
    reason = f"site {state.site.peer} has taken over in term {(higher or state.site.term).number}"
    return Decision(reason, (*stops, NoteFenced(appointment.epoch)))


def heard_card(state: ClusterState, linked: Linked) -> SiteCard | None:
    """Return the other site's newest card, if it is of the current term."""
    link = link_of(state, LinkKind.SITE)
    card = linked.links[link.id].card.site if link is not None and link.id in linked.links else None
    return card if card is not None and state.site is not None and card.term.number == state.site.term.number else None


def site_report(state: ClusterState, observation: Observation) -> SiteReport | None:
    if state.site is None:
        return None
    card, instance, standby = heard_card(state, observation.linked), observation.instance, state.standby
    end = card.stopped_at if card is not None and state.standby_leader == observation.me.name else None
    usable = standby is not None and standby.adopted and standby.stage is StandbyStage.FOLLOWING
    has_end = end and instance and instance.timeline == end.timeline and instance.replayed_lsn > end.lsn
    confirms = end if usable and has_end and needs_rebuild(state, observation) is None else None
    known = observation.linked.site
    return SiteReport(*lease_terms(state), known.higher, confirms, is_up(state, observation.linked), known.peer_primary)


def is_up(state: ClusterState, linked: Linked, kind: LinkKind = LinkKind.SITE) -> bool:
    """Return whether the other site's Raft leader, or the arbiter, answers this node."""
    link = link_of(state, kind)
    return link is not None and link.id in linked.links and linked.links[link.id].up
