"""Operations that work on one member after another, and the start of scheduled operations.

Each step records what the member must replace, such as the postmaster that started at a certain time. No step is
repeated, whichever process is killed in between.
"""

from collections.abc import Callable, Iterable

from appliance.cluster import old_texts
from appliance.cluster.causes import Failure
from appliance.cluster.commands import (
    AdvanceOperation,
    BeginScheduled,
    BeginStep,
    Command,
    EndStepWithKill,
    StartOperation,
)
from appliance.cluster.records import NOTHING, Operation, OperationKind, Phase, Step
from appliance.cluster.standby.values import SOURCE
from appliance.cluster.state import ClusterState
from appliance.frozen import frozen, replace
from appliance.ha.admission.idempotency import with_request
from appliance.ha.admission.primary_change import target_of
from appliance.ha.admission.restart import chosen, lowered, order, restart_checks, rolls, undecided
from appliance.ha.election.cascade import donor
from appliance.ha.election.eligibility import describe, switchover_checks
from appliance.ha.election.sync_selection import wanted_now
from appliance.ha.leader.switchover import begin_due
from appliance.ha.leader.unclean_stop import kill_warning, step_warnings, takeover_warning
from appliance.ha.model.activity import STALL_LIMIT_S, Work
from appliance.ha.model.checks import Check, first_failed, refusal
from appliance.ha.model.disk.directory_kind import DirectoryKind
from appliance.ha.model.disk.rebuild import Way
from appliance.ha.model.reports import FRESH_S, Report, ReportSeen, loading_config
from appliance.ha.model.requests import Switchover
from appliance.ha.model.situation import Plan, Situation, fresh, unheard_s
from appliance.ha.model.waiting import standstill_s
from appliance.ha.model.write_stop import max_stop_of, overrun_warning

HAND_OVER_WAIT_S = 30.0
"""A standby that was restarted a moment ago may have to catch up before it can take over."""
MISSED_S = 60.0
"""A scheduled operation that is overdue by more than this fails instead of starting."""
PATIENCE_S = 10.0
"""How long to wait for the next member. A new Raft leader has no reports yet, and one missed poll is no failure."""
_SILENCE_LIMIT_S = 60.0
"""A reinit continues if the member's node process restarts within this time."""
_FINAL_REFUSALS = frozenset({"restart.nobody", "restart.no_candidate", "member.unknown", "zone.primary"})


@frozen
class Rollout:
    """What distinguishes one kind of member-by-member operation from the others."""

    done: str
    """past participle, for the final message"""
    current: Callable[[Report], str]
    """identifies what the member has now and the step replaces; empty if it has nothing"""
    limit_s: Callable[[Situation, Operation, bool], float | None]
    """how long one member may take; the last argument is true while it still has the old value"""
    absent: Callable[[ClusterState, Report], bool] = lambda _state, _report: False
    """whether the member has nothing to replace, and would not get it without this operation"""
    stops_server: bool = True
    loses_vote: bool = False
    """whether the member cannot vote again until it has copied from a primary"""
    late: str = "has not come back"
    failure: Callable[[Situation, Report], str] = lambda _now, _report: ""
    """why the member cannot complete its step, or empty"""
    obstacle: Callable[[ClusterState, Step], str] = lambda _state, _step: ""
    """why the cluster state rules out the running or next step, or empty"""
    finish: Callable[[Situation, Operation, str], Plan | None] = lambda situation, o, done: _end(
        situation, o, Phase.DONE, done
    )
    """ends the operation after its last step, with the given summary"""

    def advance(self, situation: Situation, operation: Operation) -> Plan | None:
        waiting = operation.next_step
        if waiting is not None and (obstacle := self.obstacle(situation.state, waiting)):
            return _end(situation, operation, Phase.FAILED, obstacle)
        if operation.step is not None:
            return _watch(self, situation, operation, operation.step)
        if waiting is None:
            names = ", ".join(dict.fromkeys(step.member for step in operation.steps))
            return self.finish(situation, operation, f"{self.done}: {names}")
        return _begin_step(self, situation, operation, waiting.member)


def start_limit_s(situation: Situation, operation: Operation) -> float:
    return (operation.wish.timeout_s if operation.wish is not None else 0.0) or situation.policy.primary_start_timeout_s


def _has_no_own_directory(state: ClusterState, report: Report) -> bool:
    left_out = state.adoption is not None and report.node in state.adoption.left_out
    if left_out and not (report.incarnation or report.running):
        return True
    foreign = any(alert.code == "member.foreign_directory" for alert in report.alerts)
    blocked = bool(report.notes.lacks_space) and not report.incarnation
    return foreign or blocked or report.damaged or report.directory in {DirectoryKind.MISSING, DirectoryKind.EMPTY}


