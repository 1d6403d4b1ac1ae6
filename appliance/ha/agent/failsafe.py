"""Failsafe mode (R16): a primary without a quorum continues while all its synchronous standbys promise not to vote.

This module decides which members the primary must ask, and whether a member may promise. Electing another node needs
the vote of a member that was asked (R7, `synchronous.vouchers`), and a member does not vote while its promise lasts.
"""

from appliance.cluster import synchronous
from appliance.cluster.config import Policy
from appliance.cluster.state import ClusterState
from appliance.cluster.values import LeaseStatus, NodeRole
from appliance.ha.model.observation import Observation
from appliance.ha.model.predicates import behind, is_writable, may_resume, strange


def to_ask(state: ClusterState, observation: Observation, policy: Policy) -> frozenset[str] | None:
    """Return the members that must all promise now for this primary to continue; None if asking is needless or useless.

    Only a primary that already accepts writes and has an unexpired lease may ask: promises never allow a start or a
    promotion. An empty set means that no other member has data.
    """
    appointment, lease = may_resume(state, observation), observation.lease
    if appointment is None or lease is None or not appointment.opened or not policy.failsafe_mode:
        return None
    if (
        not is_writable(observation)
        or observation.stopping_s is not None
        or behind(state, observation)
        or strange(state, observation) is not None
    ):
        return None
    if lease.epoch != appointment.epoch or not 0 < lease.left_s <= policy.lease_s - policy.ask_after_s:
        return None
    members = synchronous.vouchers(state.sync)
    if members is None:
        return None
    # With k = 0 commits wait for no standby, so none bounds the loss of a forced failover. Ask all data members.
    data = (m.name for m in state.members.values() if m.name != appointment.node and m.role is not NodeRole.WITNESS)
    return members or frozenset(data)


def promise_refused(state: ClusterState, observation: Observation, policy: Policy, node: str, epoch: int) -> str | None:
    """Return why this node cannot promise `node`, the primary of `epoch`, not to vote for one ttl; None if it can.

    Safety depends on the pledge: a node that is pledged to an election above `epoch` makes no more promises for that
    epoch. The refusal while a quorum exists is only for availability: it lets another member be elected sooner.
    """
    appointment = state.appointment
    if (waiting := behind(state, observation)) is not None:
        return waiting
    if appointment is None or (appointment.node, appointment.epoch) != (node, epoch) or not appointment.opened:
        return (
            f"sees {appointment.node if appointment else 'no member'} as the primary"
            f" of epoch {appointment.epoch if appointment else 0}"
        )
    if state.lease is not LeaseStatus.HELD or state.election is not None:
        return f"the lease of epoch {epoch} is {state.lease}"
    if observation.notes.pledge > epoch:
        return f"has already pledged to primary election {observation.notes.pledge}"
    if not policy.failsafe_mode:
        return "failsafe_mode is off"
    if is_writable(observation) or strange(state, observation) is not None:
        return "is not a standby of this primary"
    if observation.contact_s is not None and observation.contact_s <= 2 * policy.renew_interval_s:
        return f"has a quorum: a Raft leader responded {observation.contact_s:.1f} s ago"
    return None


def promise_s(policy: Policy) -> float:
    """Return how long a promise lasts on the promising node's clock: longer than the lease that it extends (R3)."""
    return policy.depose_after_s


def in_words(observation: Observation) -> str:
    """Return the failsafe suffix for a primary's activity text; empty if the Raft leader renewed the lease."""
    if observation.vouched_by is None:
        return ""
    return (
        f", no quorum, failsafe confirmed by"
        f" {', '.join(sorted(observation.vouched_by)) or 'no member (no other has data)'}"
    )
