"""The read lease (R9a): how long after a renewal the primary may answer, and how long an election waits for that."""

import math

from appliance.cluster import synchronous
from appliance.cluster.config import Policy, stored_policy
from appliance.cluster.config_parsers import ConfigError
from appliance.cluster.records import Config
from appliance.cluster.state import ClusterState
from appliance.ha.model.situation import Situation
from appliance.ha.model.write_stop import stop_limit


def granted_s(state: ClusterState) -> float | None:
    """Return the read lease of a renewal that is confirmed in this state. None means the whole lease."""
    limit = stop_limit(state)
    if limit is not None and limit.is_failover:
        return 0.0
    length_s = _length_s(state.config)
    return None if math.isinf(length_s) else length_s


def trusted_s(grant_s: float | None, policy: Policy) -> float:
    """Return how long the holder relies on a grant. It allows for the drift of both clocks."""
    if grant_s is None:
        return policy.lease_s
    return min(policy.lease_s, grant_s * (1 - policy.clock_drift) / (1 + policy.clock_drift))


def needs_own_vote(state: ClusterState) -> bool:
    """Return whether no election can succeed during the lease (R7), even after the listed change is final."""
    return all(listed.wanted.k == 0 for listed in state.sync)


def promises_suffice(state: ClusterState, by: frozenset[str]) -> bool:
    """Return whether every election needs one of these members (R16), even after the listed change is final."""
    members, _ = synchronous.union(state.sync)
    return members <= by


def has_expired(situation: Situation, no_grant_s: float) -> bool:
    """Return whether the primary has stopped answering, given that it has had no grant for `no_grant_s`."""
    if no_grant_s <= situation.policy.failure_timeout_s:
        return False
    if situation.leader.config_s > situation.policy.depose_after_s:
        return True
    earlier_s = (_length_s(config) for config in situation.state.configs)
    return situation.leader.config_s > max([situation.policy.failure_timeout_s, *earlier_s])


def _length_s(config: Config) -> float:
    try:
        policy = stored_policy(config)
    except ConfigError:  # an earlier release has accepted it
        return math.inf
    return policy.failure_timeout_s if policy.fencing == "quorum" else math.inf
