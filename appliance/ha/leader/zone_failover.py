"""`zone_failover`: accept the loss that an operator would, once the primary's whole zone is unreachable (R23)."""

from appliance.cluster import data_loss, elections
from appliance.cluster.durability import SPLITS
from appliance.cluster.refusal import Refusal
from appliance.cluster.values import Vote
from appliance.cluster.zones.commands import BeginZoneFailover
from appliance.cluster.zones.members import members_in, primary_zone
from appliance.cluster.zones.steps import failover_refused
from appliance.frozen import replace
from appliance.ha.election.other_site import has_more
from appliance.ha.election.ranking import awaited, counted_votes, may_be_forced, rank
from appliance.ha.leader.failover import VOTES_WAIT_S, appoint
from appliance.ha.model.situation import Plan, Situation, fresh, unheard_s

_ATTEMPTS = 3


def fail_over_zone(situation: Situation) -> Plan | None:
    """Start a failover with an accepted loss, or add to the election's reason why none starts."""
    state, accepts = situation.state, situation.policy.zone_failover
    if accepts is None or state.election is None or state.appointment is None or state.running_operation() is not None:
        return None
    zone, votes = primary_zone(state), counted_votes(situation)
    if not zone or any(elections.winner_refused(state, vote, votes) is None for vote in votes):
        return None
    if situation.policy.citus is not None:
        return _waiting(situation, SPLITS)
    name = f"zone-{state.election.number}-"
    tried = sum(operation.id.startswith(name) for operation in state.operations)
    silent_s = min(unheard_s(situation, member) for member in members_in(state, zone))
    # A member that has voted and then gone silent gets as long to return as the zone did.
    able = (
        vote for vote in votes if may_be_forced(situation, vote) and unheard_s(situation, vote.node) < accepts.after_s
    )
    winner = max(able, key=lambda vote: rank(situation, vote), default=None)
    if silent_s < accepts.after_s:
        return _waiting(situation, f"zone {zone} has not been unreachable for {accepts.after_s:g} s")
    if bridge := _still_connected(situation, members_in(state, zone)):
        return _waiting(situation, f"{bridge} is still connected to zone {zone}")
    if winner is None or _lacks_votes(situation, votes) or tried >= _ATTEMPTS:
        return _waiting(situation, f"it has failed {tried} times" if tried >= _ATTEMPTS else "it is waiting for votes")
    if fresh(situation, winner.node) is None:
        return _waiting(situation, f"{winner.node} has voted, but is not reporting")
    if more := has_more(state, situation.linked, winner.node, winner.position):
        return _waiting(situation, more)
    known = elections.latest(state.last_known, *(vote.position for vote in votes)) or winner.position
    if (refused := failover_refused(state, winner.position, known)) is not None:
        return _waiting(situation, Refusal.parse(refused).message)
    lacks = data_loss.lacking(state.timelines, known, winner.position)
    reason = (
        f"zone {zone} has been unreachable for {silent_s:.0f} s, and {winner.node} lacks {lacks} known bytes of WAL"
    )
    # The ID also names the kept directories, and election numbers repeat after a quorum recovery.
    operation = f"{name}{state.recovery.number}-{tried + 1}"
    epoch = state.appointment.epoch
    return Plan(
        reason, (BeginZoneFailover(operation, epoch, winner.node, winner.position, known, reason, situation.wall_time),)
    )


def _still_connected(situation: Situation, inside: frozenset[str]) -> str:
    """Return a member that reaches the zone, although the Raft leader does not."""
    heard = (seen.report for seen in situation.reports.values() if seen.age_s <= situation.policy.failure_timeout_s)
    return min((report.node for report in heard if report.peers & inside), default="")


def _lacks_votes(situation: Situation, votes: tuple[Vote, ...]) -> bool:
    """A member that is up may have more WAL, so it gets as long to vote as the zone got to return."""
    patience_s = max(VOTES_WAIT_S, situation.policy.zone_failover.after_s if situation.policy.zone_failover else 0.0)
    return bool(awaited(situation) - {vote.node for vote in votes}) and situation.leader.election_s <= patience_s


def _waiting(situation: Situation, why: str) -> Plan | None:
    plan = appoint(situation)
    if plan is None or not plan.no_winner:
        return None
    return replace(plan, because=f"{plan.because}; no zone_failover: {why}")
