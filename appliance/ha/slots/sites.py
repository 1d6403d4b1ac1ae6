"""Logical slots in the standby site: what it knows of the primary site's, and how it protects its copies (R21)."""

from appliance.cluster.links.values import LinkKind
from appliance.cluster.sites.roles import follows, link_of
from appliance.cluster.slots.lost import is_lost
from appliance.cluster.standby.values import Source
from appliance.cluster.state import ClusterState
from appliance.frozen import replace
from appliance.ha.model.linked.links import FEEDBACK_SLOT, Linked, SiteSlots

MOST_SLOTS = 200
"""More would not fit into a link's message."""


def other_site(state: ClusterState, linked: Linked) -> SiteSlots | None:
    """Return the other site's slots while the link is up."""
    link, peer = link_of(state, LinkKind.SITE), linked.site.peer
    is_up = link is not None and link.id in linked.links and linked.links[link.id].up
    return peer.slots if is_up and peer is not None else None


def serves_feedback(state: ClusterState) -> bool:
    return state.site is not None and not follows(state) and bool(state.logical_slots.kept)


def with_feedback(state: ClusterState, source: Source) -> Source:
    return replace(source, slot=FEEDBACK_SLOT) if follows(state) and state.logical_slots.kept else source


def not_ready(state: ClusterState, theirs: SiteSlots | None) -> str:
    """Name the slots that a site switchover would lose."""
    ready = theirs.ready if theirs is not None else frozenset()
    names = sorted(
        name for name, slot in state.logical_slots.kept.items() if slot.id not in ready and not is_lost(slot)
    )
    return ", ".join(names[:5]) + f" and {len(names) - 5} more" * (len(names) > 5)
