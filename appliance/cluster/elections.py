"""Primary elections (R6, R7, R9, R10): which member the votes allow to be elected, and what the result records."""

from collections.abc import Collection, Iterable

from appliance.cluster import data_loss, progress, synchronous
from appliance.cluster.commands import Appoint, AppointWithFacts, OpenElection
from appliance.cluster.config import Policy, policy_in_force, stored_policy
from appliance.cluster.records import AcceptedLoss, Change, HistoryEntry, OperationKind, Phase
from appliance.cluster.sites.roles import awaited_end
from appliance.cluster.standby import steps as standby
from appliance.cluster.state import HISTORY_LIMIT, TIMELINES_KEPT, ClusterState
from appliance.cluster.timelines import descent, trimmed
from appliance.cluster.values import (
    UNENDED,
    Appointment,
    Election,
    Grounds,
    LeaseStatus,
    NodeRole,
    Position,
    SyncVersion,
    Timeline,
    Vote,
)
from appliance.frozen import replace

TIMELINE_LEAP = 16
"""How many timeline numbers an election may skip because an unrequested promotion has used them (R14)."""


def latest(*positions: Position | None) -> Position | None:
    """Return the highest position, ignoring None."""
    return max((p for p in positions if p is not None), default=None)


def known(state: ClusterState, position: Position | None, at: str = "") -> ClusterState:
    """Record `position` as the primary's last known position, if it is later than the recorded one."""
    if position is None or (state.last_known is not None and position <= state.last_known):
        return state
    return replace(state, last_known=position, last_known_at=at)


def votes_suffice(state: ClusterState, votes: Collection[Vote]) -> str | None:
    """Return None if some voter must have every acknowledged commit, otherwise what is missing (R7, R7a)."""
    grounds, voters = _grounds(state, votes), {vote.node: vote.incarnation for vote in votes}
    if not grounds or synchronous.suffice(grounds, voters) or _reach_the_end(state, votes):
        return None
    return f"quorum.votes_missing: {synchronous.missing(grounds, voters)}"


def votes_in_words(state: ClusterState, votes: Collection[Vote]) -> str:
    """Explain why sufficient votes are sufficient. The text follows the number of votes."""
    appointment, voters = state.appointment, {vote.node: vote.incarnation for vote in votes}
    if appointment is not None and not synchronous.suffice(_grounds(state, votes), voters):
        return f"including one with all WAL of {appointment.node}, which was shut down cleanly"
    return synchronous.shown(state.grounds, voters)


def _grounds(state: ClusterState, votes: Iterable[Vote]) -> tuple[Grounds, ...]:
    """Return the grounds, adding as a holder every voter that now has the last primary's starting WAL (R7a)."""
    if state.appointment is None:
        return ()
    now, *before = state.grounds
    have = {vote.node for vote in votes if _began_with(state.appointment, vote.position) and not astray(state, vote)}
    return (replace(now, holders=now.holders | have), *before)


def _began_with(appointment: Appointment, position: Position) -> bool:
    """Return whether `position` includes the primary's starting WAL. Its new timeline counts only after promotion."""
    if position.timeline == appointment.start.timeline:  # an adopted primary stays on this timeline (R20)
        return position.lsn >= appointment.start.lsn
    return appointment.opened and position.timeline == appointment.timeline


def _reach_the_end(state: ClusterState, votes: Iterable[Vote]) -> bool:
    """Return whether a voter has all WAL of a cleanly stopped primary, and therefore every commit (R7)."""
    ended = state.appointment.ended if state.appointment is not None else None
    return ended is not None and any(vote.position >= ended for vote in votes)


def within_lag(state: ClusterState, candidate: Position) -> str | None:
    """Check that the candidate is within `maximum_lag_on_failover` of the last known position (R10).

    A candidate on an older timeline qualifies only if its position is in the history of the last known timeline.
    """
    known = state.last_known
    if known is None:
        return None
    limit = stored_policy(state.config).maximum_lag_on_failover_bytes
    if candidate.timeline < known.timeline and not _is_ancestor(state, candidate, known.timeline):
        return (
            f"candidate.timeline: the candidate's WAL on timeline {candidate.timeline} is not in the history of"
            f" timeline {known.timeline}"
        )
    lag = known.lsn - candidate.lsn
    if lag > limit:
        return f"candidate.lagging: {lag} bytes behind the last known position; maximum_lag_on_failover is {limit}"
    return None