def _no_intact_source(situation: Situation, report: Report) -> str:
    state, name, damaged = situation.state, report.node, report.notes.damaged_sources
    if report.notes.copy_failure is Failure.NO_SPACE:
        hint = "free disk space there and try again" + ", or add --in-place" * (report.notes.way is Way.BLOCKED)
        return f"{report.notes.damage}; {name} continues with its existing data; {hint}"
    source = (
        SOURCE if state.standby_leader == name else donor(state, situation.reports, situation.policy, name, damaged)
    )
    if (source or state.leader) not in damaged or situation.leader.leading_s <= situation.policy.failure_timeout_s:
        return ""
    then = "continues with its existing data" if report.notes.clone_optional else "keeps trying"
    hint = "repair the source; no-verify-checksums in postgresql.basebackup accepts damaged pages"
    return f"no intact copy from {' or '.join(damaged)}: {report.notes.damage}; {name} {then}; {hint}"


def _elected_with_old_data(state: ClusterState, step: Step) -> str:
    appointment = state.last_primary
    if appointment is None or appointment.node != step.member or step.replaces not in {"", appointment.incarnation}:
        return ""
    return (
        f"{appointment.node} was elected primary and keeps its data;"
        f" switch over, and run `appliance reinit {appointment.node}` again"
    )


def _copy_limit_s(situation: Situation, operation: Operation, _unchanged: bool) -> float | None:
    """A copy may take any time, as long as its member reports."""
    assert operation.step is not None
    return _SILENCE_LIMIT_S if unheard_s(situation, operation.step.member) > _SILENCE_LIMIT_S else None


def _finish_restart(situation: Situation, operation: Operation, done: str) -> Plan | None:
    """Let a restart of pending members succeed only if their settings are in force.

    A later change of the configuration, or a limit that the primary has not lowered yet, is only mentioned.
    """
    state, wish = situation.state, operation.wish
    if wish is None or not wish.pending:
        return _end(situation, operation, Phase.DONE, done)
    if wish.role:  # a switchover has changed the roles
        wish = replace(wish, role="", members=tuple(step.member for step in operation.steps))
    began = next((mark.at for mark in operation.marks if mark.phase is not Phase.SCHEDULED), "")
    problems = [f"{name} {why}" for name, why in undecided(state, situation.reports, wish).items()]
    failed = bool(problems)
    for name in sorted(chosen(state, situation.reports, wish)):
        seen = situation.reports[name]
        held = lowered(situation.reports.get(state.primary or name)) if name != state.primary else frozenset()
        left = seen.report.pending.keys() - held - {"logical_slots"}
        failed |= bool(left)
        why = " until the primary has lowered it" if held and not left else ""
        problems.append(f"{name} keeps the old {', '.join(sorted(seen.report.pending))}{why}")
    if failed and state.config.at <= began:
        return _give_up(situation, operation, PATIENCE_S, f"{done}, but {'; '.join(problems)}; see `appliance status`")
    return _end(situation, operation, Phase.DONE, "; ".join((done, *problems)))


def _awaits_lower_limit(situation: Situation, operation: Operation, seen: ReportSeen) -> bool:
    """Return whether a standby has yet to replay the primary's lower limit. It would start with the old one again."""
    primary = situation.reports.get(situation.state.primary or "")
    if operation.kind is not OperationKind.RESTART or primary is None or not lowered(seen) - lowered(primary):
        return False
    behind = not 0 < primary.report.lsn <= seen.report.replayed_lsn
    return behind and _stalled_s(situation, operation, (seen.report.node,)) <= HAND_OVER_WAIT_S


RESTART = Rollout(
    done="restarted",
    current=lambda report: report.postmaster_start if report.running else "",
    limit_s=lambda situation, operation, _unchanged: start_limit_s(situation, operation),
    absent=lambda state, report: state.pause is not None and not report.running,
    finish=_finish_restart,
)
REINIT = Rollout(
    done="reinitialized",
    current=lambda report: report.incarnation,
    limit_s=_copy_limit_s,
    absent=_has_no_own_directory,
    loses_vote=True,
    failure=_no_intact_source,
    obstacle=_elected_with_old_data,
)


def begin_scheduled(situation: Situation) -> Plan | None:
    """Start a scheduled operation that is due. One that missed its time fails, as the operator chose that time."""
    if situation.state.pause is not None:
        return None
    due = (
        o
        for o in situation.state.operations
        if o.phase is Phase.SCHEDULED and situation.wall_s >= (o.due_unix_s or 0.0)
    )
    return next((plan for operation in due if (plan := _begin(situation, operation)) is not None), None)


