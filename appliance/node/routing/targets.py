"""Decide where clients are routed, as pure functions of this node's status (docs/decisions/0027)."""

from appliance.cluster.config import policy_in_force
from appliance.cluster.joint.roles import drains
from appliance.cluster.records import OperationKind, Phase
from appliance.cluster.sites.roles import yields
from appliance.cluster.standby.values import StandbyStage
from appliance.cluster.state import ClusterState
from appliance.cluster.values import LeaseStatus
from appliance.config.sections import PgbouncerSection
from appliance.frozen import frozen
from appliance.ha.model.activity import Work, progresses
from appliance.ha.model.lag import LAG_LIMIT_S
from appliance.ha.model.pooling.session_module import SessionModuleSeen
from appliance.node.routing.sessions import Sessions, marker_mode
from appliance.status.current import CurrentStatus


@frozen
class Destination:
    epoch: int
    address: str
    """host:port of PostgreSQL"""
    refuses_writes: bool = False
    sessions: Sessions | None = None
    """None: unknown; a guess could change the pool mode, which disconnects the clients"""


NOWHERE = Destination(0, "")
"""Clients should try another host."""


def primary_address_s(status: CurrentStatus) -> float:
    """Return for how many seconds this node may hold the primary's address: until another could be elected."""
    if not status.writable:
        return 0.0
    policy, snapshot, left_s = status.policy, status.snapshot, status.lease_left_s
    if status.state.pause is not None or not left_s:  # R17: no election is held
        return policy.ttl_s
    guarded_s = left_s - policy.guard_margin_s
    if policy.fencing == "lease" or snapshot.report.restarting or snapshot.observation.vouched_by:
        return guarded_s
    # R9: an election does not wait for the lease.
    return min(guarded_s, policy.failure_timeout_s - (policy.lease_s - left_s))


def replica_address_s(status: CurrentStatus, address: str) -> float:
    """Return for how many seconds this node may hold the read address: until it could count as unreachable."""
    if status.contact_s is None or reader(status, address) != status.me:
        return 0.0
    return status.policy.failure_timeout_s - status.contact_s if status.standby or status.writable else 0.0


def reader(status: CurrentStatus, address: str) -> str | None:
    """Choose the member for the read address: a standby, or the primary if there is none.

    The standby that has the address keeps it, because moving it breaks connections. It loses the address when its
    data are stale, and gets it back only well below that limit.
    """
    state = status.state
    ranked = [
        (address not in seen.report.addresses, not seen.report.streaming, name)
        for name, seen in status.heard().items()
        if name != state.primary
        and seen.report.in_recovery
        and not seen.report.ending
        and state.members[name].serves_reads
        and status.staleness_s(name) <= LAG_LIMIT_S / (1 if address in seen.report.addresses else 2)
    ]
    return min(ranked)[-1] if ranked else state.primary


def hands_over(state: ClusterState) -> int | None:
    """Return the epoch whose primary is being stopped on purpose, if any."""
    if (state.frozen or state.catches_up or drains(state)) and state.appointment is not None:
        return state.appointment.epoch
    operation = state.running_operation()
    return operation.epoch if operation is not None and operation.phase is Phase.STOPPING else None


def restarting(state: ClusterState) -> str:
    """Return the start time of the primary's postmaster while an operation restarts it in place."""
    found = state.turn(state.primary or "", OperationKind.RESTART)
    return "" if found is None or found[1].by_switchover else found[1].replaces


def demotes(state: ClusterState) -> bool:
    """Return whether the primary is being stopped for a planned demotion of the cluster."""
    return state.standby is not None and state.standby.stage is StandbyStage.DEMOTING and not yields(state)


def fails_over(state: ClusterState) -> bool:
    operation = state.running_operation()
    return state.election is not None or (operation is not None and operation.kind is OperationKind.FAILOVER)


def planned_stop(state: ClusterState) -> object:
    """Identify the planned work that stops the primary. Return None if there is none, or if it is a failover."""
    operation = state.running_operation()
    if operation is not None and operation.kind is OperationKind.FAILOVER:
        return None
    return hands_over(state) or restarting(state) or ("demotion" if demotes(state) else None)


def stop_reason(state: ClusterState, member: str, *, ending: bool) -> object:
    """Identify the planned work for which a stop of this member may wait. `ending`: its node is shutting down.

    Return None in an election, which may need the stop.
    """
    if state.election is not None:
        return None
    if state.primary == member:
        reason = planned_stop(state)
    else:
        reason = "standby" if state.frozen or member in state.about_to_stop else None
    return reason or ("shutdown" if ending else None)


def destination(status: CurrentStatus) -> Destination | None:
    """Return the primary once its connection gate is open (R5a): PgBouncer would pass a rejection on to clients."""
    state, appointment = status.state, status.state.appointment
    if (
        appointment is None
        or not appointment.opened
        or state.lease is not LeaseStatus.HELD
        or hands_over(state) == appointment.epoch
    ):
        return None
    seen = status.heard().get(appointment.node)
    if seen is None or seen.report.in_recovery is not False or seen.report.timeline != appointment.timeline:
        return None
    if seen.report.gate:
        return None
    module = seen.report.session_module
    sessions = None if module is None else sessions_offered(status, module)
    return Destination(
        appointment.epoch, state.members[appointment.node].postgres, seen.report.refuses_writes, sessions
    )


def sessions_offered(status: CurrentStatus, module: SessionModuleSeen) -> Sessions:
    """Describe a server to a pooler."""
    return Sessions(marker_mode(status.policy.pooled_sessions), has_module=module.pins)


def primary_progresses(status: CurrentStatus) -> bool:
    """Return whether the shutdown, start or promotion of the primary makes progress."""
    seen = status.heard().get(status.state.primary or "")
    activity = seen.report.activity if seen is not None else None
    return activity is not None and activity.work is not Work.CHECKPOINT and progresses(activity)


def settings_version(status: CurrentStatus) -> str:
    """Return a value that changes whenever the primary restarts or reloads; empty if that is unknown."""
    seen = status.heard().get(status.state.primary or "")
    return "" if seen is None else f"{seen.report.postmaster_start} {seen.report.conf_load_time}"


def drain_timeout_s(state: ClusterState, section: PgbouncerSection | None) -> float:
    """Return how long a planned stop waits for pooled transactions. A value in node.yml overrides the cluster's."""
    if section is not None and "drain_timeout" in section.model_fields_set:
        return section.drain_timeout
    return policy_in_force(state).drain_timeout_s


def is_cut_off(status: CurrentStatus, uptime_s: float) -> bool:
    """Return whether this node has been partitioned for so long that another member may be primary.

    It is not if it has a reason to rule that out: it is writable, failsafe mode applies (R16), or the cluster is paused
    (R17).
    """
    silent_s = uptime_s if status.contact_s is None else status.contact_s
    stays = status.writable or status.state.pause is not None or bool(status.snapshot.observation.promised_left_s)
    return silent_s > status.policy.ttl_s and not stays