def _is_ancestor(state: ClusterState, candidate: Position, timeline: int) -> bool:
    """Return whether `timeline` descends from the candidate's position. An unrecorded switch point is assumed to."""
    steps = descent(state.timelines, timeline, candidate.timeline)
    return bool(steps) and all(s.switch_lsn is None or candidate.lsn <= s.switch_lsn for s in steps)


def astray(state: ClusterState, vote: Vote) -> bool:
    """Whether the vote counts only with an accepted loss: its WAL has diverged (R12) or was reverted (R13b)."""
    appointment = state.appointment
    if progress.reverted(state, vote):
        return True
    if appointment is None or not appointment.opened or vote.position.timeline == appointment.timeline:
        return False
    return not _is_ancestor(state, vote.position, appointment.timeline)


def eligible(state: ClusterState, vote: Vote) -> str | None:
    """Return why this vote does not count in the open election (R6, R13), or None."""
    member = state.members.get(vote.node)
    if member is None:
        return f"member.unknown: {vote.node} is not a cluster member"
    if state.election is None or vote.election != state.election.number:
        return f"election.other: {vote.node} voted in primary election {vote.election}, which is not open"
    if member.role is NodeRole.WITNESS or member.rebuilding or member.name in state.reclone:
        return f"candidate.no_data: {vote.node} has no complete data directory"
    if not vote.incarnation or vote.incarnation != member.incarnation:
        return f"candidate.incarnation: {vote.node} voted with a data directory that has since been replaced"
    if vote.position.timeline > state.highest_timeline:
        return f"candidate.timeline: {vote.node} is on timeline {vote.position.timeline}, which was never assigned"
    return None


def excluded(state: ClusterState, node: str) -> str | None:
    """Return why a tag or maintenance excludes the node from automatic failover, or None."""
    member = state.members.get(node)
    if member is None:
        return f"member.unknown: {node} is not a cluster member"
    if member.nofailover:
        return f"candidate.nofailover: {node} has the tag nofailover"
    if member.maintenance is not None:
        return f"candidate.maintenance: {node} is in maintenance"
    return None


def may_open(state: ClusterState) -> str | None:
    """Return why no election may open, or None. The lease must have ended (R10), unless the votes fence (R9)."""
    if not state.initialised or state.appointment is None:
        return "cluster.uninitialised: the cluster has not been bootstrapped yet"
    if state.lease in UNENDED and not fences_by_votes(state):
        return f"lease.held: {state.appointment.node} holds the lease of epoch {state.appointment.epoch}"
    if (restore := state.restore_in(Phase.STOPPING)) is not None:
        return f"operation.running: restore {restore.id} is stopping the cluster"
    if (refused := standby.election_refused(state)) is not None:
        return refused
    if state.frozen:
        return "upgrade.running: an upgrade of PostgreSQL has stopped the cluster"
    if state.pause is not None and state.running_operation() is None:
        return (
            "cluster.paused: automatic failover is paused; run `appliance failover --to MEMBER` or `appliance resume`"
        )
    return None


def fences_by_votes(state: ClusterState) -> bool:
    """Return whether the votes alone stop the old primary from acknowledging commits (R9)."""
    return state.synchronous and stored_policy(state.config).fencing == "quorum"


def open_election(state: ClusterState, command: OpenElection) -> ClusterState | str:
    refused = may_open(state)
    if refused is not None:
        return refused
    assert state.appointment is not None
    if command.epoch != state.appointment.epoch:
        return f"epoch.moved: epoch {command.epoch} is not the current epoch"
    if command.number <= state.epoch:
        return f"election.number: election number {command.number} is already used; the highest is {state.epoch}"
    return replace(
        known(state, command.last_known, command.last_known_at),
        epoch=command.number,
        election=Election(command.number, command.reason, command.target, command.at),
        lease=LeaseStatus.CONTESTED if state.lease is LeaseStatus.HELD else state.lease,
    )


def best(votes: Iterable[Vote]) -> Vote | None:
    """Return the vote with the highest position. The first name wins a tie, so that all nodes agree."""
    ranked = sorted(votes, key=lambda v: v.node)
    return max(ranked, key=lambda v: v.position, default=None)


