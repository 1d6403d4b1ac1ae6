"""Collect the kept data directories of this cluster and of the other site."""

from appliance.cluster.values import NodeRole
from appliance.cluster.zones.members import members_in
from appliance.ha.agent.sites import is_up
from appliance.ha.model.linked.kept import Kept, KeptDirectory
from appliance.status.current import CurrentStatus


def kept_here(status: CurrentStatus) -> Kept:
    state = status.state
    found = {name: kept for name in sorted(state.members) if (kept := _directory(status, name)) is not None}
    data_members = {member.name for member in state.members.values() if member.role is not NodeRole.WITNESS}
    return Kept(
        directories=tuple(found.values()),
        unreachable=tuple(sorted(data_members - status.heard().keys() - found.keys())),
        undecided=state.site is not None and state.site.gave_up,
    )


def kept_by_peer(status: CurrentStatus) -> Kept | None:
    """Return the other site's current answer; None if there is none."""
    linked = status.snapshot.observation.linked
    peer = linked.site.peer if status.fresh and is_up(status.state, linked) else None
    return None if peer is None else peer.kept


def _directory(status: CurrentStatus, name: str) -> KeptDirectory | None:
    """Return the directory that a member keeps, or that it will keep when it returns."""
    state = status.state
    seen = status.report(name)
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
