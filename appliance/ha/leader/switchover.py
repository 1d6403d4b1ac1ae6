"""The phases of a switchover or manual failover. Each step depends on the current state, not on earlier steps."""

from collections.abc import Mapping

from appliance.cluster import elections
from appliance.cluster.archive_replay.sources import last_replay
from appliance.cluster.citus.groups import is_listed
from appliance.cluster.citus.policy import HOLD_GRACE_S, HOLD_PAUSE_S
from appliance.cluster.commands import AdvanceOperation, BeginScheduled, BeginScheduledTo
from appliance.cluster.config import Policy
from appliance.cluster.records import Operation, OperationKind, Phase
from appliance.cluster.state import ClusterState
from appliance.cluster.values import LeaseStatus
from appliance.frozen import replace
from appliance.ha.admission.primary_change import requested_checks, target_of, write_stop_check
from appliance.ha.election.eligibility import describe, failover_checks
from appliance.ha.election.ranking import choose, counted_votes, why_no_winner
from appliance.ha.leader.unclean_stop import result_of_move
from appliance.ha.model.checks import Check, refusal
from appliance.ha.model.disk.slow_disk import SLOW_WRITE_S, longest_wait_s, why_slow
from appliance.ha.model.disk.storage import successors
from appliance.ha.model.lag import replay_left_s
from appliance.ha.model.reports import FRESH_S, Report, ReportSeen
from appliance.ha.model.requests import Switchover, request_of
from appliance.ha.model.situation import Plan, Situation, fresh, storage_of
from appliance.ha.model.waiting import standstill_s
from appliance.ha.model.write_stop import overrun_warning

CHECKPOINT_WAIT_S = 10.0
"""Before the stop: how long to wait while neither the checkpoints nor a candidate's replay progress."""
ELECTING_LIMIT_S = 30.0
"""A switchover or failover fails if no member is elected within this time, or within two ttl if that is longer."""
_REPLAYED_S = 0.5
_TRANSIENT = frozenset({"candidate.lagging", "candidate.replay", "candidate.slots"})


def advance_operation(situation: Situation) -> Plan | None:
    """Move the running switchover or failover to its next phase."""
    operation = situation.state.running_operation()
    if operation is None:
        return None
    step = _next_phase(situation, operation)
    if step is None:
        return None
    phase, detail = step
    if phase.ended:
        detail += overrun_warning(situation.state, operation, situation.wall_s)
    command = AdvanceOperation(operation.id, phase, situation.wall_time, detail)
    return Plan(f"{operation.kind} {operation.id}: {detail}", (command,))


def _next_phase(situation: Situation, operation: Operation) -> tuple[Phase, str] | None:
    state, appointment = situation.state, situation.state.appointment
    if appointment is None:
        return (Phase.FAILED, "the cluster is not bootstrapped")
    if appointment.epoch > operation.epoch:
        return _after_appointment(situation, operation)
    if state.lease is not LeaseStatus.HELD:
        if operation.phase in {Phase.REQUESTED, Phase.STOPPING}:
            stopped = "has stopped" if state.lease is LeaseStatus.RELEASED else "has lost its lease"
            return (Phase.ELECTING, f"{appointment.node} {stopped}" if operation.source else "there is no primary")
        return _fail_without_winner(situation, operation, situation.leader.phase_s)
    if operation.phase is Phase.REQUESTED:
        return _may_stop(situation, operation)
    return None


def _fail_without_winner(situation: Situation, operation: Operation, waited_s: float) -> tuple[Phase, str] | None:
    """Fail the operation if no member can win. The election stays open, so the operator can make another request."""
    votes = counted_votes(situation)
    refused = next(
        (elections.may_appoint(situation.state, v.node, votes) for v in votes if v.node == operation.target), None
    )
    if refused is not None and refused.startswith("loss."):
        return (Phase.FAILED, refused)
    limit_s = max(ELECTING_LIMIT_S, 2 * situation.policy.ttl_s)
    replay = last_replay(situation.state)
    if replay is not None:  # its end has opened the election
        waited_s = min(waited_s, situation.leader.election_s)
    if standstill_s(situation, waited_s, situation.state.members) <= limit_s or choose(situation, votes):
        return None
    reason = f"no primary was elected within {limit_s:.0f} s: {why_no_winner(situation, votes)}"
    return (Phase.FAILED, reason if replay is None else f"{reason}; {replay.result}")


def _after_appointment(situation: Situation, operation: Operation) -> tuple[Phase, str] | None:
    appointment = situation.state.appointment
    assert appointment is not None
    if appointment.opened:
        summary = f"{appointment.node} is primary on timeline {appointment.timeline}"
        slow_disk = why_slow(storage_of(situation, operation.source))
        if operation.target == appointment.node or (not operation.target and appointment.node != operation.source):
            return result_of_move(situation.state, operation, summary, slow_disk)
        wanted = operation.target or "another member"
        return (Phase.FAILED, result_of_move(situation.state, operation, f"{summary}, not {wanted}", slow_disk)[1])
    if operation.phase in {Phase.REQUESTED, Phase.STOPPING, Phase.ELECTING}:
        return (Phase.PROMOTING, f"{appointment.node} was elected as primary of epoch {appointment.epoch}")
    # If the winner is lost before it accepts writes, the next election may still choose the operation's target.
    return (
        None
        if situation.state.lease is LeaseStatus.HELD
        else _fail_without_winner(situation, operation, situation.leader.election_s)
    )


