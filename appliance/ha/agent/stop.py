"""The one way to stop PostgreSQL outside fencing: checkpoints while it still serves, then a fast shutdown.

A shutdown is cut short only if it stands still, if a standby then takes over sooner without loss, or after a limit
that the operator has set. A kill empties the unlogged tables, and loses the asynchronous commits that are not flushed.
"""

import math
from collections.abc import Iterator, Mapping

from appliance.cluster import elections
from appliance.cluster.config import Policy
from appliance.cluster.records import OperationKind, Phase
from appliance.cluster.state import ClusterState
from appliance.cluster.values import Position
from appliance.frozen import replace
from appliance.ha.model.actions import Checkpoint, Decision, EndSessions, NoteFenced, StopMode, StopPostgres
from appliance.ha.model.activity import STALL_LIMIT_S, Activity, Work, describe_sessions, progresses
from appliance.ha.model.disk.slow_disk import why_slow
from appliance.ha.model.observation import Observation
from appliance.ha.model.predicates import is_writable, may_resume, wait_after_failed_checkpoint
from appliance.ha.model.reports import FRESH_S, ReportSeen
from appliance.ha.model.write_stop import stop_limit

BLOCKED_S = 5.0
"""A server whose processes neither run nor wait for a disk for this long waits for something that will not come."""
CLIENT_S = 3.0
"""How long a session may keep a standby from taking over. Only the end of the whole server ends it."""
WORKING_CLIENT_S = 600.0
"""How long a session that reads or writes may hold up a primary that no standby replaces. It may never exit."""
_EXITING_S = 1.0
"""While sessions exit at shorter intervals, the others may just be waiting for CPU time."""
_DRAIN_SHARE = 1 / 3
"""The part of a limited stop that open transactions in the poolers may use."""
KILLED_WAIT_S = 3.0
"""A process that is still there this long after SIGKILL is stuck in the kernel."""
HANGS = "one of its processes is stuck in the kernel, so the lease is no longer renewed"
_LAST_RECORD_S = 1.0
"""A streaming standby receives the last record of a shut-down primary in much less time."""
_CHECKPOINT_AGAIN_S = 10.0
"""Buffers get dirty again while a stop waits for other members."""


def checkpoint_first(observation: Observation, purpose: str, reason: str) -> Decision | None:
    """Start the next checkpoint or restartpoint before a stop, if one is due. Other rules run meanwhile."""
    if (
        observation.instance is None
        or observation.stopping_s is not None
        or observation.checkpointing
        or wait_after_failed_checkpoint(observation)
    ):
        return None
    if observation.checkpointed_operation == purpose and observation.checkpointed_s < _CHECKPOINT_AGAIN_S:
        return None
    kind = "restartpoint" if observation.instance.in_recovery else "checkpoint"
    again = f"; the last one failed: {observation.failed_checkpoint.error}" if observation.failed_checkpoint else ""
    return Decision(f"{reason}: running a {kind} to shorten the shutdown{again}", (Checkpoint(purpose, repeat=True),))


def is_checkpointed(observation: Observation, purpose: str) -> bool:
    """Return whether further checkpoints would not shorten the shutdown."""
    if observation.stopping_s is not None or observation.checkpointed_operation == purpose:
        return True
    if observation.checkpointing:
        return observation.activity is not None and not progresses(observation.activity)
    return wait_after_failed_checkpoint(observation) or observation.unseen_s > BLOCKED_S


def stop_after_checkpoints(
    state: ClusterState, observation: Observation, policy: Policy, reason: str, purpose: str
) -> Decision | None:
    if is_checkpointed(observation, purpose):
        return stop(state, observation, policy, reason)
    return checkpoint_first(observation, purpose, reason)


