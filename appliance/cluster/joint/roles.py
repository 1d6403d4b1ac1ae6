"""Which clusters take part in a joint operation, and what it asks of a Citus group now."""

from appliance.cluster.citus.groups import is_removed, linked_groups, own_group
from appliance.cluster.citus.values import COORDINATOR
from appliance.cluster.joint import values as barriers
from appliance.cluster.joint.values import JointKind
from appliance.cluster.links.values import Link, LinkKind
from appliance.cluster.sites.roles import follows, link_of
from appliance.cluster.state import ClusterState


def peers(state: ClusterState) -> tuple[Link, ...]:
    groups = () if is_removed(state) else (link for _, link in sorted(linked_groups(state).items()))
    return tuple(filter(None, (link_of(state, LinkKind.SITE), *groups)))


def leading_link(state: ClusterState) -> Link | None:
    """Return the link to the cluster that leads; None if this one does."""
    return next(iter(peers(state)), None) if follows(state) or COORDINATOR in linked_groups(state) else None


def showed_old_version(state: ClusterState, link: Link) -> bool:
    """Return whether the peer last served the version from before this cluster's unfinished upgrade."""
    upgrade, card = state.upgrade, link.card
    if upgrade is None or upgrade.previous is None or card is None:
        return False
    if card.citus is not None:
        return card.citus.facts.postgresql == upgrade.plan.old_major
    return card.system_identifier == upgrade.previous.system_identifier


def missed_rollback(state: ClusterState) -> bool:
    """Return whether the leading cluster has rolled back without this one, whose promise was overruled."""
    joint, link = state.joint, leading_link(state)
    overruled = joint is not None and joint.kind is JointKind.ROLLBACK and joint.standing.aborted
    return overruled and link is not None and showed_old_version(state, link)


def is_joint(state: ClusterState, operation: str) -> bool:
    return state.joint is not None and state.joint.standing.id == operation


def holds_clients(state: ClusterState) -> bool:
    return state.joint is not None and state.joint.holds_clients and own_group(state) is not None


def drains(state: ClusterState) -> bool:
    """Return whether a Citus group ends its sessions before an upgrade."""
    return state.joint is not None and holds_clients(state) and state.joint.standing.cleared < barriers.DECISION


def due_barrier(state: ClusterState) -> int:
    """Return the barrier that a Citus group's primary works towards; 0 for none."""
    if state.joint is None or not holds_clients(state) or state.joint.standing.waiting:
        return 0
    last = (
        barriers.STARTED if state.joint.kind is JointKind.UPGRADE and state.upgrade is not None else barriers.DECISION
    )
    after = {barriers.READY: barriers.DRAINED, barriers.DRAINED: barriers.QUIET, last: barriers.SETTLED}
    return after.get(state.joint.standing.cleared, 0)