def may_appoint(state: ClusterState, node: str, votes: tuple[Vote, ...]) -> str | None:
    """Return why `node` cannot be elected (R6, R7 or R10, R13), or None. The new timeline is not checked."""
    if state.election is None:
        return "election.none: no primary election is open"
    for vote in votes:
        refused = eligible(state, vote)
        if refused is not None:
            return refused
    own = next((v for v in votes if v.node == node), None)
    top = best(votes)
    if own is None or top is None:
        return f"candidate.no_vote: {node} has not voted"
    if len({v.node for v in votes}) < len(votes):
        return "election.double_vote: a node voted twice"
    if (end := awaited_end(state)) is not None and own.position <= end:
        return f"candidate.behind: {node} lacks the other site's last WAL, at {data_loss.shown(end)}"
    accepted = None if state.frozen else data_loss.accepted(state, node)
    if (runs := may_run_on(state, votes, accepted)) is not None:
        return runs
    refused = winner_refused(state, own, votes)
    if refused is None or accepted is None:
        return refused
    lossless = next((v.node for v in votes if winner_refused(state, v, votes) is None), None)
    if lossless is not None:
        return f"loss.needless: {lossless} has voted and can be promoted without data loss"
    return vouched_for(state, votes, accepted) or data_loss.loss_refused(state, accepted, own.position, top.position)


def winner_refused(state: ClusterState, own: Vote, votes: tuple[Vote, ...]) -> str | None:
    """Return why this vote does not win under R7 and R10, ignoring any accepted loss, or None."""
    if progress.reverted(state, own):
        return f"candidate.reverted: {own.node} has less WAL than it had before"
    if astray(state, own):
        return f"candidate.astray: the WAL of {own.node} has diverged from the cluster's timeline history"
    votes = tuple(vote for vote in votes if not astray(state, vote))
    top = best(votes)
    if top is not None and own.position < top.position:
        return f"candidate.behind: {own.node} is behind {top.node}"
    lacks = votes_suffice(state, votes) if state.synchronous else within_lag(state, own.position)
    return may_open(state) or lacks


def may_run_on(state: ClusterState, votes: Iterable[Vote], accepted: AcceptedLoss | None = None) -> str | None:
    """Return why the last primary may still accept writes however much time has passed (R17), or None.

    After a pause it has no deadline. Only its own vote, its release or an operator's statement shows it has stopped.
    """
    appointment = state.appointment
    if (
        appointment is None
        or not appointment.unguarded
        or state.lease is LeaseStatus.RELEASED
        or data_loss.stopped(state, accepted)
    ):
        return None
    if any(vote.node == appointment.node and vote.incarnation == appointment.incarnation for vote in votes):
        return None
    return (
        f"lease.unguarded: {appointment.node} may be running without a lease deadline"
        f" because the cluster was paused; start"
        f" its node process, or power off its host and confirm that with --allow-data-loss --stopped {appointment.node}"
    )


def vouched_for(state: ClusterState, votes: Iterable[Vote], accepted: AcceptedLoss | None = None) -> str | None:
    """Return why the last primary may still accept writes in failsafe mode (R16), or None.

    This is needed only when R7 is overridden. Votes that satisfy R7 include a synchronous standby, which votes only
    after its failsafe confirmation has expired. The configuration is ignored, because that primary may have missed a
    change.
    """
    appointment, voters = state.appointment, {vote.node: vote.incarnation for vote in votes}
    if appointment is None or state.lease is LeaseStatus.RELEASED or data_loss.stopped(state, accepted):
        return None
    member = state.members.get(appointment.node)
    if member is None or member.incarnation != appointment.incarnation:
        return None  # R13a: a quorum recovery dropped its data, and the operator declared it permanently stopped
    if (
        not any(listed.wanted.failsafe for listed in state.sync)
        or voters.get(appointment.node) == appointment.incarnation
    ):
        return None
    if synchronous.silences(state.sync, voters):
        return None
    members = ", ".join(sorted(synchronous.union(state.sync)[0])) or "the other members"
    return (
        f"failsafe.votes_missing: {appointment.node} may still accept writes in failsafe mode,"
        f" confirmed by {members}, and the"
        f" votes do not rule that out; bring back one of them or the host of {appointment.node},"
        f" or power off that host and"
        f" confirm that with --allow-data-loss --stopped {appointment.node}"
    )


