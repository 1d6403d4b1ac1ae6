"""Rules for disks that hang or fill up, and for a postmaster that accepts no more connections."""

from appliance.cluster.config import Policy
from appliance.cluster.config_parsers import ConfigError, size_bytes
from appliance.cluster.defaults import WAL_KEEP_SIZE
from appliance.cluster.state import ClusterState
from appliance.cluster.values import Appointment
from appliance.frozen import replace
from appliance.ha.agent.fencing import let_go
from appliance.ha.agent.stop import stop
from appliance.ha.model.actions import (
    ApplySettings,
    Checkpoint,
    Decision,
    NoteFenced,
    StopMode,
    StopPostgres,
)
from appliance.ha.model.activity import Work, progresses
from appliance.ha.model.disk.storage import (
    MIB,
    ROOM,
    Room,
    hangs,
    hung_after_s,
    least_room,
    level,
    room,
    why_stalled,
    with_queueing,
)
from appliance.ha.model.observation import Observation
from appliance.ha.model.predicates import is_writable, may_resume, wait_after_failed_checkpoint

_USELESS_RESTART_S = 3600.0
"""The pause after a start that has not made logins work."""
_RELEASED_BYTES = 64 * MIB
"""One checkpoint is run for each such amount of released WAL."""


def give_up_stalled(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """End the epoch of a primary whose disk hangs or whose postmaster is stuck, if another member can take over.

    In doubt the primary stays, because stopping it would not restore service sooner. PostgreSQL is signalled before the
    local state is written, since that file may be on the same disk and hang too. In that case nothing renews the lease,
    and the guard enforces its deadline.
    """
    appointment = may_resume(state, observation)
    if appointment is None or observation.postmaster is None:
        return None
    stopping = (
        observation.activity is not None
        and observation.activity.work is Work.SHUTDOWN
        and observation.activity.done_bytes > 0
    )
    if stopping and progresses(observation.activity, hung_after_s(policy)):
        return None
    reason = _why_give_up(appointment, observation, policy, hung_after_s(policy))
    return None if reason is None else Decision(reason, (StopPostgres(StopMode.KILL), NoteFenced(appointment.epoch)))


def pass_on(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Release the lease as soon as the disk hangs on an elected node that is not promoted yet and has nothing to
    lose."""
    appointment, instance = may_resume(state, observation), observation.instance
    if (
        appointment is None
        or appointment.opened
        or instance is None
        or not instance.in_recovery
        or observation.promoting_s is not None
    ):
        return None
    observation = replace(
        observation, storage=with_queueing(observation.storage)
    )  # a busy disk postpones the promotion too
    reason = (
        _why_give_up(appointment, observation, policy, policy.failure_timeout_s) if hangs(observation, policy) else None
    )
    return None if reason is None else let_go(appointment, reason)


def _why_give_up(appointment: Appointment, observation: Observation, policy: Policy, after_s: float) -> str | None:
    if not observation.successors or not _just_renewed(observation, appointment, policy):
        return None
    reason = why_stalled(observation.storage, after_s)
    return None if reason is None else f"{reason}; {', '.join(sorted(observation.successors))} could take over"


def _just_renewed(observation: Observation, appointment: Appointment, policy: Policy) -> bool:
    """Return whether the members' reports are fresh. They arrive with each lease renewal.

    `contact_s` cannot be used: it counts what was applied locally, and nothing is applied while the journal is on the
    hung disk. In failsafe mode (R16) there is no quorum to elect another primary.
    """
    lease = observation.lease
    if lease is None or lease.epoch != appointment.epoch or observation.vouched_by is not None:
        return False
    return policy.lease_s - lease.left_s <= policy.failure_timeout_s


def await_disk(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Start nothing on a hung disk, because the node process would block in the kernel too."""
    if observation.postmaster is not None or not hangs(observation, policy):
        return None
    reason = why_stalled(observation.storage, policy.failure_timeout_s)
    return Decision(f"{reason}: waiting for the disk before starting PostgreSQL")


def end_stuck(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Kill a standby whose postmaster is stuck. It would never stop receiving WAL, so it could not vote (R6).

    This happens only during an election. Until then the standby serves its existing connections.
    """
    storage = observation.storage
    if state.election is None or observation.postmaster is None or is_writable(observation) or storage is None:
        return None
    if storage.door_stalled_s <= policy.failure_timeout_s or hangs(observation, policy):
        return None
    reason = why_stalled(storage, policy.failure_timeout_s)
    return Decision(f"{reason}: killing PostgreSQL so that this node can vote", (StopPostgres(StopMode.KILL),))


def restart_for_logins(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Restart a server that has lost shared memory. A primary gets here only if no other member can take over."""
    failed = observation.storage.logins if observation.storage is not None else None
    if (
        observation.postmaster is None
        or failed is None
        or not failed.needs_restart
        or failed.seconds <= hung_after_s(policy)
    ):
        return None
    if observation.postmaster.age_s < (_USELESS_RESTART_S if failed.never_worked else 3 * hung_after_s(policy)):
        return None
    reason = f"every login fails ({failed.error})"
    return stop(state, observation, policy, reason)


def refuse_writes(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Switch to read-only before the disk is full. A primary or standby that cannot write WAL crashes.

    Only the default for new transactions changes, so an operator can still free space after `SET
    default_transaction_read_only TO off`.
    """
    instance = observation.instance
    if instance is None:
        return None
    wanted = room(observation.storage, Room(instance.refuses_writes))
    if wanted.refuses_writes == instance.refuses_writes:
        return None
    what = "making new transactions read-only" if wanted.refuses_writes else "allowing writes again"
    return Decision(f"{least_room(observation.storage)}: {what}", (ApplySettings(),))


def remove_wal(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Run a checkpoint on a primary with little free space when slots or the archive have released WAL.

    Only a checkpoint removes WAL, and a primary that refuses writes would not run one for a long time.
    """
    instance = observation.instance
    if instance is None or instance.in_recovery or level(observation.storage, policy) == ROOM:
        return None
    busy = any(operation.task is None for operation in state.under_way)  # they wait for a checkpoint of their own
    if busy or observation.checkpointing or wait_after_failed_checkpoint(observation):
        return None
    needed_lsn = instance.lsn - max(instance.slot_wal.values(), default=0)
    if observation.archived is not None:
        needed_lsn = min(needed_lsn, observation.archived.lsn)
    # While it accepts writes, only WAL that the last checkpoint would have removed is worth another one.
    surplus_lsn = min(needed_lsn, instance.redo_lsn - _kept_bytes(policy))
    if not instance.refuses_writes and not 0 < instance.oldest_lsn <= surplus_lsn - _RELEASED_BYTES:
        return None
    purpose = f"removing WAL before {needed_lsn // _RELEASED_BYTES}"
    if observation.checkpointed_operation == purpose:
        return None
    return Decision(f"{least_room(observation.storage)}: running a checkpoint to remove WAL", (Checkpoint(purpose),))


def _kept_bytes(policy: Policy) -> int:
    """Return wal_keep_size, whose default unit is MB."""
    text = policy.parameters_of(in_recovery=False).get("wal_keep_size", WAL_KEEP_SIZE).strip()
    try:
        return size_bytes("", f"{text}MB" if text.isdecimal() else text)
    except ConfigError:
        return 0
