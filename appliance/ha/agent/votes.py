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


def cast_vote(state: ClusterState, seen: Observation) -> Vote | None:
    """Return this node's vote in the open election, or None while a condition of R6 does not hold."""
    election = state.election
    if election is None or seen.notes.pledge != election.number or seen.promised_left_s > 0:
        return None
    if seen.directory.kind is not DirectoryKind.CLUSTER or not same_cluster(state, seen) or needs_rebuild(state, seen):
        return None
    position = _final_position(state, seen)
    return None if position is None else Vote(election.number, seen.me.name, seen.directory.incarnation, position)


def _final_position(state: ClusterState, seen: Observation) -> Position | None:
    instance = seen.instance
    if instance is None:
        return seen.wal_end
    if not instance.detached:
        return None
    if instance.replayed_all:
        return Position(instance.timeline, instance.lsn)
    if seen.electing_s < REPLAY_GRACE_S or _may_be_fetching(state, seen):
        return None
    return Position(instance.timeline, instance.lsn) if instance.received_whole else seen.wal_end


def _may_be_fetching(state: ClusterState, seen: Observation) -> bool:
    """Return whether a restore_command from before the pledge may still be running."""
    busy = seen.instance is not None and seen.instance.in_recovery and not seen.instance.replay_waits
    replay = last_replay(state)
    has_replayed = replay is not None and replay.member == seen.me.name
    return busy and (seen.notes.way is Way.ARCHIVE or has_replayed) and not seen.started_detached


def replay_pending(seen: Observation) -> bool:
    """Return whether a promotion would have to wait for replay, or proceed without SQL."""
    return seen.instance is None or not seen.instance.replayed_all


def not_promotable(seen: Observation) -> str:
    """Explain why a node that votes from its WAL files must not win yet; empty if it may."""
    if seen.postmaster is None or seen.postmaster.dead:
        return "PostgreSQL is not running"
    if seen.instance is None and seen.replay_still_s < REPLAY_IDLE_S:
        return "PostgreSQL is still in recovery and accepts no connections"
    return ""


def restart_detached(state: ClusterState, seen: Observation, policy: Policy) -> Decision | None:
    """Restart a standby that answers no SQL: only a start without an upstream proves that no more WAL arrives (R6)."""
    if replayed_timeline(state, seen.me.name, seen.notes.pledge) is not None:
        return None
    if state.election is not None and seen.electing_s >= NO_SQL_S and _may_be_fetching(state, seen):
        reason = "PostgreSQL may be waiting for the archive during an election: restarting it without an upstream"
        return Decision(reason, (StopPostgres(StopMode.KILL),))
    if seen.postmaster is None or seen.instance is not None or is_writable(seen) or seen.started_detached:
        return None
    if state.election is None or min(seen.electing_s, seen.unseen_s) < NO_SQL_S:
        return None
    if is_working(seen.activity, NO_SQL_S) and not delays_election(seen):
        return None  # a restart would repeat its recovery
    reason = "PostgreSQL does not respond to SQL during an election: restarting it without an upstream"
    return Decision(reason, (StopPostgres(StopMode.KILL),))