def appoint(state: ClusterState, command: Appoint) -> ClusterState | str:
    if state.election is None or state.election.number != command.election:
        return f"election.moved: primary election {command.election} is not open"
    refused = may_appoint(state, command.node, command.votes)
    if refused is not None:
        return refused
    highest = state.highest_timeline
    if not highest < command.timeline <= highest + TIMELINE_LEAP + 1:
        return f"timeline.used: the next free timeline is {highest + 1}"
    policy = policy_in_force(state)
    refused = synchronous.sync_set_refused(state, policy, command.wanted, command.node)
    if refused is not None:
        return refused
    own = next(v for v in command.votes if v.node == command.node)
    previous = state.last_primary.node if state.last_primary is not None else ""
    ended = state.appointment.ended if state.appointment is not None else None
    level = frozenset(v.node for v in command.votes if v.position == own.position)
    given_up = winner_refused(state, own, command.votes)
    policy = stored_policy(state.config)
    newest = SyncVersion(state.sync_now.version + 1, command.election, command.wanted)
    timelines = (*state.timelines, Timeline(command.timeline, command.election, command.node, own.position.timeline))
    entry = HistoryEntry(
        at=command.at,
        change=_change(state, command.node, previous),
        epoch=command.election,
        timeline=command.timeline,
        lsn=0,
        previous=previous,
        primary=command.node,
        reason=command.reason,
        start=own.position,
        votes={v.node: v.position for v in command.votes},
        election_at=state.election.at,
        wrote_at=command.wrote_at,
        lost=data_loss.lost(state, own, command.votes, given_up),
        recovery=state.recovery.number,
        facts=command.facts if isinstance(command, AppointWithFacts) else None,
    )
    # R7a: after an accepted loss the previous primary is not a holder; only the new primary's data counts.
    # The same applies to the first primary after a standby cluster, whose commits are synchronous at once (R24).
    ends_standby = state.last_primary is None
    alone = given_up is not None or ends_standby
    holders = level if alone else (level | {previous}) - {""}
    synchronous_now = state.synchronous or ends_standby
    before = _before(state, own if alone else None) if synchronous_now and not command.wanted.asynchronous else ()
    return replace(
        state,
        appointment=Appointment(
            epoch=command.election,
            node=command.node,
            incarnation=own.incarnation,
            timeline=command.timeline,
            start=own.position,
            holders=holders,
            ttl_s=policy.ttl_s,
            clock_drift=policy.clock_drift,
            guard_margin_s=policy.guard_margin_s,
            before=before,
            has_all_wal=state.format >= 2 and ended is not None and ended < own.position,
            ends_standby=ends_standby,
        ),
        lease=LeaseStatus.HELD,
        lease_over="",
        election=None,
        standby=None if ends_standby else state.standby,
        sync=(newest,) if synchronous_now else synchronous.appended(state.sync, newest),
        timelines=trimmed(timelines, TIMELINES_KEPT) if state.format >= 2 else timelines,
        reached=progress.at_appointment(state, own),
        history=(*state.history, entry)[-HISTORY_LIMIT:],
        zones=state.zones.after_loss(entry.lost.operation if entry.lost else "", own.position, command.timeline),
    )


def without_election(
    policy: Policy, epoch: int, node: str, incarnation: str, start: Position, before: tuple[Grounds, ...] = ()
) -> Appointment:
    """Appoint a data directory that is already a primary's, so that it stays on the timeline of `start`."""
    return Appointment(
        epoch=epoch,
        node=node,
        incarnation=incarnation,
        timeline=start.timeline,
        start=start,
        opened=True,
        holders=frozenset({node}),
        ttl_s=policy.ttl_s,
        clock_drift=policy.clock_drift,
        guard_margin_s=policy.guard_margin_s,
        before=before,
    )


def _before(state: ClusterState, alone: Vote | None) -> tuple[Grounds, ...]:
    """Return the earlier grounds that stay valid until the new synchronous set is finalized (R7a).

    `alone` is the winner's vote if an operator accepted a data loss. Then only the winner's own data counts.
    """
    return synchronous.kept(state.grounds) if alone is None else (Grounds(alone.node, alone.incarnation),)


def _change(state: ClusterState, node: str, previous: str) -> Change:
    operation = state.running_operation()
    if state.last_primary is None:
        return Change.FAILOVER if awaited_end(state) is None else Change.SWITCHOVER
    if operation is not None and operation.kind is OperationKind.SWITCHOVER and node != previous:
        return Change.SWITCHOVER
    return Change.REAPPOINTED if node == previous else Change.FAILOVER