def _may_stop(situation: Situation, operation: Operation) -> tuple[Phase, str] | None:
    """Repeat the checks before the primary is stopped. Up to this point, nothing has changed."""
    if not operation.source:
        return None
    source = fresh(situation, operation.source)
    stalled_s = standstill_s(situation, situation.leader.phase_s, awaited_members(situation.state, operation))
    if source is None:
        # In a failover the primary may be down, and its lease then expires. A switchover needs it running.
        waits = operation.kind is OperationKind.FAILOVER or stalled_s <= CHECKPOINT_WAIT_S
        return None if waits else (Phase.FAILED, f"{operation.source} is not reporting")
    failed = refusal(checks := _checks_again(situation, operation))
    if failed is not None:
        # One late report must not waste minutes of checkpoints.
        may_pass = failed.code in _TRANSIENT or situation.leader.phase_s > CHECKPOINT_WAIT_S
        catches_up = may_pass and stalled_s <= CHECKPOINT_WAIT_S
        return None if catches_up else (Phase.FAILED, f"{failed.code}: {describe(failed)}")
    if operation.kind is OperationKind.FAILOVER and successors(
        situation.state, situation.reports, situation.policy, operation.source
    ):
        return (Phase.STOPPING, f"stopping {operation.source} without a checkpoint")
    checkpointed = source.report.checkpointed_operation == operation.id
    if needs_hold(situation.state, situation.policy, operation):  # the primary asks for it once `is_prepared` holds
        step = after_hold(operation, situation.policy, source.report, stalled_s - CHECKPOINT_WAIT_S)
    elif stalled_s > CHECKPOINT_WAIT_S or is_prepared(situation.state, operation, source.report, situation.reports):
        late = f"no checkpoint completed within {situation.leader.phase_s:.0f} s; shutdown may take longer"
        step = (Phase.STOPPING, "checkpoint complete" if checkpointed else late)
    else:
        return None
    if step is None or step[0] is Phase.FAILED or operation.kind is OperationKind.FAILOVER:
        return step
    request = _request(operation)
    if request.max_stop_s and not checkpointed:
        return (Phase.FAILED, "operation.stop: no checkpoint has completed, so writes may stop longer than --max-stop")
    stop = write_stop_check(request, situation, checks)
    return step if stop.ok else (Phase.FAILED, f"{stop.code}: {stop.detail}")


def needs_hold(state: ClusterState, policy: Policy, operation: Operation) -> bool:
    """A Citus worker stops its primary only after the coordinator holds the statements for that group."""
    wanted = policy.citus is not None and policy.citus.hold != "none" and operation.id not in state.citus.unheld
    return wanted and operation.kind is OperationKind.SWITCHOVER and is_listed(state)


def after_hold(operation: Operation, policy: Policy, primary: Report, waited_s: float) -> tuple[Phase, str] | None:
    """Return the next phase, or None to wait. `waited_s` counts from when the primary asks at the latest."""
    assert policy.citus is not None
    hold = primary.hold if primary.hold is not None and primary.hold.operation == operation.id else None
    if hold is not None and hold.held:
        return Phase.STOPPING, hold.detail
    if hold is None and waited_s <= 2 * (policy.citus.cooldown_s + HOLD_GRACE_S) + HOLD_PAUSE_S + FRESH_S:
        return None
    problem = f"the coordinator does not hold statements: {hold.detail if hold is not None else 'no answer in time'}"
    if primary.ending:
        return Phase.STOPPING, problem
    return Phase.FAILED, f"citus.hold: {problem}; try again, or accept failing statements with `switchover --no-hold`"


def awaited_members(state: ClusterState, operation: Operation) -> tuple[str, ...]:
    """Return the primary, and then the members that may replace it."""
    others = (name for name in state.members if name != operation.source and elections.excluded(state, name) is None)
    return (operation.source, operation.target) if operation.target else (operation.source, *others)


def is_prepared(state: ClusterState, operation: Operation, primary: Report, reports: Mapping[str, ReportSeen]) -> bool:
    """Return whether the primary's checkpoints have ended, and a candidate could be promoted at once."""
    candidates = (reports[name].report for name in awaited_members(state, operation)[1:] if name in reports)
    replay_s = min((_promotion_wait_s(report) for report in candidates if report.streaming), default=0.0)
    return primary.checkpointed_operation == operation.id and replay_s <= _REPLAYED_S


def _promotion_wait_s(candidate: Report) -> float:
    disk_s = longest_wait_s(candidate.storage)
    return replay_left_s(candidate) + (disk_s if disk_s > SLOW_WRITE_S else 0.0)


def _checks_again(situation: Situation, operation: Operation) -> tuple[Check, ...]:
    """Run the request's checks again on the current state."""
    idle = replace(situation.state, operations=())
    if operation.kind is OperationKind.FAILOVER:
        loss = operation.allow_data_loss
        return failover_checks(idle, situation.reports, situation.policy, operation.target, allow_data_loss=loss)
    request = replace(_request(operation), to=operation.target)
    return requested_checks(request, replace(situation, state=idle))


def _request(operation: Operation) -> Switchover:
    """A switchover that a rule has started may have no stored request."""
    return request_of(operation, Switchover) or Switchover(operation.target)


def begin_due(situation: Situation, operation: Operation, epoch: int) -> tuple[Check | None, BeginScheduled]:
    """Return the check that a scheduled switchover fails, if any, and the command that starts it."""
    request, begin = _request(operation), (operation.id, epoch, situation.wall_time)
    target = target_of(request, situation)
    command = BeginScheduled(*begin) if target == operation.target else BeginScheduledTo(*begin, target=target)
    return refusal(requested_checks(request, situation)), command
