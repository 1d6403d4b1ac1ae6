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


def cast_votes(situation: Situation) -> tuple[Vote, ...]:
    return tuple(seen.report.vote for seen in situation.reports.values() if seen.report.vote is not None)


def counted_votes(situation: Situation) -> tuple[Vote, ...]:
    """Return the votes that count. R7 may need the vote of a member that cannot become primary; R10 never does."""
    counted = (v for v in cast_votes(situation) if elections.eligible(situation.state, v) is None)
    able = (v for v in counted if _asked(situation, v.node) or not elections.astray(situation.state, v))
    kept = [v for v in able if _may_win(situation, v.node) or _shows_commits(situation.state, v.node)]
    return tuple(sorted(kept, key=lambda v: v.node))


def best(situation: Situation) -> tuple[tuple[Vote, ...], Vote | None]:
    """Return the votes to put in the `Appoint` command, and the winner among them.

    While another member can win, one that is ineligible or passed over does not set the position to beat: R7 and R10
    are applied to the remaining votes. An operator's target is never passed over. An accepted loss is measured against
    all votes, because one of them may make it unnecessary.
    """
    votes, asked = counted_votes(situation), situation.state.election is not None and situation.state.election.target
    kept_in = tuple(v for v in votes if _may_win(situation, v.node))
    able, both = (tuple(v for v in some if not _passed_over(situation, v.node)) for some in (votes, kept_in))
    mark = max((v.position for v in both), default=Position(0, 0))
    not_ahead = tuple(v for v in able if v.position <= mark)
    remaining = tuple(v for v in votes if not _is_abandoned(situation, v.node))
    for some in (kept_in, remaining) if asked else (both, kept_in, not_ahead, able):
        choice = choose(situation, some)
        if choice is not None and elections.winner_refused(situation.state, choice, some) is None:
            return some, choice
    return votes, choose(situation, votes)


def _passed_over(situation: Situation, node: str) -> bool:
    """Return whether its disk, a fault or its pending replay keeps a member from winning even if it is ahead.

    With synchronous replication, the remaining votes prove every acknowledged commit (R7). Without it, a full disk is
    no reason to lose WAL that only this member has (R10), because space can be freed. A member with a hung disk counts
    as offline.
    """
    if not situation.state.synchronous:
        saturated = longest_wait_s(situation.reports[node].report.storage) > hung_after_s(situation.policy)
        return saturated or _steps(situation, node) < 0
    if _room(situation, node) == NO_ROOM or _slow_disk(situation, node) or _is_abandoned(situation, node):
        return True
    return _replays_longer(situation, node) or bool(faults(situation.reports.get(node)))


def _is_abandoned(situation: Situation, node: str) -> bool:
    """Return whether an operator is failing over from this member, and R7 can prove the commits without it."""
    operation = situation.state.running_operation()
    fails_over = operation is not None and operation.kind is OperationKind.FAILOVER and operation.source == node
    return fails_over and situation.state.synchronous


def _slow_disk(situation: Situation, node: str) -> str:
    return why_slow(storage_of(situation, node))


def _replay_pending(situation: Situation, node: str) -> bool:
    seen = situation.reports.get(node)
    return seen is not None and seen.report.replay_pending


def _replay_steps(situation: Situation, node: str) -> int:
    """Rate the wait for a member's replay: 0 for none, 1 for a short one, and one more for each doubling."""
    if not _replay_pending(situation, node):
        return 0
    report = situation.reports[node].report
    left_s = min(replay_left_s(report), _ENDLESS_S) if report.in_recovery else _ENDLESS_S
    return 1 + int(left_s / CATCH_UP_LIMIT_S).bit_length()


def _replays_longer(situation: Situation, node: str) -> bool:
    others = (
        name for name, seen in situation.reports.items() if seen.report.vote is not None and _may_win(situation, name)
    )
    return _replay_pending(situation, node) and any(
        _replay_steps(situation, name) < _replay_steps(situation, node) for name in others
    )


def _room(situation: Situation, node: str) -> int:
    return level(storage_of(situation, node), situation.policy)


def _steps(situation: Situation, node: str) -> int:
    return steps(storage_of(situation, node), situation.policy)


def for_want_of_room(situation: Situation, winner: Vote) -> str:
    """Describe the members that lost only because of their storage, or the winner's own storage problem."""
    if _room(situation, winner.node) == NO_ROOM:
        return f"; no member with healthy storage could win, and on {winner.node} {_lack(situation, winner.node)}"
    passed_over = (
        vote.node
        for vote in counted_votes(situation)
        if _has_worse_storage(situation, vote.node, winner.node) and vote.position >= winner.position
    )
    return "".join(f"; {node} was passed over: {_lack(situation, node)}" for node in passed_over)


def _has_worse_storage(situation: Situation, node: str, other: str) -> bool:
    slower = bool(_slow_disk(situation, node)) and not _slow_disk(situation, other)
    return slower or _steps(situation, node) < _steps(situation, other)


def for_its_clock(situation: Situation, winner: Vote) -> str:
    """Describe the members that lost only because their clock drifts too much for a lease (R3)."""
    if _clock_drifts(situation, winner.node):
        return ""
    passed_over = (
        (vote.node, seen.clock)
        for vote in counted_votes(situation)
        if (seen := situation.reports.get(vote.node)) is not None
        and _steps(situation, vote.node) >= _steps(situation, winner.node)
        and vote.position >= winner.position
    )
    return "".join(
        f"; {node} was passed over: {clock_drift.in_words(clock)}"
        for node, clock in passed_over
        if clock is not None and clock_drift.wild(clock, situation.policy)
    )


