"""How many more nodes may fail, and the one line that says how the cluster is."""

from appliance.api.present import Present
from appliance.api.verdict import Verdict
from appliance.cluster.synchronous import union
from appliance.ha.storage import successors


def votes(present: Present) -> tuple[int, int]:
    """How many voters of Raft are connected and heard, and how many there are. One that hangs stays connected."""
    raft = present.published.raft
    voters = {name for name, replica in raft.members.items() if replica.role == "voter"}
    return sum(raft.peers.get(name, True) for name in voters & present.heard().keys()), len(voters)


def can_lose(present: Present) -> int:
    """At the same moment, whichever they are, with writes going on and no person needed. One after the other it may be
    more: the synchronous set and the primary move in between."""
    state, heard = present.state, present.heard()
    if state.primary is None or state.pause is not None:  # R17
        return 0
    there, voters = votes(present)
    limits = [
        there - (voters // 2 + 1),
        # In strict mode the last one would have nobody to confirm its commits.
        len(successors(state, heard, present.policy, state.primary)) - present.policy.synchronous_mode_strict,
    ]
    if state.synchronous:
        # R7: beside the primary, fewer than k of the set may be missing.
        members, k = union(state.sync)
        limits.append(k - len(members - {name for name, seen in heard.items() if seen.report.in_recovery}))
    return max(0, min(limits))


def summary(present: Present, verdict: Verdict, spare: int) -> str:
    """`healthy · can lose 1 node · commits are synchronous`."""
    state = present.state
    if verdict == "stale":
        return f"stale · {present.me} has no quorum"
    if state.primary is None:
        return f"{verdict} · no primary{' · an election is open' if state.election else ''}"
    wanted = state.sync_now.wanted
    commits = "wait for a standby" if wanted.blocked else "are synchronous" if wanted.k else "are asynchronous"
    margin = "paused, no failover" if state.pause else f"can lose {spare} node{'s' * (spare != 1)}"
    return f"{verdict} · {margin} · commits {commits}"
