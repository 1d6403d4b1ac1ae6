"""Undo what other clients and tools have done to a running PostgreSQL.

The observer offers each task only now and then, so a task that keeps failing does not block the rules after it.
"""

from appliance.cluster.config import Policy
from appliance.cluster.state import ClusterState
from appliance.ha.model.actions import Decision, EndWalsenders, SynchronizeSubscriptions
from appliance.ha.model.observation import Observation


def end_foreign_senders(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """R7b: only a member's current data directory may confirm commits or use the member's slot."""
    due = [sender for sender in observation.foreign_senders if sender.terminate]
    if not due:
        return None
    names = ", ".join(sorted({sender.description for sender in due}))
    return Decision(
        f"terminating walsenders that serve no member: {names}", (EndWalsenders(tuple(s.pid for s in due)),)
    )


def synchronize_subscriptions(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """R7b: an apply worker confirms rows to its publisher, so it must wait for the standbys like any client."""
    if not observation.weak_subscriptions or not state.sync or state.sync_now.wanted.asynchronous:
        return None
    if not policy.logical.sync_subscriptions:
        return None
    names = ", ".join(name for _, name in observation.weak_subscriptions)
    action = SynchronizeSubscriptions(observation.weak_subscriptions)
    return Decision(f"setting synchronous_commit = on for subscriptions {names}", (action,))