def _begin(situation: Situation, operation: Operation) -> Plan | None:
    """Start the operation if it passes the checks that a new request would face."""
    late_s = situation.wall_s - (operation.due_unix_s or 0.0)
    epoch = situation.state.appointment.epoch if situation.state.appointment is not None else 0
    if (wish := operation.wish) is None:
        failed, command = begin_due(situation, operation, epoch)
    else:
        failed = first_failed(restart_checks(situation.state, situation.reports, wish))
        members = order(situation.state, situation.reports, chosen(situation.state, situation.reports, wish))
        command = BeginScheduled(
            operation.id, epoch, situation.wall_time, members, rolls(situation.state, situation.reports, wish)
        )
    if late_s > MISSED_S:
        why = f": {failed.code}: {describe(failed)}" if failed is not None else ""
        return _end(situation, operation, Phase.FAILED, f"it was due {late_s:.0f} s ago and could not start{why}")
    if situation.leader.config_s <= FRESH_S and loading_config(situation.state, situation.reports):
        return None
    if failed is not None and _is_final(situation, operation, failed):
        return _end(
            situation, operation, Phase.FAILED, f"it was due, but cannot start: {failed.code}: {describe(failed)}"
        )
    if failed is not None:
        return None
    return Plan(f"{operation.kind} {operation.id} is due", (command,))


def _is_final(situation: Situation, operation: Operation, failed: Check) -> bool:
    """Return whether waiting cannot help, so that the operation would only block the next scheduled one."""
    if situation.state.primary is None and situation.state.standby_leader is None:
        return False  # an election may still change the roles
    if (wish := operation.wish) is not None:
        named = chosen(situation.state, situation.reports, replace(wish, pending=False, below_version=0))
        reports = [situation.reports[name].report for name in named if name in situation.reports]
        # Of a PostgreSQL that is down or just starting, neither the version nor the pending parameters are known.
        if wish.below_version and any(not report.server_version for report in reports):
            return False
        if wish.pending and any(report.in_recovery is None for report in reports):
            return False
    if failed.code == "candidate.not_primary":  # without a target, this check says nothing about the other members
        return failed.candidate == operation.target
    return failed.code in _FINAL_REFUSALS


def _begin_step(rollout: Rollout, situation: Situation, operation: Operation, member: str) -> Plan | None:
    """Start the next member's step, once the synchronous set has settled after the previous step."""
    seen = fresh(situation, member)
    nothing = seen is not None and rollout.absent(situation.state, seen.report)
    if not (situation.state.settled or nothing) or situation.state.election is not None:
        return None
    if rollout.stops_server and situation.state.running_operation() is not None:
        return None  # the member may be the target of that switchover, or have a vote that its election needs
    if seen is None:
        return _give_up(
            situation, operation, PATIENCE_S, f"{member} is not reporting: check that its node process is running"
        )
    if rollout.stops_server and not nothing and _leaving_sync_set(rollout, situation, member):
        return None
    if _awaits_lower_limit(situation, operation, seen):
        return None
    has = NOTHING if nothing else rollout.current(seen.report)
    if not has:
        return _give_up(
            situation,
            operation,
            PATIENCE_S,
            f"{member}: PostgreSQL is {seen.report.status}, {seen.report.doing}",
            (member,),
        )
    if operation.rolling and situation.state.primary == member:
        failed = refusal(switchover_checks(situation.state, situation.reports, situation.policy, ""))
        if failed is not None:
            why = f"cannot switch over from {member}: {failed.code}: {describe(failed)}"
            return _give_up(situation, operation, HAND_OVER_WAIT_S, why, situation.state.members)
    command = BeginStep(operation.id, member, has, situation.wall_time)
    return Plan(f"{operation.kind} {operation.id}: starting on {member}", (command,))


def _give_up(
    situation: Situation, operation: Operation, after_s: float, why: str, members: Iterable[str] = ()
) -> Plan | None:
    return (
        _end(situation, operation, Phase.FAILED, why) if _stalled_s(situation, operation, members) > after_s else None
    )


def _stalled_s(situation: Situation, operation: Operation, members: Iterable[str]) -> float:
    return standstill_s(situation, situation.leader.waits_s.get(operation.id, 0.0), members)


def _leaving_sync_set(rollout: Rollout, situation: Situation, member: str) -> bool:
    """Return whether the member is about to leave the synchronous set. Stopping it earlier would stall commits."""
    wanted = wanted_now(situation.state, situation.policy, situation.reports, situation.leader)
    if wanted is None:  # the primary may be lost, and the election would need this member's vote (R13)
        return rollout.loses_vote and situation.state.may_wait_for(member)
    return member in situation.state.sync_now.wanted.members - wanted.members


