"""The rules that stop a primary (R4, R5, R11). Those that fence it come early in RULES."""

from appliance.cluster.causes import PrimaryStop, StopCause
from appliance.cluster.commands import Release, ReleaseWithCause
from appliance.cluster.config import Policy
from appliance.cluster.records import OperationKind, Phase
from appliance.cluster.state import ClusterState
from appliance.cluster.values import UNENDED, Appointment, LeaseStatus, Position
from appliance.ha.agent.startup import cannot_be_primary, clean_end
from appliance.ha.agent.stop import HANGS, KILLED_WAIT_S, checkpoint_first, stop
from appliance.ha.model.actions import (
    Decision,
    EndStray,
    ForgetIncarnation,
    NoteFenced,
    Propose,
    StopMode,
    StopPostgres,
)
from appliance.ha.model.activity import Work, progresses
from appliance.ha.model.observation import Observation
from appliance.ha.model.predicates import (
    appointed,
    behind,
    crash_loop,
    is_writable,
    may_resume,
    needs_lease,
    owns_directory,
    restarts_in_place,
    started_on_request,
    was_given,
)


def fence_newer_epoch(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Stop a primary immediately when its epoch is over (R5).

    Protects: at most one writable primary. The node has learned that another member was elected, that an election was
    opened, or that its lease was revoked, so it need not wait for its own deadline.
    """
    if not is_writable(observation) or state.appointment is None or may_resume(state, observation) is not None:
        return None
    appointment = appointed(state, observation)
    all_killed = (
        observation.postmaster is not None
        and observation.postmaster.dead
        and (observation.killed_s or 0.0) > KILLED_WAIT_S
    )
    if appointment is not None and appointment.unguarded and state.lease in UNENDED and all_killed:
        return release_after_stop(state, observation, appointment, "a paused primary's lease does not expire")
    reason = f"epoch {state.appointment.epoch} belongs to {state.appointment.node}, and its lease is {state.lease}"
    stops = StopPostgres(StopMode.IMMEDIATE)
    taken = observation.instance.timeline if observation.instance is not None else 0
    if appointed(state, observation) is None and taken and not was_given(state, observation, taken):
        # It was promoted manually. The cluster may assign that timeline to another member before it learns of this, and
        # R14 would then mistake this node's WAL for that member's.
        return Decision(
            f"no longer the primary, stopping PostgreSQL: {reason}; timeline {taken} was not assigned to this node",
            (stops, ForgetIncarnation()),
        )
    return Decision(f"no longer the primary, stopping PostgreSQL: {reason}", (stops,))


def end_stray(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Stop a PostgreSQL whose guard died, because it cannot be fenced (R4). It is restarted under a new guard."""
    pid = observation.directory.stray_pid
    if not pid or not owns_directory(state, observation):
        return None
    tolerable = observation.directory.standby_signal or 0 < observation.notes.epoch == observation.notes.unguarded_epoch
    if tolerable and behind(state, observation) is not None:
        return None  # the part of the log that is not applied yet may hold a pause (R17.3)
    return Decision(f"stopping postmaster {pid}, which runs without a guard", (EndStray(pid),))


def fence_without_lease(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Stop a primary that could not renew its lease, before the lease can expire (R4).

    Protects: at most one writable primary. The node process acts at 60 % of ttl. The guard does the same just before
    the lease expires, even if the node process has crashed or hung.
    """
    appointment, lease = may_resume(state, observation), observation.lease
    if not is_writable(observation) or appointment is None or not needs_lease(appointment, observation):
        return None
    # A node process that has just started has had no time to renew. Until then the guard's deadline is enough.
    starting = observation.contact_s is None or (lease is not None and lease.adopted)
    enough_s = policy.guard_margin_s if starting else policy.fence_below_s
    if lease is not None and lease.epoch == appointment.epoch and lease.left_s > enough_s:
        return None
    left = f"{lease.left_s:.1f} s of lease left" if lease is not None else "no lease"
    # Stop first: a disk that cannot store the local state must not keep PostgreSQL running.
    actions = (StopPostgres(StopMode.IMMEDIATE), NoteFenced(appointment.epoch))
    return Decision(f"cannot renew the lease: stopping the primary with {left}", actions)


def fence_reverted(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Stop a primary that went back in time (R13b). Its standbys are ahead and would confirm WAL that they lack."""
    appointment = may_resume(state, observation)
    if appointment is None or not is_writable(observation) or not observation.directory.reverted:
        return None
    reason = "the primary has less WAL than it had before"
    return Decision(reason, (StopPostgres(StopMode.IMMEDIATE), NoteFenced(appointment.epoch)))


def give_back_after_fence(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Release an epoch in which this node was fenced; it is never resumed (R4).

    Without a quorum, the node may first start read-only.
    """
    appointment = appointed(state, observation)
    if appointment is None or state.lease not in UNENDED or appointment.epoch > observation.notes.fenced_epoch:
        return None
    if observation.contact_s is None or observation.contact_s > policy.failure_timeout_s:
        return None
    if is_writable(observation) or observation.stopping_s is not None:
        return None
    return let_go(
        appointment,
        f"{appointment.node} stopped being primary in epoch {appointment.epoch}",
        clean_end(state, observation),
    )


def crashed(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Release the lease immediately when a primary crashes and its standbys have every commit (R11).

    A primary without synchronous standbys restarts in place, because no other member could be elected.
    """
    appointment, postmaster = may_resume(state, observation), observation.postmaster
    if (
        appointment is None
        or not appointment.opened
        or observation.contact_s is None
        or (postmaster is not None and not postmaster.dead)
    ):
        return None
    if not state.synchronous or state.sync_now.wanted.k == 0 or state.running_operation() is not None:
        return None
    if restarts_in_place(state, observation) or started_on_request(state, observation):
        return None
    if state.pause is not None and state.turn(appointment.node, OperationKind.RESTART) is not None:
        return None  # the restart has killed it, and no election would follow (R17)
    restart_failed = (
        observation.failed_start is not None and observation.failed_start.in_a_row > 1
    )  # the crash counts as the first
    if (
        crash_loop(observation)
        and (postmaster is None or observation.answer_age_s <= KILLED_WAIT_S)
        and not restart_failed
    ):
        return None  # the cause follows the primary role, so another failover would only add a timeline
    cause = (
        observation.failed_start.error
        if observation.failed_start is not None and observation.failed_start.crashed
        else ""
    )
    reason = f"PostgreSQL ended on {appointment.node}{cause and f' ({cause})'}"
    if postmaster is None:
        return _let_go_after(appointment, PrimaryStop(StopCause.CRASH), reason)
    return Decision(f"{reason}: {HANGS}", (NoteFenced(appointment.epoch),))


def without_watchdog(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Release the lease instead of becoming primary if a required watchdog does not work (R4).

    A running primary continues and reports the problem.
    """
    appointment, watchdog = may_resume(state, observation), observation.watchdog
    if appointment is None or watchdog is None or not watchdog.keeps_from_promotion or observation.contact_s is None:
        return None
    stands_by = (
        observation.instance is not None and observation.instance.in_recovery and observation.promoting_s is None
    )
    if observation.postmaster is not None and not stands_by:
        return None
    return let_go(
        appointment,
        f"{appointment.node} cannot be primary because its required watchdog does not work: {watchdog.problem}",
    )


def hand_over(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Run the old primary's part of a switchover: a fast shutdown, then the release of the lease.

    A fast shutdown sends the last WAL record to every standby. The lease is kept until PostgreSQL is down, because no
    other member may accept writes before that (R10).
    """
    operation, appointment = state.running_operation(), appointed(state, observation)
    if operation is None or appointment is None or state.lease is not LeaseStatus.HELD:
        return None
    if operation.source != appointment.node or operation.epoch != appointment.epoch:
        return None
    name = f"{operation.kind} {operation.id}"
    if operation.phase is Phase.REQUESTED and is_writable(observation):
        can_be_cut_short = operation.kind is OperationKind.FAILOVER and observation.successors
        return None if can_be_cut_short else checkpoint_first(observation, operation.id, name)
    if operation.phase is not Phase.STOPPING:
        return None
    if observation.postmaster is None:
        return release_after_stop(state, observation, appointment, name)
    return stop(state, observation, policy, f"{name} to {operation.target or 'the best standby'}")


def release_after_stop(
    state: ClusterState,
    observation: Observation,
    appointment: Appointment,
    name: str,
    cause: StopCause = StopCause.OTHER,
) -> Decision:
    end, killed = (
        clean_end(state, observation),
        observation.killed and f"; PostgreSQL was killed because {observation.killed}",
    )
    how = "cleanly" if end else "without a shutdown checkpoint"
    return _let_go_after(
        appointment, PrimaryStop(cause, observation.killed), f"{name}: {appointment.node} stopped {how}{killed}", end
    )


def give_up(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Allow a failover when the primary cannot restart, or does not respond for primary_start_timeout (R11)."""
    appointment = may_resume(state, observation)
    if appointment is None or observation.contact_s is None:
        return None
    problem = cannot_be_primary(state, observation) if observation.postmaster is None else None
    if appointment.opened and observation.instance is not None and observation.instance.in_recovery:
        return let_go(
            appointment, f"{appointment.node} was the primary of epoch {appointment.epoch}, but now runs as a standby"
        )
    in_time = observation.answer_age_s <= policy.primary_start_timeout_s or started_on_request(state, observation)
    if problem is None and (observation.instance is not None or in_time or may_go_on(state, observation, policy)):
        return None
    reason = problem or f"PostgreSQL has not responded for {observation.answer_age_s:.0f} s"
    if observation.postmaster is not None:
        return Decision(
            f"{reason}: stopping PostgreSQL", (StopPostgres(StopMode.IMMEDIATE), NoteFenced(appointment.epoch))
        )
    return let_go(appointment, reason)


def may_go_on(state: ClusterState, observation: Observation, policy: Policy) -> bool:
    """Return whether an elected primary's work may outlast primary_start_timeout.

    A failover replaces a slow recovery only if it loses nothing, or if the operator has set that timeout.
    """
    if observation.stopping_s is not None:
        return True
    if observation.activity is None or not progresses(observation.activity, policy.primary_start_timeout_s):
        return False
    lossless = state.synchronous and observation.activity.work is not Work.SHUTDOWN
    return not (observation.successors and (lossless or policy.start_timeout_set))


def _let_go_after(appointment: Appointment, how: PrimaryStop, reason: str, end: Position | None = None) -> Decision:
    """Act as `let_go`, and record how the primary stopped."""
    release = ReleaseWithCause(appointment.epoch, appointment.node, reason, end, stop=how)
    return Decision(reason, (NoteFenced(appointment.epoch), Propose(release)))


def let_go(appointment: Appointment, reason: str, end: Position | None = None) -> Decision:
    """Record on disk that this node's epoch is over, then release the lease. PostgreSQL must not be writable."""
    return Decision(
        reason, (NoteFenced(appointment.epoch), Propose(Release(appointment.epoch, appointment.node, reason, end)))
    )
