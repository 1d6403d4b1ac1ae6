"""Collect the kept data directories of this cluster and of the other site."""

from appliance.cluster.values import NodeRole
from appliance.cluster.zones.members import members_in
from appliance.ha.agent.sites import is_up
from appliance.ha.model.linked.kept import Kept, KeptDirectory
from appliance.status.current import CurrentStatus


def kept_here(present: CurrentStatus) -> Kept:
    state = present.state
    found = {name: kept for name in sorted(state.members) if (kept := _directory(present, name)) is not None}
    data_members = {member.name for member in state.members.values() if member.role is not NodeRole.WITNESS}
    return Kept(
        directories=tuple(found.values()),
        unreachable=tuple(sorted(data_members - present.heard().keys() - found.keys())),
        undecided=state.site is not None and state.site.gave_up,
    )


def kept_by_peer(present: CurrentStatus) -> Kept | None:
    """Return the other site's current answer; None if there is none."""
    linked = present.published.seen.linked
    peer = linked.site.peer if present.fresh and is_up(present.state, linked) else None
    return None if peer is None else peer.kept


def _directory(present: CurrentStatus, name: str) -> KeptDirectory | None:
    """Return the directory that a member keeps, or that it will keep when it returns."""
    state = present.state
    seen = present.report(name)
    kept = None if seen is None else seen.report.lost
    if kept is not None and kept.operation not in state.zones.dropped:
        return KeptDirectory(name, kept.operation, kept.path, kept.fork, kept.end)
    loss = state.zones.unreviewed
    if loss is None or loss.fork is None or (loss.zone and name not in members_in(state, loss.zone)):
        return None
    if seen is not None:
        follows = seen.report.timeline >= loss.timeline or (not loss.zone and seen.report.streaming)
        if follows or seen.report.status == "witness":
            return None
    return KeptDirectory(name, loss.operation, None, loss.fork)
