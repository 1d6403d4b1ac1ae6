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


def promote(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Promote last: only with the lease, the synchronous set, the connection gate and the vote's WAL (R5, R14)."""
    appointment, instance = may_resume(state, observation), observation.instance
    if appointment is None or appointment.opened or (instance is not None and not instance.in_recovery):
        return None
    if instance is None and (observation.wal_end is None or observation.postmaster is None):
        return _await_answer(appointment, observation, policy)
    if observation.directory.incarnation != appointment.incarnation or observation.directory.reverted:
        return fencing.let_go(appointment, f"the data directory is not the one that voted in epoch {appointment.epoch}")
    # The history file is written before any WAL of the new timeline.
    begun = appointment.timeline in observation.switch or (
        instance is not None and instance.timeline >= appointment.timeline
    )
    if begun and observation.promoting_s is None:
        return fencing.let_go(
            appointment,
            f"PostgreSQL was already promoted to timeline {appointment.timeline}, but restarted as a standby",
        )
    name = f"elected primary of epoch {appointment.epoch}"
    if instance is not None and not _has_loaded(
        state, observation, instance
    ):  # needs no lease, so it overlaps that request
        return Decision(f"{name}: loading its synchronous set", (ApplySettings(),))
    if not holds_lease(state, observation, policy):
        return Decision(f"{name}: waiting for the lease")
    preparing = (
        _prepare_without_sql(appointment, observation)
        if instance is None
        else _prepare(appointment, observation, instance)
    )
    return preparing or _signal(appointment, observation)


def _await_answer(appointment: Appointment, observation: Observation, policy: Policy) -> Decision | None:
    """Give a promotion its own timeout, because the server may have been unresponsive long before it."""
    if observation.promoting_s is None or observation.promoting_s > policy.primary_start_timeout_s:
        return None
    return Decision(f"promoting to timeline {appointment.timeline} ({observation.promoting_s:.1f} s)")


def _has_loaded(state: ClusterState, observation: Observation, instance: InstanceSeen) -> bool:
    return instance.sync_version == state.sync_now.version and instance.admits is connection_gate.admits(
        state, observation
    )


def _prepare(appointment: Appointment, observation: Observation, instance: InstanceSeen) -> Decision | None:
    name = f"elected primary of epoch {appointment.epoch}"
    if (instance.timeline, instance.lsn) < (
        appointment.start.timeline,
        appointment.start.lsn,
    ) and instance.replay_waits:
        return Decision(f"{name}: waiting for its WAL to reach the position that it voted with")
    if instance.replayed_lsn >= appointment.start.lsn and instance.timeline >= appointment.start.timeline:
        return None
    if observation.replay_still_s >= REPLAY_STUCK_S and not is_working(observation.activity, REPLAY_STUCK_S):
        return Decision(f"{name}: replay is stuck, restarting PostgreSQL", (StopPostgres(StopMode.KILL),))
    return Decision(f"{name}: replaying WAL up to {format_lsn(appointment.start.lsn)}", (FreeReplay(),))


def _prepare_without_sql(appointment: Appointment, observation: Observation) -> Decision | None:
    """Prepare the promotion of a standby that answers no SQL.

    A reload cannot be verified here, and need not be. The server was started with a synchronous set that no standby or
    only the right ones satisfy, and a closed gate loads even when the other files do not.
    """
    name = f"elected primary of epoch {appointment.epoch}"
    if observation.wal_end is None or observation.wal_end < appointment.start:
        return Decision(f"{name}: waiting for its WAL to reach the position that it voted with")
    if observation.promoting_s is None and observation.replay_still_s < REPLAY_IDLE_S:
        return Decision(f"{name}: waiting for WAL replay to finish")
    if observation.told_admits is not False:
        return Decision(f"{name}: closing the connection gate before a promotion without SQL", (ApplySettings(),))
    return None


def _signal(appointment: Appointment, observation: Observation) -> Decision:
    if observation.promoting_s is not None and observation.promoting_s < _PROMOTE_AGAIN_S:
        return Decision(f"promoting to timeline {appointment.timeline} ({observation.promoting_s:.1f} s)")
    if observation.not_promoted is not None and observation.not_promoted.epoch == appointment.epoch:
        return fencing.let_go(appointment, f"pre_promote refused the promotion: {observation.not_promoted.error}")
    return Decision(
        f"elected primary of epoch {appointment.epoch}: promoting", (Promote(appointment.epoch, appointment.timeline),)
    )


def record_promotion(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Record where the old timeline ended; standbys follow only after that (R14).

    Their slots are created first if possible; nothing waits for that.
    """
    appointment, instance = may_resume(state, observation), observation.instance
    if appointment is None or appointment.opened or instance is None or instance.in_recovery:
        return None
    if instance.timeline != appointment.timeline:
        reason = f"promoted to timeline {instance.timeline} instead of the assigned timeline {appointment.timeline}"
        return Decision(reason, (StopPostgres(StopMode.IMMEDIATE),))
    left = observation.switch.get(appointment.timeline)
    if left is None:
        return Decision(f"reading the history file of timeline {appointment.timeline}")
    if left.lsn < appointment.start.lsn:
        # On its newer timeline this directory would win the next election without the missing WAL.
        reason = (
            f"recovery ended at {format_lsn(left.lsn)}, before the voted position {format_lsn(appointment.start.lsn)}"
        )
        return Decision(reason, (ForgetIncarnation(), StopPostgres(StopMode.IMMEDIATE)))
    before = tuple(ended for heir, ended in sorted(observation.switch.items()) if heir < appointment.timeline)
    command = Promoted(
        appointment.epoch,
        observation.me.name,
        appointment.timeline,
        left.timeline,
        left.lsn,
        observation.wall_time,
        before,
    )
    created = slots.before_opening(state, observation, policy)
    roles = (MendRoles(),) if appointment.ends_standby else ()  # the standbys log in with them from now on
    actions = (SettleHistory(appointment.timeline), *roles, *created, Propose(command))
    return Decision(f"promoted to timeline {appointment.timeline}", actions)
