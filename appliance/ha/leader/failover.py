"""Primary elections: when one opens, which votes it waits for, and when it has a winner (R3, R6, R7, R9, R10)."""

from appliance.cluster import data_loss, elections, synchronous
from appliance.cluster.causes import StopCause
from appliance.cluster.commands import AppointWithFacts, Depose, OpenElection
from appliance.cluster.records import OperationKind, Phase
from appliance.cluster.sites.roles import yields
from appliance.cluster.state import ClusterState
from appliance.cluster.values import Appointment, LeaseStatus, Vote
from appliance.ha.election import outcome
from appliance.ha.election.eligibility import voters
from appliance.ha.election.ranking import (
    TARGET_WAIT_S,
    awaited,
    best,
    choose,
    counted_votes,
    ends,
    for_its_clock,
    for_want_of_room,
    why_no_winner,
)
from appliance.ha.election.sync_selection import wanted_next
from appliance.ha.leader.archive_replay import begin_replay, replay_note
from appliance.ha.leader.unclean_stop import election_facts, primary_stop, with_kill
from appliance.ha.model import read_lease
from appliance.ha.model.disk.slow_disk import why_slow
from appliance.ha.model.disk.storage import has_lossless_successor
from appliance.ha.model.predicates import free_timeline, keeps_lease_while_down
from appliance.ha.model.reports import FRESH_S
from appliance.ha.model.situation import Plan, Situation, fresh, in_vain, reported_position, silence_s
from appliance.ha.model.write_stop import stop_limit

VOTES_WAIT_S = 1.0
"""How long to wait for the vote of a member that is known to be up, before the best available vote wins."""
_RELEASE_S = 1.0
"""A node that works needs less time than this to kill PostgreSQL and release its lease."""


def depose_silent_primary(situation: Situation) -> Plan | None:
    """Revoke the lease, but only after a full ttl without a confirmed renewal (R3, R10)."""
    appointment, lease = situation.state.appointment, situation.state.lease
    # If the votes do not fence the holder of a contested lease, the election must wait for that lease to expire. This
    # happens when data loss was accepted, or when `failover.fencing` changed to `lease` after the election opened.
    restores = (
        situation.state.restore_in(Phase.STOPPING) is not None or situation.state.frozen
    )  # R19, R22: they need no votes
    waits = lease is LeaseStatus.CONTESTED and (
        restores
        or yields(situation.state)
        or _accepts_loss(situation.state)
        or not elections.fences_by_votes(situation.state)
    )
    if appointment is None or not (waits or lease is LeaseStatus.HELD):
        return None
    if keeps_lease_while_down(situation.state):
        return None  # no other member could be elected
    if appointment.unguarded and not data_loss.stated_stopped(situation.state):
        return None  # R17: it has no fencing deadline, so elapsed time proves nothing
    silent_s = silence_s(situation.leader)
    if silent_s <= situation.policy.depose_after_s:
        return None
    reason = f"{appointment.node} did not renew its lease of epoch {appointment.epoch} for {silent_s:.1f} s"
    return Plan(reason, (Depose(appointment.epoch, reason),), needs_silence_s=situation.policy.depose_after_s)


def _accepts_loss(state: ClusterState) -> bool:
    operation = state.running_operation()
    return operation is not None and data_loss.accepted(state, operation.target) is not None


def open_election(situation: Situation) -> Plan | None:
    """Open an election if the lease was released or has expired (R10), or if the primary appears to be down (R9)."""
    state = situation.state
    if state.election is not None or elections.may_open(state) is not None or state.appointment is None:
        return None
    if state.lease is not LeaseStatus.HELD:
        reason = _why_lease_ended(state, state.appointment)
    elif not (reason := _why_skip_release(situation, state.appointment)):
        return _suspect(situation, state.appointment)
    operation = state.running_operation()
    target = operation.target if operation is not None and operation.epoch == state.appointment.epoch else ""
    if operation is not None:
        name, why = f"{operation.kind} {operation.id}", f" ({operation.reason})" if operation.reason else ""
        reason = f"{name}{why}: {reason.removeprefix(f'{name}: ')}"
    return Plan(reason, (_election(situation, state.appointment, reason, target),))


