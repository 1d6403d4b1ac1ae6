"""A node's vote in a primary election: the end of the WAL on its disk, once no more WAL can arrive (R6)."""

from appliance.cluster.archive_replay.sources import last_replay, replayed_timeline
from appliance.cluster.config import Policy
from appliance.cluster.state import ClusterState
from appliance.cluster.values import Position, Vote
from appliance.ha.agent.stop import delays_election
from appliance.ha.model.actions import Decision, StopMode, StopPostgres
from appliance.ha.model.activity import is_working
from appliance.ha.model.disk.directory_kind import DirectoryKind
from appliance.ha.model.disk.rebuild import Way
from appliance.ha.model.observation import Observation
from appliance.ha.model.predicates import is_writable, needs_rebuild, same_cluster

REPLAY_GRACE_S = 0.3
"""A standby that keeps up has replayed everything by then. One that has not votes with its flushed position."""
REPLAY_IDLE_S = 1.0
"""A startup process that has used no CPU time for this long has replayed all local WAL."""
NO_SQL_S = 5.0
"""Long enough that a standby which is only busy is not restarted."""


def cast_vote(state: ClusterState, observation: Observation) -> Vote | None:
    """Return this node's vote in the open election, or None while a condition of R6 does not hold."""
    election = state.election
    if election is None or observation.notes.pledge != election.number or observation.promised_left_s > 0:
        return None
    if (
        observation.directory.kind is not DirectoryKind.CLUSTER
        or not same_cluster(state, observation)
        or needs_rebuild(state, observation)
    ):
        return None
    position = _final_position(state, observation)
    return (
        None
        if position is None
        else Vote(election.number, observation.me.name, observation.directory.incarnation, position)
    )


def _final_position(state: ClusterState, observation: Observation) -> Position | None:
    instance = observation.instance
    if instance is None:
        return observation.wal_end
    if not instance.detached:
        return None
    if instance.replayed_all:
        return Position(instance.timeline, instance.lsn)
    if observation.electing_s < REPLAY_GRACE_S or _may_be_fetching(state, observation):
        return None
    return Position(instance.timeline, instance.lsn) if instance.received_whole else observation.wal_end


def _may_be_fetching(state: ClusterState, observation: Observation) -> bool:
    """Return whether a restore_command from before the pledge may still be running."""
    busy = (
        observation.instance is not None and observation.instance.in_recovery and not observation.instance.replay_waits
    )
    replay = last_replay(state)
    has_replayed = replay is not None and replay.member == observation.me.name
    return busy and (observation.notes.way is Way.ARCHIVE or has_replayed) and not observation.started_detached


def replay_pending(observation: Observation) -> bool:
    """Return whether a promotion would have to wait for replay, or proceed without SQL."""
    return observation.instance is None or not observation.instance.replayed_all


def not_promotable(observation: Observation) -> str:
    """Explain why a node that votes from its WAL files must not win yet; empty if it may."""
    if observation.postmaster is None or observation.postmaster.dead:
        return "PostgreSQL is not running"
    if observation.instance is None and observation.replay_still_s < REPLAY_IDLE_S:
        return "PostgreSQL is still in recovery and accepts no connections"
    return ""


def restart_detached(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Restart a standby that answers no SQL: only a start without an upstream proves that no more WAL arrives (R6)."""
    if replayed_timeline(state, observation.me.name, observation.notes.pledge) is not None:
        return None
    if state.election is not None and observation.electing_s >= NO_SQL_S and _may_be_fetching(state, observation):
        reason = "PostgreSQL may be waiting for the archive during an election: restarting it without an upstream"
        return Decision(reason, (StopPostgres(StopMode.KILL),))
    if (
        observation.postmaster is None
        or observation.instance is not None
        or is_writable(observation)
        or observation.started_detached
    ):
        return None
    if state.election is None or min(observation.electing_s, observation.unseen_s) < NO_SQL_S:
        return None
    if is_working(observation.activity, NO_SQL_S) and not delays_election(observation):
        return None  # a restart would repeat its recovery
    reason = "PostgreSQL does not respond to SQL during an election: restarting it without an upstream"
    return Decision(reason, (StopPostgres(StopMode.KILL),))
