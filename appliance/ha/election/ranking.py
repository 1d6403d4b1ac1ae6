"""Choose the winner of a primary election and the votes that justify it (R7, R10), and explain why others lose.

`rank` orders the candidates that `elections.may_appoint` allows. The result is a proposal, which `apply` checks again.
"""

from appliance.cluster import elections, progress, synchronous
from appliance.cluster.records import OperationKind
from appliance.cluster.state import ClusterState
from appliance.cluster.values import Position, Vote
from appliance.cluster.zones.members import members_in, primary_zone
from appliance.ha.election import clock_drift
from appliance.ha.election.fitness import faults
from appliance.ha.model.disk.slow_disk import longest_wait_s, why_slow
from appliance.ha.model.disk.storage import NO_ROOM, hung_after_s, lack, level, steps
from appliance.ha.model.lag import CATCH_UP_LIMIT_S, replay_left_s
from appliance.ha.model.reports import ready_slots
from appliance.ha.model.situation import Situation, storage_of
from appliance.ha.model.voters import keeps_data

_ENDLESS_S = 1e6
TARGET_WAIT_S = 5.0
"""How long a switchover's election waits for its target before any member may win."""


def cast_votes(now: Situation) -> tuple[Vote, ...]:
    return tuple(seen.report.vote for seen in now.reports.values() if seen.report.vote is not None)


def counted_votes(now: Situation) -> tuple[Vote, ...]:
    """Return the votes that count. R7 may need the vote of a member that cannot become primary; R10 never does."""
    counted = (v for v in cast_votes(now) if elections.eligible(now.state, v) is None)
    able = (v for v in counted if _asked(now, v.node) or not elections.astray(now.state, v))
    kept = [v for v in able if _may_win(now, v.node) or _shows_commits(now.state, v.node)]
    return tuple(sorted(kept, key=lambda v: v.node))


def best(now: Situation) -> tuple[tuple[Vote, ...], Vote | None]:
    """Return the votes to put in the `Appoint` command, and the winner among them.

    While another member can win, one that is ineligible or passed over does not set the position to beat: R7 and R10
    are applied to the remaining votes. An operator's target is never passed over. An accepted loss is measured against
    all votes, because one of them may make it unnecessary.
    """
    votes, asked = counted_votes(now), now.state.election is not None and now.state.election.target
    kept_in = tuple(v for v in votes if _may_win(now, v.node))
    able, both = (tuple(v for v in some if not _passed_over(now, v.node)) for some in (votes, kept_in))
    mark = max((v.position for v in both), default=Position(0, 0))
    not_ahead = tuple(v for v in able if v.position <= mark)
    remaining = tuple(v for v in votes if not _is_abandoned(now, v.node))
    for some in (kept_in, remaining) if asked else (both, kept_in, not_ahead, able):
        choice = choose(now, some)
        if choice is not None and elections.winner_refused(now.state, choice, some) is None:
            return some, choice
    return votes, choose(now, votes)


def _passed_over(now: Situation, node: str) -> bool:
    """Return whether its disk, a fault or its pending replay keeps a member from winning even if it is ahead.

    With synchronous replication, the remaining votes prove every acknowledged commit (R7). Without it, a full disk is
    no reason to lose WAL that only this member has (R10), because space can be freed. A member with a hung disk counts
    as offline.
    """
    if not now.state.synchronous:
        saturated = longest_wait_s(now.reports[node].report.storage) > hung_after_s(now.policy)
        return saturated or _steps(now, node) < 0
    if _room(now, node) == NO_ROOM or _slow_disk(now, node) or _is_abandoned(now, node):
        return True
    return _replays_longer(now, node) or bool(faults(now.reports.get(node)))


def _is_abandoned(now: Situation, node: str) -> bool:
    """Return whether an operator is failing over from this member, and R7 can prove the commits without it."""
    operation = now.state.running_operation()
    fails_over = operation is not None and operation.kind is OperationKind.FAILOVER and operation.source == node
    return fails_over and now.state.synchronous