def _why_skip_release(situation: Situation, appointment: Appointment) -> str:
    """Return why a primary that was told to stop is fenced by the votes (R9), or an empty string."""
    seen = fresh(situation, appointment.node)
    limit = stop_limit(situation.state)
    if seen is not None and seen.report.outlives_kill and appointment.opened:
        reason = f"a process of PostgreSQL on {appointment.node} has outlived its kill"
    elif limit is not None and limit.is_failover and situation.leader.phase_s > limit.seconds + _RELEASE_S:
        if not read_lease.has_expired(situation, situation.leader.phase_s):
            return ""
        disk = why_slow(seen.report.storage) if seen is not None else ""
        reason = f"{appointment.node} has not stopped in {situation.leader.phase_s:.1f} s{f': {disk}' if disk else ''}"
    else:
        return ""
    return (
        reason
        if not appointment.unguarded and has_lossless_successor(situation.state, situation.reports, situation.policy)
        else ""
    )


def _why_lease_ended(state: ClusterState, appointment: Appointment) -> str:
    if not state.lease_over:
        return f"the lease of epoch {appointment.epoch} is {state.lease}"
    if state.lease is LeaseStatus.RELEASED:
        return f"{state.lease_over} (lease of epoch {appointment.epoch} released)"
    return f"lease {state.lease}: {state.lease_over}"


def _election(situation: Situation, appointment: Appointment, reason: str, target: str = "") -> OpenElection:
    position, at = reported_position(situation), situation.primary_heard_at
    return OpenElection(
        situation.state.epoch + 1,
        appointment.epoch,
        reason,
        target,
        position,
        "" if position is None else at,
        situation.wall_time,
    )


def _suspect(situation: Situation, appointment: Appointment) -> Plan | None:
    """Open an election before the lease expires, if the reachable members have every acknowledged commit (R9).

    An election also stops a primary that is merely partitioned from the Raft leader, so none is opened unless it can
    succeed. A primary that announced a restart of its node process gets its whole lease, because a start takes about as
    long as `failure_timeout`. After the restart, its first report may arrive before its renewal is confirmed.
    """
    if appointment.unguarded:
        return None  # R17: no other member can be elected without its vote
    silent_s = silence_s(situation.leader)
    if (
        not read_lease.has_expired(situation, silent_s)
        or _restarts(situation, appointment.node)
        or _renewal_pending(situation, appointment)
    ):
        return None
    heard = {
        name: mark for name, mark in voters(situation.state, situation.reports).items() if name != appointment.node
    }
    reason = f"{appointment.node} did not renew its lease of epoch {appointment.epoch} for {silent_s:.1f} s"
    if not synchronous.suffice(situation.state.grounds, heard):
        return None
    operation = situation.state.running_operation()
    target = operation.target if operation is not None and operation.epoch == appointment.epoch else ""
    fails_over = operation is not None and operation.kind is OperationKind.FAILOVER
    election = _election(situation, appointment, reason, target if fails_over else "")
    return Plan(reason, (election,), needs_silence_s=situation.policy.failure_timeout_s)


def _renewal_pending(situation: Situation, appointment: Appointment) -> bool:
    """Return whether the primary has recently requested a renewal, which is then about to be confirmed."""
    last = situation.reports.get(appointment.node)
    return (
        last is not None
        and last.report.renew_epoch == appointment.epoch
        and last.age_s <= situation.policy.failure_timeout_s
    )


def _restarts(situation: Situation, node: str) -> bool:
    """Return whether its last report, however old, announced a restart. The new node process clears the flag."""
    last = situation.reports.get(node)
    return last is not None and last.report.restarting


def drop_target(situation: Situation) -> Plan | None:
    """Reopen the election to all members if the requested target does not vote, or cannot win, in time."""
    election = situation.state.election
    if election is None or not election.target:
        return None
    if situation.leader.election_s <= TARGET_WAIT_S and not _is_outvoted(situation, election.target):
        return None
    appointment, choice = situation.state.appointment, choose(situation, counted_votes(situation))
    if appointment is None or (choice is not None and choice.node == election.target):
        return None
    dropped = (
        f"the target {election.target} could not win election {election.number} in {situation.leader.election_s:.1f} s"
    )
    reason = f"{election.reason}; {dropped}"
    return Plan(reason, (OpenElection(situation.state.epoch + 1, appointment.epoch, reason, at=situation.wall_time),))


