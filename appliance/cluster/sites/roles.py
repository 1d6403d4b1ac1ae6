"""Small questions about this site's role, which the cluster state answers."""

from appliance.cluster.links.values import Link, LinkKind
from appliance.cluster.sites.values import SiteCard, SiteFailover
from appliance.cluster.standby.values import Source, StandbyStage
from appliance.cluster.state import ClusterState
from appliance.cluster.values import Position


def link_of(state: ClusterState, kind: LinkKind) -> Link | None:
    """Return the accepted link to the other site or to the arbiter. There is at most one of each."""
    return next((link for link in state.links.values() if link.kind is kind and link.card is not None), None)


def peer_card(state: ClusterState) -> SiteCard | None:
    link = link_of(state, LinkKind.SITE)
    return link.card.site if link is not None and link.card is not None else None


def peer_source(state: ClusterState) -> Source | None:
    """Return the other site's servers as the source of a standby cluster."""
    link = link_of(state, LinkKind.SITE)
    if link is None or link.card is None:
        return None
    return Source(tuple(sorted(member.postgres for member in link.card.members.values() if member.postgres)))


def follows(state: ClusterState) -> bool:
    """Return whether the other site owns the term."""
    return state.site is not None and state.site.term.owner == state.site.peer


def yields(state: ClusterState) -> bool:
    """Return whether the other site has taken the term, and this site's last lease may not have ended yet."""
    return follows(state) and state.standby is not None and state.standby.stage is StandbyStage.DEMOTING


def bound(state: ClusterState) -> SiteFailover | None:
    """Return the settings under which the other site may take over, so that a primary here needs a site lease."""
    card = peer_card(state)
    return card.agreed if card is not None and state.site is not None and not state.site.waived else None


def lease_terms(state: ClusterState) -> tuple[int, float]:
    """Return what a primary must have applied before its lease is renewed: the term, and `after` if it is bound."""
    terms = bound(state)
    return state.site.term.number if state.site is not None else 0, terms.after_s if terms is not None else 0.0


def awaited_end(state: ClusterState) -> Position | None:
    """Return the shutdown checkpoint that the first primary after a switchover must have."""
    takes_over = state.site is not None and not follows(state) and state.standby is not None and not state.last_primary
    return state.site.term.end if takes_over and state.site is not None else None
