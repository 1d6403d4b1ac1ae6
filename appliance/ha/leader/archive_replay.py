"""Let the winner of an election replay the archive before data is given up, and decide when that has ended (R34)."""

from appliance.cluster import data_loss, elections
from appliance.cluster.archive_replay import sources
from appliance.cluster.archive_replay.commands import BeginReplay, EndReplay
from appliance.cluster.archive_replay.steps import finished_members, operation_id
from appliance.cluster.archive_replay.values import ArchiveReplay
from appliance.cluster.records import OperationKind
from appliance.cluster.sites.roles import awaited_end
from appliance.cluster.state import ClusterState
from appliance.cluster.values import Position, Vote
from appliance.ha.election.ranking import counted_votes
from appliance.ha.model.backup.archive_search import stalled_result
from appliance.ha.model.requests import Failover, request_of
from appliance.ha.model.situation import Plan, Situation, unheard_s
from appliance.ha.model.waiting import standstill_s

STANDSTILL_S = 60.0
"""The member ends a replay that stands still sooner. This is for one that cannot."""
SILENCE_S = 15.0
"""A node process that restarts within this time continues its replay."""
_NOTHING_MORE = ", which has no further WAL"


def begin_replay(situation: Situation, winner: Vote, votes: tuple[Vote, ...]) -> Plan | None:
    """Return the plan that goes before the winner's appointment, if any."""
    state = situation.state
    if not sources.has_archive(state, situation.policy):
        return None
    if winner.node in finished_members(state) or _is_skipped(state) or not _may_lose_commits(state, winner, votes):
        return None
    command = BeginReplay(winner.election, winner.node, winner.position, situation.wall_time)
    return Plan(f"{winner.node} replays the archive before its promotion", (command,))


def _is_skipped(state: ClusterState) -> bool:
    operation = state.running_operation()
    if operation is None or operation.kind is not OperationKind.FAILOVER:
        return False
    request = request_of(operation, Failover)
    return request is not None and request.skip_archive


def _may_lose_commits(state: ClusterState, winner: Vote, votes: tuple[Vote, ...]) -> bool:
    if sources.promotes_site(state):
        return awaited_end(state) is None
    if sources.follows_recovery(state):
        operation = state.running_operation()
        return operation is None or operation.kind is not OperationKind.SWITCHOVER
    if data_loss.accepted(state, winner.node) is None:
        return False
    if elections.winner_refused(state, winner, votes) is not None:
        return True
    return not state.synchronous and not _has_last_primary(state, votes)


def _has_last_primary(state: ClusterState, votes: tuple[Vote, ...]) -> bool:
    """Return whether the last primary has voted. It has all the WAL that it has archived."""
    appointment = state.last_primary
    if appointment is None or sources.follows_recovery(state):
        return False
    own = (vote for vote in votes if (vote.node, vote.incarnation) == (appointment.node, appointment.incarnation))
    return any(elections.winner_refused(state, vote, votes) is None for vote in own)


def advance_replay(situation: Situation) -> Plan | None:
    """End the replay at the end of the archive, or when it stands still. No later rule runs meanwhile."""
    replay = situation.state.running_replay
    if replay is None:
        return None
    if reason := _why_interrupted(situation, replay):
        return _end(situation, replay, f"{replay.member} has stopped replaying the archive: {reason}", interrupted=True)
    stands_still = standstill_s(situation, situation.leader.election_s, [replay.member]) > STANDSTILL_S
    found = replay.found
    if found is None:
        if stands_still:
            return _end(situation, replay, f"{replay.member} could not search the archive; see `appliance logs`")
        return Plan(f"{replay.member} is searching the archive for WAL that it lacks")
    problems = "".join(f"; {problem}" for problem in found.problems)
    if found.position is None:
        return _end(
            situation, replay, f"{replay.member} has replayed nothing from the archive{problems or _NOTHING_MORE}"
        )
    reached = _replayed(situation, replay)
    end = data_loss.shown(found.position)
    if reached.lsn >= found.position.lsn:
        amount = found.position.lsn - replay.start.lsn
        return _end(
            situation, replay, f"{replay.member} has replayed {amount} bytes from the archive, up to {end}{problems}"
        )
    if stands_still:
        return _end(situation, replay, stalled_result(replay, reached))
    return Plan(
        f"{replay.member} is replaying the archive up to {end}; {found.position.lsn - reached.lsn} bytes are left"
    )


def _why_interrupted(situation: Situation, replay: ArchiveReplay) -> str:
    silent_s = unheard_s(situation, replay.member)
    if silent_s > SILENCE_S:
        return f"it has not reported for {silent_s:.0f} s"
    if operation_id(situation.state) != replay.operation:
        return "an operator has requested another failover"
    votes = tuple(vote for vote in counted_votes(situation) if vote.node != replay.member)
    return "the last primary is back" if _has_last_primary(situation.state, votes) else ""


def _replayed(situation: Situation, replay: ArchiveReplay) -> Position:
    seen = situation.reports.get(replay.member)
    if seen is None or not seen.report.in_recovery:
        return replay.start
    return Position(seen.report.timeline, seen.report.replayed_lsn)


def _end(situation: Situation, replay: ArchiveReplay, result: str, *, interrupted: bool = False) -> Plan:
    return Plan(result, (EndReplay(replay.election, result, interrupted, situation.wall_time),))


def replay_note(state: ClusterState, winner: Vote) -> str:
    """Return what the history adds to the reason of an appointment."""
    if _is_skipped(state):
        return "; the operator has skipped the replay of the archive"
    replay = sources.last_replay(state)
    return f"; {replay.result}" if replay is not None and replay.member == winner.node else ""
