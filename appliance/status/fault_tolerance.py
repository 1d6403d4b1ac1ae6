"""Compute how many more nodes may fail, and the one-line summary of the cluster's health."""

from collections.abc import Mapping
from itertools import combinations, islice

from appliance.cluster.elections import excluded
from appliance.cluster.synchronous import blocks_without_standby, confirms
from appliance.frozen import replace
from appliance.ha.election.candidates import successor
from appliance.ha.election.eligibility import leader_candidates
from appliance.ha.election.fitness import fit_check
from appliance.ha.model.disk.slow_disk import has_slow_journal, why_slow
from appliance.ha.model.disk.storage import is_able
from appliance.ha.model.lag import replays_slowly
from appliance.ha.model.reports import ReportSeen
from appliance.status import durability
from appliance.status.current import CurrentStatus
from appliance.status.following import unreliable, useless_winners

_DRY_RUNS = 100
"""The limit for each number of lost nodes. A tolerance that would need more dry runs is not claimed."""


def votes(status: CurrentStatus, without: frozenset[str] = frozenset()) -> tuple[int, int]:
    """Count the Raft voters that are connected and reporting, and all voters. A hung voter stays connected."""
    raft = status.snapshot.raft
    voters = {name for name, replica in raft.members.items() if replica.role == "voter"}
    return sum(raft.peers.get(name, True) for name in voters & status.heard().keys() - without), len(voters)


def doubtful_voters(status: CurrentStatus) -> frozenset[str]:
    """Return the members that a quorum must not need: each log entry would wait for a slow journal."""
    slow = frozenset(name for name, seen in status.heard().items() if has_slow_journal(seen.report.storage))
    return slow | unreliable(status)


def can_lose(status: CurrentStatus) -> int:
    """Return how many nodes, whichever they are, may fail at once while writes continue without an operator.

    The answer comes from a dry run of the election on the current reports. Failing one after the other, more nodes may
    be lost, because the synchronous set and the primary move in between.
    """
    state = status.state
    if state.leader is None or state.pause is not None:  # R17
        return 0
    if state.synchronous and durability.undermined(status):
        return 0
    there, voters = votes(status, without=doubtful_voters(status))
    if state.primary is None:
        spare = set(leader_candidates(state, status.heard())) - {state.standby_leader} - unreliable(status)
        return max(0, min(there - voters // 2 - 1, len(spare)))
    standbys = able_standbys(status)
    for count in range(1, there - voters // 2):
        # The worst case always includes the primary.
        losses = islice(combinations(sorted(standbys), min(count - 1, len(standbys))), _DRY_RUNS + 1)
        survivors = [{name: seen for name, seen in standbys.items() if name not in lost} for lost in losses]
        if len(survivors) > _DRY_RUNS or not all(takes_over(status, left) for left in survivors):
            return count - 1
    return max(0, there - voters // 2 - 1)


def able_standbys(status: CurrentStatus) -> dict[str, ReportSeen]:
    """Return the standbys that are known to be able to vote without delay, with the latest position known of each."""
    state, left_out = status.state, unreliable(status)
    able = {name: seen for name, seen in status.heard().items() if is_able(state.members[name], seen, status.policy)}
    return {
        name: replace(seen, report=replace(seen.report, lsn=status.flushed_lsn(seen.report)))
        for name, seen in able.items()
        if name not in left_out and not why_slow(seen.report.storage)
    }


def takes_over(status: CurrentStatus, left: Mapping[str, ReportSeen]) -> bool:
    """Return whether these standbys would elect a primary that accepts writes."""
    state, policy = status.state, status.policy
    if state.last_known is not None:  # R10 measures the lag against the primary's last report
        state = replace(state, last_known=replace(state.last_known, lsn=status.primary_lsn))
    if useless_winners(status) & left.keys():  # the one with the most WAL wins, which can be any of them
        return False
    winner = successor(state, left, policy)
    if winner is None or excluded(state, winner) is not None:
        return False
    if not any(fit_check(state, status.heard(), name).ok and excluded(state, name) is None for name in left):
        return False
    # A standby streams from the new primary only after it has replayed the WAL that it has.
    followers = [name for name, seen in left.items() if name != winner and not replays_slowly(seen.report)]
    has_standby = any(confirms(state.members[name]) and left[name].report.streaming for name in followers)
    return has_standby or not blocks_without_standby(state, policy)


def summary(status: CurrentStatus, verdict: str, spare: int) -> str:
    """Return a line such as `healthy · can lose 1 node · commits are synchronous`."""
    state = status.state
    if verdict == "stale":
        stuck = status.age_s > status.policy.ttl_s
        return f"stale · the control loop of {status.me} is stuck" if stuck else f"stale · {status.me} has no quorum"
    if state.leader is None:
        return f"{verdict} · no primary{' · election in progress' if state.election else ''}"
    margin = "paused, no failover" if state.pause else f"can lose {spare} node{'s' * (spare != 1)}"
    commits = f"commits {durability.claim(status)}" if state.primary else "standby cluster, read-only"
    return f"{verdict} · {margin} · {commits}"
