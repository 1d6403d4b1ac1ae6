"""Find WAL that a member received from the other site, and that a new timeline has left behind (R25).

The primary that wrote it may be gone, so this directory may be the only copy of those commits.
"""

from appliance.cluster import data_loss
from appliance.cluster.links.values import LinkKind
from appliance.cluster.sites.roles import follows, link_of
from appliance.cluster.state import ClusterState
from appliance.cluster.timelines import descent
from appliance.cluster.values import Position
from appliance.cluster.zones.values import ZoneLoss
from appliance.ha.model.disk.directory_kind import DirectoryKind
from appliance.ha.model.observation import Observation
from appliance.ha.model.predicates import wal_standing
from appliance.ha.model.timeline_position import Standing

_CURRENT_S = 1.5
"""A peer answers every second."""
_EXPLANATION_LIMIT_S = 30.0


def fork_loss(state: ClusterState, observation: Observation) -> ZoneLoss | None:
    """Return the loss under which a directory that needs a rebuild is kept. An unexplained fork counts as a loss."""
    appointment, directory = state.appointment, observation.directory
    if state.site is None or appointment is None or directory.kind is not DirectoryKind.CLUSTER:
        return None
    timeline = (observation.instance or directory).timeline
    written_here = directory.was_primary or any(t.number == timeline and t.node for t in state.timelines)
    if not timeline or written_here or directory.half_rewound:
        return None
    fork = data_loss.fork_of(state.timelines, timeline, appointment.timeline) or Position(timeline, 0)
    # Each directory has a name of its own, so that `lost drop` covers only those that an operator could list.
    name = f"site-fork-{timeline}-{fork.lsn:X}-{observation.me.name}"
    claimed = observation.lost is not None and observation.lost.operation == name
    if name in state.zones.dropped or not (
        claimed or _may_hold_commits(state, observation, timeline, appointment.timeline)
    ):
        return None
    return ZoneLoss(name, "", fork, appointment.timeline)


def _may_hold_commits(state: ClusterState, observation: Observation, timeline: int, current: int) -> bool:
    """A stopped standby's control file gives only a lower bound of its position, so any later fork may concern it."""
    if observation.me.name in state.reclone:
        return True
    diverged = wal_standing(state, observation) is Standing.DIVERGED
    if timeline == current or (not diverged and (observation.instance is not None or observation.notes.needs_clone)):
        return False
    steps, peer = descent(state.timelines, current, timeline), observation.linked.site.peer
    if diverged and peer is not None and any(each.number == timeline for each in peer.unconfirmed):
        # PostgreSQL may have followed that timeline before this site could log it.
        own = next(each for each in (*state.timelines, *peer.unconfirmed) if each.number == timeline)
        return data_loss.fork_of((*state.timelines, own), timeline, current) != Position(
            own.parent, own.switch_lsn or 0
        )
    forks = steps[-1:] if diverged else steps
    return not forks or peer is None or any(step.node or step.number not in peer.lossless for step in forks)


def awaits_explanation(state: ClusterState, observation: Observation) -> bool:
    """Return whether to wait for the link. The other site's Raft leader may have failed together with its primary."""
    link = link_of(state, LinkKind.SITE)
    if link is None or not follows(state) or fork_loss(state, observation) is None:
        return False
    peer = observation.linked.links.get(link.id)
    if peer is None:
        return False
    return peer.silent_s < _EXPLANATION_LIMIT_S and not (peer.answered and peer.silent_s < _CURRENT_S)
