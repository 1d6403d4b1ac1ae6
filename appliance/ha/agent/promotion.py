"""Promote the elected standby and record its new timeline (R5, R14)."""

from appliance.cluster.commands import Promoted
from appliance.cluster.config import Policy
from appliance.cluster.lsn import format_lsn
from appliance.cluster.state import ClusterState
from appliance.cluster.values import Appointment
from appliance.ha.agent import connection_gate, fencing
from appliance.ha.agent.votes import REPLAY_IDLE_S
from appliance.ha.model.actions import (
    ApplySettings,
    Decision,
    ForgetIncarnation,
    FreeReplay,
    MendRoles,
    Promote,
    Propose,
    SettleHistory,
    StopMode,
    StopPostgres,
)
from appliance.ha.model.activity import is_working
from appliance.ha.model.observation import InstanceSeen, Observation
from appliance.ha.model.predicates import holds_lease, may_resume
from appliance.ha.slots import physical as slots

_PROMOTE_AGAIN_S = 2.0
"""A promotion that shows no effect is signalled again after this time."""
REPLAY_STUCK_S = 5.0


def promote(state: ClusterState, seen: Observation, policy: Policy) -> Decision | None:
    """Promote last: only with the lease, the synchronous set, the connection gate and the vote's WAL (R5, R14)."""
    held, instance = may_resume(state, seen), seen.instance
    if held is None or held.opened or (instance is not None and not instance.in_recovery):
        return None
    if instance is None and (seen.wal_end is None or seen.postmaster is None):
        return _await_answer(held, seen, policy)
    if seen.directory.incarnation != held.incarnation or seen.directory.reverted:
        return fencing.let_go(held, f"the data directory is not the one that voted in epoch {held.epoch}")
    # The history file is written before any WAL of the new timeline.
    begun = held.timeline in seen.switch or (instance is not None and instance.timeline >= held.timeline)
    if begun and seen.promoting_s is None:
        return fencing.let_go(
            held, f"PostgreSQL was already promoted to timeline {held.timeline}, but restarted as a standby"
        )
    name = f"elected primary of epoch {held.epoch}"
    if instance is not None and not _has_loaded(state, seen, instance):  # needs no lease, so it overlaps that request
        return Decision(f"{name}: loading its synchronous set", (ApplySettings(),))
    if not holds_lease(state, seen, policy):
        return Decision(f"{name}: waiting for the lease")
    preparing = _prepare_without_sql(held, seen) if instance is None else _prepare(held, seen, instance)
    return preparing or _signal(held, seen)


def _await_answer(held: Appointment, seen: Observation, policy: Policy) -> Decision | None:
    """Give a promotion its own timeout, because the server may have been unresponsive long before it."""
    if seen.promoting_s is None or seen.promoting_s > policy.primary_start_timeout_s:
        return None
    return Decision(f"promoting to timeline {held.timeline} ({seen.promoting_s:.1f} s)")


def _has_loaded(state: ClusterState, seen: Observation, instance: InstanceSeen) -> bool:
    return instance.sync_version == state.sync_now.version and instance.admits is connection_gate.admits(state, seen)


def _prepare(held: Appointment, seen: Observation, instance: InstanceSeen) -> Decision | None:
    name = f"elected primary of epoch {held.epoch}"
    if (instance.timeline, instance.lsn) < (held.start.timeline, held.start.lsn) and instance.replay_waits:
        return Decision(f"{name}: waiting for its WAL to reach the position that it voted with")
    if instance.replayed_lsn >= held.start.lsn and instance.timeline >= held.start.timeline:
        return None
    if seen.replay_still_s >= REPLAY_STUCK_S and not is_working(seen.activity, REPLAY_STUCK_S):
        return Decision(f"{name}: replay is stuck, restarting PostgreSQL", (StopPostgres(StopMode.KILL),))
    return Decision(f"{name}: replaying WAL up to {format_lsn(held.start.lsn)}", (FreeReplay(),))


def _prepare_without_sql(held: Appointment, seen: Observation) -> Decision | None:
    """Prepare the promotion of a standby that answers no SQL.

    A reload cannot be verified here, and need not be. The server was started with a synchronous set that no standby or
    only the right ones satisfy, and a closed gate loads even when the other files do not.
    """
    name = f"elected primary of epoch {held.epoch}"
    if seen.wal_end is None or seen.wal_end < held.start:
        return Decision(f"{name}: waiting for its WAL to reach the position that it voted with")
    if seen.promoting_s is None and seen.replay_still_s < REPLAY_IDLE_S:
        return Decision(f"{name}: waiting for WAL replay to finish")
    if seen.told_admits is not False:
        return Decision(f"{name}: closing the connection gate before a promotion without SQL", (ApplySettings(),))
    return None


def _signal(held: Appointment, seen: Observation) -> Decision:
    if seen.promoting_s is not None and seen.promoting_s < _PROMOTE_AGAIN_S:
        return Decision(f"promoting to timeline {held.timeline} ({seen.promoting_s:.1f} s)")
    if seen.not_promoted is not None and seen.not_promoted.epoch == held.epoch:
        return fencing.let_go(held, f"pre_promote refused the promotion: {seen.not_promoted.error}")
    return Decision(f"elected primary of epoch {held.epoch}: promoting", (Promote(held.epoch, held.timeline),))


def record_promotion(state: ClusterState, seen: Observation, policy: Policy) -> Decision | None:
    """Record where the old timeline ended; standbys follow only after that (R14).

    Their slots are created first if possible; nothing waits for that.
    """
    held, instance = may_resume(state, seen), seen.instance
    if held is None or held.opened or instance is None or instance.in_recovery:
        return None
    if instance.timeline != held.timeline:
        reason = f"promoted to timeline {instance.timeline} instead of the assigned timeline {held.timeline}"
        return Decision(reason, (StopPostgres(StopMode.IMMEDIATE),))
    left = seen.switch.get(held.timeline)
    if left is None:
        return Decision(f"reading the history file of timeline {held.timeline}")
    if left.lsn < held.start.lsn:
        # On its newer timeline this directory would win the next election without the missing WAL.
        reason = f"recovery ended at {format_lsn(left.lsn)}, before the voted position {format_lsn(held.start.lsn)}"
        return Decision(reason, (ForgetIncarnation(), StopPostgres(StopMode.IMMEDIATE)))
    before = tuple(ended for heir, ended in sorted(seen.switch.items()) if heir < held.timeline)
    command = Promoted(held.epoch, seen.me.name, held.timeline, left.timeline, left.lsn, seen.wall_time, before)
    created = slots.before_opening(state, seen, policy)
    roles = (MendRoles(),) if held.ends_standby else ()  # the standbys log in with them from now on
    actions = (SettleHistory(held.timeline), *roles, *created, Propose(command))
    return Decision(f"promoted to timeline {held.timeline}", actions)