def stop(state: ClusterState, observation: Observation, policy: Policy, reason: str) -> Decision:
    """Start or continue a fast shutdown, which sends a primary's last WAL record to its standbys."""
    appointment, dead = (
        may_resume(state, observation),
        observation.postmaster is not None and observation.postmaster.dead,
    )
    if (
        appointment is not None
        and (dead or (observation.killed_s or 0.0) > KILLED_WAIT_S)
        and _can_be_replaced(state, observation)
    ):
        # Do not release the lease while a process is left, and do not wait for that process either.
        actions = (StopPostgres(StopMode.KILL), NoteFenced(appointment.epoch))
        return Decision(f"{reason}: PostgreSQL on {appointment.node} was killed, but {HANGS}", actions)
    if observation.stopping_s is None:
        limit = stop_limit(state) if appointment is not None else None
        drain_limit_s = _DRAIN_SHARE * limit.seconds if limit is not None else math.inf
        return Decision(f"{reason}: stopping PostgreSQL", (StopPostgres(StopMode.FAST, drain_limit_s=drain_limit_s),))
    if cause := why_kill(state, observation, policy):
        return Decision(f"{reason}: killing PostgreSQL because {cause}", (StopPostgres(StopMode.KILL, cause),))
    return await_stop(state, observation, reason)


def await_stop(state: ClusterState, observation: Observation, reason: str) -> Decision:
    """Wait for the shutdown, and terminate the sessions that hold it up."""
    activity = observation.activity
    sessions = () if activity is None else activity.clients
    # An upgrade keeps only the logical slots that were read to the end.
    if activity is not None and (not state.frozen or activity.stalled_s > STALL_LIMIT_S / 2):
        sessions += activity.consumers
    # After the shutdown checkpoint, the server would otherwise be killed for a client that does not confirm it.
    if activity is not None and observation.shut_down_s is not None:
        patience_s = _LAST_RECORD_S / 2 if _is_delivered(state, observation) else CLIENT_S
        sessions += activity.idle_consumers if observation.shut_down_s > patience_s else ()
    # A member cannot connect again, so it is given up only if it is not the one that needs the last WAL.
    if activity is not None and not _stops_cluster(state) and _successor_keeps_up(state, observation):
        sessions += activity.stuck_members
    if not sessions:
        return Decision(f"{reason}: waiting for PostgreSQL to stop")
    ending = EndSessions(tuple(session.pid for session in sessions))
    return Decision(f"{reason}: terminating {describe_sessions(sessions)} so that PostgreSQL can stop", (ending,))