def _slow_disk(now: Situation, node: str) -> str:
    return why_slow(storage_of(now, node))


def _replay_pending(now: Situation, node: str) -> bool:
    seen = now.reports.get(node)
    return seen is not None and seen.report.replay_pending


def _replay_steps(now: Situation, node: str) -> int:
    """Rate the wait for a member's replay: 0 for none, 1 for a short one, and one more for each doubling."""
    if not _replay_pending(now, node):
        return 0
    report = now.reports[node].report
    left_s = min(replay_left_s(report), _ENDLESS_S) if report.in_recovery else _ENDLESS_S
    return 1 + int(left_s / CATCH_UP_LIMIT_S).bit_length()


def _replays_longer(now: Situation, node: str) -> bool:
    others = (name for name, seen in now.reports.items() if seen.report.vote is not None and _may_win(now, name))
    return _replay_pending(now, node) and any(_replay_steps(now, name) < _replay_steps(now, node) for name in others)


def _room(now: Situation, node: str) -> int:
    return level(storage_of(now, node), now.policy)


def _steps(now: Situation, node: str) -> int:
    return steps(storage_of(now, node), now.policy)


def for_want_of_room(now: Situation, winner: Vote) -> str:
    """Describe the members that lost only because of their storage, or the winner's own storage problem."""
    if _room(now, winner.node) == NO_ROOM:
        return f"; no member with healthy storage could win, and on {winner.node} {_lack(now, winner.node)}"
    passed_over = (
        vote.node
        for vote in counted_votes(now)
        if _has_worse_storage(now, vote.node, winner.node) and vote.position >= winner.position
    )
    return "".join(f"; {node} was passed over: {_lack(now, node)}" for node in passed_over)


def _has_worse_storage(now: Situation, node: str, other: str) -> bool:
    slower = bool(_slow_disk(now, node)) and not _slow_disk(now, other)
    return slower or _steps(now, node) < _steps(now, other)


def for_its_clock(now: Situation, winner: Vote) -> str:
    """Describe the members that lost only because their clock drifts too much for a lease (R3)."""
    if _clock_drifts(now, winner.node):
        return ""
    passed_over = (
        (vote.node, seen.clock)
        for vote in counted_votes(now)
        if (seen := now.reports.get(vote.node)) is not None
        and _steps(now, vote.node) >= _steps(now, winner.node)
        and vote.position >= winner.position
    )
    return "".join(
        f"; {node} was passed over: {clock_drift.in_words(clock)}"
        for node, clock in passed_over
        if clock is not None and clock_drift.wild(clock, now.policy)
    )


def _clock_drifts(now: Situation, node: str) -> bool:
    seen = now.reports.get(node)
    return clock_drift.wild(seen.clock if seen is not None else None, now.policy)


def _lack(now: Situation, node: str) -> str:
    if _room(now, node) != NO_ROOM and (slow := _slow_disk(now, node)):
        return slow
    return lack(storage_of(now, node), now.policy)


def _asked(now: Situation, node: str) -> bool:
    """Return whether an operator named this member as the target."""
    election, operation = now.state.election, now.state.running_operation()
    return election is not None and node in {election.target, operation.target if operation is not None else ""}


def _may_win(now: Situation, node: str) -> bool:
    """Return whether the member is eligible. Tags prevent automatic election, but not an operator's choice."""
    return _asked(now, node) or (elections.excluded(now.state, node) is None and not _would_not_open(now, node))


def may_be_forced(now: Situation, vote: Vote) -> bool:
    """Return whether only missing WAL keeps this member from an automatic election."""
    able = _may_win(now, vote.node) and not ends(now, vote.node) and _room(now, vote.node) != NO_ROOM
    return able and not elections.astray(now.state, vote)


def _shows_commits(state: ClusterState, node: str) -> bool:
    """Return whether R7 may need this member's vote. It then wins if no other member has every commit."""
    member = state.members.get(node)
    return state.synchronous and member is not None and synchronous.stands_for_commits(state.grounds, member)