def _is_outvoted(situation: Situation, target: str) -> bool:
    """Return whether a failover's target has less WAL than another standby. Votes are final, so waiting is useless."""
    operation = situation.state.running_operation()
    if operation is None or operation.kind is not OperationKind.FAILOVER or operation.allow_data_loss:
        return False
    positions = {vote.node: vote.position for vote in counted_votes(situation) if vote.node != operation.source}
    all_voted = awaited(situation) - {operation.source} <= positions.keys()
    if not situation.state.synchronous or not all_voted or target not in positions:
        return False
    _, choice = best(situation)
    return choice is None and positions[target] < max(positions.values())


def appoint(situation: Situation) -> Plan | None:
    """Elect the member with the highest WAL position (R7, R10). `rank` breaks ties.

    Wait briefly for the votes of members that are known to be up.
    """
    state, election = situation.state, situation.state.election
    if election is None:
        return None
    votes, choice = best(situation)
    missing = (awaited(situation) | _undoing_upgrade(situation)) - {v.node for v in counted_votes(situation)}
    if choice is None:
        why = why_no_winner(situation, votes)
        return Plan(f"election {election.number}: {why}", no_winner=why)
    if election.target and (
        choice.node != election.target or not _caught_up(state, choice, situation.leader.election_s)
    ):
        return Plan(f"election {election.number}: waiting for {election.target}")
    needless = election.target and elections.winner_refused(state, choice, votes) is None
    if missing and not needless and situation.leader.election_s <= _votes_wait_s(state, missing):
        return Plan(f"election {election.number}: waiting for the votes of {', '.join(sorted(missing))}")
    if (replay := begin_replay(situation, choice, votes)) is not None:
        return replay
    notes = f"{for_want_of_room(situation, choice)}{for_its_clock(situation, choice)}{in_vain(situation.leader)}"
    notes += replay_note(state, choice)
    facts = election_facts(situation, choice, votes)
    summary = outcome.summary(state, choice, votes, facts, situation.commit_wait_epoch)
    previous = state.appointment.node if state.appointment is not None else ""
    # After an accepted loss, a member that is ahead of the winner must be rebuilt before it can be synchronous.
    followers = {v.node for v in votes if v.position <= choice.position}
    if needless and not _accepts_loss(state):
        followers |= missing - {previous}  # their votes are not awaited, but the first commits must wait for them
    staying = (name for name in followers if not ends(situation, name))
    wanted = wanted_next(state, situation.policy, choice.node, staying, recovers=_is_recovery(state, choice, votes))
    timeline = free_timeline(state, situation.reports)
    reason = with_kill(f"{summary}{notes}", previous, facts, choice)
    command = AppointWithFacts(
        election.number, choice.node, votes, timeline, wanted, reason, situation.wall_time, situation.wrote_at, facts
    )
    return Plan(f"{summary}; election {election.number}: {outcome.tally(state, choice, votes)}{notes}", (command,))


def _is_recovery(state: ClusterState, choice: Vote, votes: tuple[Vote, ...]) -> bool:
    """Return whether the election accepts a loss, promotes a standby cluster, or follows a quorum recovery (R7c)."""
    follows_recovery = bool(state.history) and state.history[-1].recovery != state.recovery.number
    return follows_recovery or state.last_primary is None or elections.winner_refused(state, choice, votes) is not None


def _undoing_upgrade(situation: Situation) -> set[str]:
    """Return the old primary while it undoes pg_upgrade. It reports no data until it has its control file back."""
    live = (seen.report for seen in situation.reports.values() if seen.age_s <= FRESH_S)
    return {report.node for report in live if report.upgrade is not None and report.upgrade.converts}


def _votes_wait_s(state: ClusterState, missing: set[str]) -> float:
    """Do not wait if only the old primary's vote is missing: it may have crashed, and R7 is met without it."""
    appointment = state.last_primary
    if appointment is None:
        return TARGET_WAIT_S  # no rule proves that the votes so far include the standby cluster's latest WAL
    if appointment.node in missing and primary_stop(state).cause is StopCause.UPGRADE:
        return TARGET_WAIT_S  # pg_upgrade has added WAL there, which a standby cluster may receive from it
    crashed_only = missing <= {appointment.node}
    return 0.0 if state.synchronous and crashed_only else VOTES_WAIT_S


def _caught_up(state: ClusterState, vote: Vote, waited_s: float) -> bool:
    """Return whether the target has the old primary's last record, or the wait for that record has timed out."""
    known = state.last_known
    return known is None or vote.position > known or waited_s > VOTES_WAIT_S