def _watch(rollout: Rollout, situation: Situation, operation: Operation, step: Step) -> Plan | None:
    """End the step once the member reports a new value and is back in its role, or fail it after the timeout."""
    seen = fresh(situation, step.member)
    if seen is not None and rollout.current(seen.report) not in {"", step.replaces} and _back(situation, seen.report):
        waited_s = situation.leader.waits_s.get(operation.id, 0.0)
        stopped = operation.kind is OperationKind.RESTART and step.replaces != NOTHING
        killed = seen.report.killed if stopped else ""
        detail = f"{step.member} is back after {waited_s:.1f} s{kill_warning(step.member, killed)}"
        command = EndStepWithKill(operation.id, step.member, situation.wall_time, detail, killed)
        return Plan(f"{operation.kind} {operation.id}: {step.member} is back", (command,))
    if seen is not None and (failure := rollout.failure(situation, seen.report)):
        return _end(situation, operation, Phase.FAILED, failure)
    if step.by_switchover and (
        (move := _switch_over(situation, operation, step)) or situation.state.running_operation()
    ):
        return move
    unmoved = seen is not None and rollout.current(seen.report) == step.replaces
    late_s, limit_s = situation.leader.waits_s.get(operation.id, 0.0), rollout.limit_s(situation, operation, unmoved)
    if step.by_switchover:  # neither the switchover nor a rewind or copy after it is limited here
        late_s = 0.0 if seen is not None and seen.report.progress else min(late_s, situation.leader.epoch_s)
    given = operation.wish is not None and operation.wish.timeout_s > 0
    activity = seen.report.activity if seen is not None else None
    if limit_s is not None and not given and activity is not None and activity.work is Work.CHECKPOINT:
        limit_s += STALL_LIMIT_S  # the member waits that long for a hung checkpoint before it begins to stop
    # A former primary may need the new one's first checkpoint for its rewind.
    members = (step.member, situation.state.primary or "") if step.by_switchover else (step.member,)
    if limit_s is None or standstill_s(situation, late_s, () if given else members) <= limit_s:
        return None
    doing = "it is not reporting" if seen is None else seen.report.trouble or seen.report.doing
    return _end(situation, operation, Phase.FAILED, f"{step.member} {rollout.late} after {late_s:.0f} s: {doing}")


def _back(situation: Situation, report: Report) -> bool:
    """Return whether it streams, or is a primary that accepts clients. Without a primary, a running standby counts."""
    if not report.running or report.in_recovery is None:
        return False
    if report.in_recovery:
        return report.streaming or report.restoring or situation.state.leader in {None, report.node}
    return report.gate == ""


def _is_part_of(state: ClusterState, move: Operation, restart: Operation) -> bool:
    """Tell a rolling restart's own switchover from an operator's request that happens to have its ID."""
    if restart.request is None:  # an operator's switchover may then lack its stored request too
        return old_texts.is_part_of(move, restart)
    return move.request is None and state.operations.index(move) > state.operations.index(restart)


def _switch_over(situation: Situation, operation: Operation, step: Step) -> Plan | None:
    """Run the primary's step of a rolling restart as a separate switchover, which restarts it as a standby."""
    name = f"{operation.id}-{sum(s.done for s in operation.steps)}"
    move = next((o for o in situation.state.operations if o.id == name), None)
    if move is not None and not _is_part_of(situation.state, move, operation):
        return _end(
            situation, operation, Phase.FAILED, f"another operation has the ID {name}; request the restart again"
        )
    if move is not None:
        failed = move.phase.ended and move.phase is not Phase.DONE
        detail = f"the switchover from {step.member} failed: {move.message}"
        return _end(situation, operation, Phase.FAILED, detail) if failed else None
    appointment = situation.state.appointment
    if appointment is None or appointment.node != step.member:
        return None  # it is no longer the primary, and comes back as a standby anyway
    command: Command = StartOperation(
        id=name,
        kind=OperationKind.SWITCHOVER,
        requester=operation.requester,
        reason=f"rolling restart {operation.id}",
        target=target_of(Switchover(), situation),
        epoch=appointment.epoch,
        at=situation.wall_time,
    )
    if max_stop_s := max_stop_of(operation):
        command = with_request(command, name, Switchover(max_stop_s=max_stop_s))
    return Plan(f"{operation.kind} {operation.id}: switching over from {step.member}", (command,))


def _end(situation: Situation, operation: Operation, phase: Phase, detail: str) -> Plan:
    moves = {f"{operation.id}-{number}" for number, step in enumerate(operation.steps) if step.by_switchover}
    stops = (
        operation,
        *(other for other in situation.state.operations if other.id in moves and other.phase is Phase.DONE),
    )
    overruns = "".join(overrun_warning(situation.state, each, situation.wall_s) for each in stops)
    warnings = step_warnings(operation) + takeover_warning(situation.state, operation) + overruns
    command = AdvanceOperation(operation.id, phase, situation.wall_time, detail + warnings)
    return Plan(f"{operation.kind} {operation.id}: {detail}", (command,))