def _would_not_open(now: Situation, node: str) -> str:
    """Return the reported reason why a member would not complete its promotion, or an empty string.

    Its required watchdog is unusable (R4), its PostgreSQL is not ready, or its `pre_promote` has just failed.
    """
    if (reported := now.reports.get(node)) is None:
        return ""
    watchdog, refuses = reported.report.watchdog, reported.report.refuses
    if watchdog is not None and watchdog.keeps_from_promotion:
        return f"candidate.watchdog: {watchdog.problem}"
    if reported.report.not_promotable:
        return f"candidate.not_ready: {reported.report.not_promotable}"
    return f"candidate.refuses: {refuses}" if refuses else ""


def awaited(now: Situation) -> set[str]:
    """Return the members that are known to be up and to have data, so that their vote is worth a short wait."""
    able = (name for name, member in now.state.members.items() if keeps_data(member, now.reports.get(name)))
    return {name for name in able if _may_win(now, name) or _shows_commits(now.state, name)}


def choose(now: Situation, votes: tuple[Vote, ...]) -> Vote | None:
    election = now.state.election
    target = next((v for v in votes if election is not None and v.node == election.target), None)
    ranked = [target] if target is not None else sorted(votes, key=lambda v: rank(now, v), reverse=True)
    possible = (v for v in ranked if elections.may_appoint(now.state, v.node, votes) is None)
    return next((v for v in possible if not _leaves(now, v.node) and not _would_not_open(now, v.node)), None)


def _leaves(now: Situation, node: str) -> bool:
    """Exclude the source of a switchover, and a node that is shutting down, for the first TARGET_WAIT_S."""
    if now.leader.election_s > TARGET_WAIT_S:
        return False
    operation = now.state.running_operation()
    return ends(now, node) or (operation is not None and operation.source == node)


def ends(now: Situation, node: str) -> bool:
    seen = now.reports.get(node)
    return seen is not None and seen.report.ending


def rank(now: Situation, vote: Vote) -> tuple[int, ...]:
    """Return a vote's sort key; the highest wins. Ties go to the first by name, the order of `counted_votes`.

    Failed promotions are counted, because a member with a full disk could otherwise win repeatedly against equal
    candidates. A member that reports its full disk loses to them the first time.
    """
    member = now.state.members[vote.node]
    priority = member.tags.get("failover_priority", 1)
    failed = _never_opened(now.state, vote.node)
    least = priority if isinstance(priority, int) else 1
    return (
        vote.position.timeline,
        vote.position.lsn,
        _may_win(now, vote.node),
        -failed,
        _room(now, vote.node) != NO_ROOM,
        not _slow_disk(now, vote.node),
        -len(faults(now.reports.get(vote.node))),
        _steps(now, vote.node),
        -_replay_steps(now, vote.node),
        len(ready_slots(now.state, now.reports.get(vote.node))),
        not _clock_drifts(now, vote.node),
        not member.leaving,
        vote.node not in now.state.about_to_stop,
        least,
        vote.node in members_in(now.state, primary_zone(now.state)),
    )


def _never_opened(state: ClusterState, node: str) -> int:
    """Count this member's elections that ended without a promotion, since the last successful promotion."""
    opened = max((t.number for t in state.timelines if t.switch_lsn is not None), default=0)
    return sum(t.node == node for t in state.timelines if t.number > opened)


def why_no_winner(now: Situation, votes: tuple[Vote, ...]) -> str:
    judged = (*votes, *(vote for vote in cast_votes(now) if vote not in votes and progress.reverted(now.state, vote)))
    refused = {v.node: elections.may_appoint(now.state, v.node, judged) for v in judged}
    voters = sorted(name for name, seen in now.reports.items() if seen.report.vote is not None)
    refused |= {node: why for node in voters if (why := _would_not_open(now, node))}
    if not refused:
        return "no member has voted yet"
    return "; ".join(f"{node}: {reason}" for node, reason in refused.items())


def would_appoint(now: Situation) -> Vote | None:
    """Return the winner of the open election with the votes so far, without waiting for a target or more votes."""
    return best(now)[1]