def _clock_drifts(situation: Situation, node: str) -> bool:
    seen = situation.reports.get(node)
    return clock_drift.wild(seen.clock if seen is not None else None, situation.policy)


def _lack(situation: Situation, node: str) -> str:
    if _room(situation, node) != NO_ROOM and (slow := _slow_disk(situation, node)):
        return slow
    return lack(storage_of(situation, node), situation.policy)


def _asked(situation: Situation, node: str) -> bool:
    """Return whether an operator named this member as the target."""
    election, operation = situation.state.election, situation.state.running_operation()
    return election is not None and node in {election.target, operation.target if operation is not None else ""}


def _may_win(situation: Situation, node: str) -> bool:
    """Return whether the member is eligible. Tags prevent automatic election, but not an operator's choice."""
    return _asked(situation, node) or (
        elections.excluded(situation.state, node) is None and not _would_not_open(situation, node)
    )


def may_be_forced(situation: Situation, vote: Vote) -> bool:
    """Return whether only missing WAL keeps this member from an automatic election."""
    able = _may_win(situation, vote.node) and not ends(situation, vote.node) and _room(situation, vote.node) != NO_ROOM
    return able and not elections.astray(situation.state, vote)


def _shows_commits(state: ClusterState, node: str) -> bool:
    """Return whether R7 may need this member's vote. It then wins if no other member has every commit."""
    member = state.members.get(node)
    return state.synchronous and member is not None and synchronous.stands_for_commits(state.grounds, member)


def _would_not_open(situation: Situation, node: str) -> str:
    """Return the reported reason why a member would not complete its promotion, or an empty string.

    Its required watchdog is unusable (R4), its PostgreSQL is not ready, or its `pre_promote` has just failed.
    """
    if (reported := situation.reports.get(node)) is None:
        return ""
    watchdog, refuses = reported.report.watchdog, reported.report.refuses
    if watchdog is not None and watchdog.keeps_from_promotion:
        return f"candidate.watchdog: {watchdog.problem}"
    if reported.report.not_promotable:
        return f"candidate.not_ready: {reported.report.not_promotable}"
    return f"candidate.refuses: {refuses}" if refuses else ""


def awaited(situation: Situation) -> set[str]:
    """Return the members that are known to be up and to have data, so that their vote is worth a short wait."""
    able = (name for name, member in situation.state.members.items() if keeps_data(member, situation.reports.get(name)))
    return {name for name in able if _may_win(situation, name) or _shows_commits(situation.state, name)}


def choose(situation: Situation, votes: tuple[Vote, ...]) -> Vote | None:
    election = situation.state.election
    target = next((v for v in votes if election is not None and v.node == election.target), None)
    ranked = [target] if target is not None else sorted(votes, key=lambda v: rank(situation, v), reverse=True)
    possible = (v for v in ranked if elections.may_appoint(situation.state, v.node, votes) is None)
    return next(
        (v for v in possible if not _leaves(situation, v.node) and not _would_not_open(situation, v.node)), None
    )


def _leaves(situation: Situation, node: str) -> bool:
    """Exclude the source of a switchover, and a node that is shutting down, for the first TARGET_WAIT_S."""
    if situation.leader.election_s > TARGET_WAIT_S:
        return False
    operation = situation.state.running_operation()
    return ends(situation, node) or (operation is not None and operation.source == node)


def ends(situation: Situation, node: str) -> bool:
    seen = situation.reports.get(node)
    return seen is not None and seen.report.ending


def rank(situation: Situation, vote: Vote) -> tuple[int, ...]:
    """Return a vote's sort key; the highest wins. Ties go to the first by name, the order of `counted_votes`.

    Failed promotions are counted, because a member with a full disk could otherwise win repeatedly against equal
    candidates. A member that reports its full disk loses to them the first time.
    """
    member = situation.state.members[vote.node]
    priority = member.tags.get("failover_priority", 1)
    failed = _never_opened(situation.state, vote.node)
    least = priority if isinstance(priority, int) else 1
    return (
        vote.position.timeline,
        vote.position.lsn,
        _may_win(situation, vote.node),
        -failed,
        _room(situation, vote.node) != NO_ROOM,
        not _slow_disk(situation, vote.node),
        -len(faults(situation.reports.get(vote.node))),
        _steps(situation, vote.node),
        -_replay_steps(situation, vote.node),
        len(ready_slots(situation.state, situation.reports.get(vote.node))),
        not _clock_drifts(situation, vote.node),
        not member.leaving,
        vote.node not in situation.state.about_to_stop,
        least,
        vote.node in members_in(situation.state, primary_zone(situation.state)),
    )


def _never_opened(state: ClusterState, node: str) -> int:
    """Count this member's elections that ended without a promotion, since the last successful promotion."""
    opened = max((t.number for t in state.timelines if t.switch_lsn is not None), default=0)
    return sum(t.node == node for t in state.timelines if t.number > opened)


def why_no_winner(situation: Situation, votes: tuple[Vote, ...]) -> str:
    judged = (
        *votes,
        *(vote for vote in cast_votes(situation) if vote not in votes and progress.reverted(situation.state, vote)),
    )
    refused = {v.node: elections.may_appoint(situation.state, v.node, judged) for v in judged}
    voters = sorted(name for name, seen in situation.reports.items() if seen.report.vote is not None)
    refused |= {node: why for node in voters if (why := _would_not_open(situation, node))}
    if not refused:
        return "no member has voted yet"
    return "; ".join(f"{node}: {reason}" for node, reason in refused.items())


def would_appoint(situation: Situation) -> Vote | None:
    """Return the winner of the open election with the votes so far, without waiting for a target or more votes."""
    return best(situation)[1]