def finish_stop(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Complete a shutdown once it has started, even if its reason no longer applies."""
    # A new node process knows of a shutdown only from PostgreSQL. A primary's other ones are left to give_up.
    inherited = observation.activity is not None and observation.activity.work is Work.SHUTDOWN
    restarts = inherited and (
        not is_writable(observation) or state.turn(observation.me.name, OperationKind.RESTART) is not None
    )
    if observation.postmaster is None or (observation.stopping_s is None and not restarts):
        return None
    return stop(state, observation, policy, "shutdown in progress")


def end_hung_recovery(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Restart a standby whose recovery hangs, once. A kill would not end a wait for WAL or for a disk."""
    activity, cause = observation.activity, f"its recovery made no progress for {STALL_LIMIT_S:g} s"
    if (
        activity is None
        or activity.work is not Work.RECOVERY
        or is_writable(observation)
        or observation.killed_in is Work.RECOVERY
    ):
        return None
    if progresses(activity) or activity.busy or activity.awaits_wal:
        return None
    return Decision(f"restarting PostgreSQL because {cause}", (StopPostgres(StopMode.KILL, cause, Work.RECOVERY),))


def why_kill(state: ClusterState, observation: Observation, policy: Policy) -> str:
    """Return why the shutdown in progress must be cut short, or an empty string."""
    cause = (
        _why_held(state, observation, policy)
        or _why_overdue(state, observation)
        or _why_stalled(state, observation, policy)
    )
    obstacles = ", and ".join(_obstacles(observation))
    return f"{cause}: {obstacles}" if cause and obstacles else cause


def _obstacles(observation: Observation) -> Iterator[str]:
    """Name the disk and the sessions that the shutdown waits for."""
    activity = observation.activity
    sessions = activity.holders if activity is not None else ()
    if slow := why_slow(observation.storage):
        yield slow
    elif activity is not None and activity.busy and not sessions and observation.shut_down_s is None:
        yield "it was still writing to the data directory"
    if sessions:
        yield f"it waited for {describe_sessions(sessions)}"


def _why_held(state: ClusterState, observation: Observation, policy: Policy) -> str:
    """Give up on a session when its time is up. One that stands still is left to `_why_stalled` until then."""
    activity = observation.activity
    if activity is None or not activity.clients:
        return ""
    limit_s = _client_limit_s(state, observation, activity)
    if policy.stop_timeout_set:
        limit_s = max(limit_s, policy.primary_stop_timeout_s)
    return "a session held up its shutdown" if (observation.stopping_s or 0.0) > limit_s else ""


def _client_limit_s(state: ClusterState, observation: Observation, activity: Activity) -> float:
    """Return how long sessions may hold up this shutdown. It is short only where a kill gains something."""
    if not is_writable(observation):
        # A standby has no unlogged rows and no commits of its own, but an upgrade needs its clean shutdown.
        return WORKING_CLIENT_S if state.frozen else BLOCKED_S
    if _stops_cluster(state):
        return WORKING_CLIENT_S  # a kill would also fail the operation
    if (operation := state.running_operation()) is not None:
        is_forced = state.synchronous and operation.kind is OperationKind.FAILOVER
        if not (is_forced or _has_lossless_successor(state, observation) or _successor_keeps_up(state, observation)):
            return WORKING_CLIENT_S
        return CLIENT_S if activity.stalled_s >= _EXITING_S else BLOCKED_S
    if (limit := stop_limit(state)) is not None:  # a restart with --max-stop
        return max(BLOCKED_S, limit.seconds)
    return STALL_LIMIT_S if _has_lossless_successor(state, observation) else WORKING_CLIENT_S


def _has_lossless_successor(state: ClusterState, observation: Observation) -> bool:
    """Return whether a standby with every synchronous commit would take over after a kill."""
    # The target of a switchover need not be a synchronous standby.
    has_successor = bool(observation.successors) or _successor_keeps_up(state, observation)
    return state.synchronous and has_successor and not _stops_cluster(state)


def _why_overdue(state: ClusterState, observation: Observation) -> str:
    """Keep the limit of a failover or of --max-stop, if a standby with every flushed commit can take over."""
    limit = stop_limit(state) if is_writable(observation) else None
    if limit is None or observation.drained_s + (observation.stopping_s or 0.0) <= limit.seconds:
        return ""
    if state.synchronous:
        can_take_over = _has_lossless_successor(state, observation)
    else:  # the election may have to wait for the lease to expire, so a kill would not keep --max-stop
        can_take_over = limit.is_failover and _successor_keeps_up(state, observation)
    return f"its shutdown took longer than {limit.source} allows" if can_take_over else ""


def _stops_cluster(state: ClusterState) -> bool:
    """Return whether an upgrade, a restore or a demotion stops the primary, so that no member is meant to take over."""
    return state.frozen or state.restore_in(Phase.STOPPING) is not None or state.standby is not None


def _successor_keeps_up(state: ClusterState, observation: Observation) -> bool:
    """Return whether one walsender has sent all WAL, and the next primary has received as much."""
    operation = state.running_operation()
    wanted = {operation.target} if operation is not None and operation.target else observation.successors
    return (
        observation.activity is not None
        and observation.activity.sent_all
        and not observation.caught_up.isdisjoint(wanted)
    )


def _why_stalled(state: ClusterState, observation: Observation, policy: Policy) -> str:
    stopping_s, activity, primary = observation.stopping_s or 0.0, observation.activity, is_writable(observation)
    stalled_s = stopping_s if activity is None else activity.standstill_s
    # A restore or an upgrade fails without a clean shutdown and a complete archive.
    must_be_clean = state.frozen or state.restore_in(Phase.STOPPING) is not None
    if primary and not must_be_clean and policy.stop_timeout_set and stopping_s > policy.primary_stop_timeout_s:
        return f"its shutdown took longer than primary_stop_timeout ({policy.primary_stop_timeout_s:g} s)"
    if not primary and delays_election(observation):
        return "its shutdown delayed the primary election"
    if primary and observation.shut_down_s is not None and not (must_be_clean and policy.archives):
        # `await_stop` terminates a client that does not confirm the last record, however late a poll finds it.
        has_idle_clients = activity is not None and bool(activity.idle_consumers)
        late = observation.shut_down_s > (BLOCKED_S if policy.archives or has_idle_clients else _LAST_RECORD_S)
        if min(stalled_s, observation.shut_down_s) > BLOCKED_S or (
            late and not must_be_clean and _is_delivered(state, observation)
        ):
            return "it waited for a standby or the archive after its shutdown checkpoint"
        return ""
    if activity is not None and activity.lacks_standby and not activity.busy and stalled_s > BLOCKED_S:
        return "its last commits had no standby to confirm them"
    harmless = not must_be_clean and (not primary or _has_lossless_successor(state, observation))
    limit_s = BLOCKED_S if harmless and not (activity is not None and activity.busy) else STALL_LIMIT_S
    if primary and policy.stop_timeout_set:
        limit_s = max(limit_s, policy.primary_stop_timeout_s)
    return f"its shutdown made no progress for {limit_s:g} s" if stalled_s > limit_s else ""


def delays_election(observation: Observation) -> bool:
    """Return whether killing this standby brings writes back sooner: it then votes from its WAL files (R6)."""
    left_s = observation.activity.left_s if observation.activity is not None else None
    ends_soon = left_s is not None and left_s < BLOCKED_S
    return (
        observation.vote_awaited
        and bool(observation.directory.incarnation)
        and observation.electing_s >= BLOCKED_S
        and not ends_soon
    )


def _can_be_replaced(state: ClusterState, observation: Observation) -> bool:
    return bool(observation.successors) or state.running_operation() is not None


def _is_delivered(state: ClusterState, observation: Observation) -> bool:
    """Return whether the next primary has the shutdown checkpoint."""
    if (operation := state.running_operation()) is not None and operation.target:
        return operation.target in observation.end_holders
    if not state.initialised or (
        operation is None and state.turn(observation.me.name, OperationKind.RESTART) is not None
    ):
        return True  # an adoption or a restart starts this server again
    return state.standby is None and bool(observation.end_holders & observation.successors)


def with_peers(
    observation: Observation, state: ClusterState, reports: Mapping[str, ReportSeen], reached_lsn: int
) -> Observation:
    """Add what the other members report. This member's WAL reaches at least `reached_lsn`."""
    directory = observation.directory
    if observation.stopping_s is not None and reached_lsn:
        streaming = (each.report for each in reports.values() if each.age_s <= FRESH_S and each.report.streaming)
        observation = replace(
            observation, caught_up=frozenset(report.node for report in streaming if report.lsn >= reached_lsn)
        )
    if observation.shut_down_s is not None and state.election is None:
        standbys = (s.report for s in reports.values() if s.report.in_recovery)
        holders = (r.node for r in standbys if r.timeline == directory.timeline and r.lsn > directory.checkpoint_lsn)
        return replace(observation, end_holders=frozenset(holders))
    if state.election is None or observation.instance is not None:
        return observation
    ready = (s.report.vote for s in reports.values() if s.age_s <= FRESH_S and not s.report.not_promotable)
    votes = (vote for vote in ready if vote is not None and vote.election == state.election.number)
    ahead = (vote.node for vote in votes if vote.position >= Position(directory.timeline, reached_lsn))
    return replace(observation, vote_awaited=any(elections.excluded(state, node) is None for node in ahead))
