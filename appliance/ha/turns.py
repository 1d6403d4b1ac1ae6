"""An operator's restart or rebuild: what a member does in its turn, and when the raft leader passes the turn on.

The state names what has to go: the PostgreSQL that began at a certain time, or a certain data directory. So nothing is
done twice, whoever is killed in between.
"""

from appliance.cluster.commands import AdvanceOperation, BeginScheduled, BeginStep, EndStep, StartOperation
from appliance.cluster.config import Policy
from appliance.cluster.records import NOTHING, Operation, OperationKind, Phase, Step
from appliance.cluster.state import ClusterState
from appliance.cluster.values import LeaseStatus
from appliance.ha.actions import Checkpoint, Decision, NoteNeedsClone, Reload
from appliance.ha.checks import refusal, switchover_checks
from appliance.ha.facts import is_writable, may_resume
from appliance.ha.fences import stop_primary
from appliance.ha.reports import Report
from appliance.ha.restarts import chosen, order, restart_checks, rolls
from appliance.ha.seen import DirectoryKind, Observation
from appliance.ha.situation import Plan, Situation, fresh
from appliance.ha.standbys import wanted_now
from appliance.ha.start import stop_for

HAND_OVER_WAIT_S = 30.0
"""A standby that was restarted a moment ago may have to catch up before it can take over."""
RELOAD_LIMIT_S = 5.0
"""PostgreSQL reads its files within milliseconds, or finds a mistake in them and takes nothing."""
MISSED_S = 60.0
"""An operation that is later than this does not begin any more."""
PATIENCE_S = 10.0
"""For whose turn comes: a new raft leader has heard nobody yet, and one look without an answer is no end."""


def restart(state: ClusterState, seen: Observation, policy: Policy) -> Decision | None:
    """Stop the PostgreSQL that is to be replaced; the rules for one that does not run start the next.

    A primary writes its checkpoint before, so that clients wait for the stop and the start only.
    """
    found = state.turn(seen.me.name, OperationKind.RESTART)
    if found is None or seen.postmaster is None or seen.postmaster.started != found[1].replaces:
        return None
    operation, step = found
    if step.by_switchover or state.election is not None:
        return None
    reason = f"{operation.kind} {operation.id}"
    if not is_writable(seen):
        return stop_for(seen, reason, policy)
    if may_resume(state, seen) is None or seen.checkpointing:
        return None
    if seen.stopping_s is None and seen.checkpointed_operation != operation.id and seen.failed_checkpoint is None:
        return Decision(f"{reason}: checkpoint, so that the stop is short", (Checkpoint(operation.id),))
    return stop_primary(reason, seen, policy)


def reload(state: ClusterState, seen: Observation, policy: Policy) -> Decision | None:
    """What the appliance writes is loaded by itself; this is for what others have changed."""
    found = state.turn(seen.me.name, OperationKind.RELOAD)
    if found is None or seen.instance is None or seen.instance.conf_load_time != found[1].replaces:
        return None
    return Decision(f"reload {found[0].id}", (Reload(found[0].id),))


def rebuild_on_request(state: ClusterState, seen: Observation, policy: Policy) -> Decision | None:
    """Note that the data directory is to be replaced by a copy; only while there is a primary to copy from (R13)."""
    found = state.turn(seen.me.name, OperationKind.REINIT)
    if found is None or seen.notes.needs_clone or (seen.directory.incarnation or NOTHING) != found[1].replaces:
        return None
    if state.lease is not LeaseStatus.HELD or not state.has_source:
        return None
    return Decision(f"reinit {found[0].id}: a new copy is wanted", (NoteNeedsClone(),))


def take_turns(now: Situation) -> Plan | None:
    """Pass the turn on in each restart or rebuild under way."""
    works = (operation for operation in now.state.under_way if not operation.kind.moves_primary)
    return next((plan for operation in works if (plan := _go_on(now, operation)) is not None), None)


def begin_scheduled(now: Situation) -> Plan | None:
    """Begin what is due. What could not be begun in time is not caught up on: whoever chose the time had a reason."""
    if now.state.pause is not None:
        return None
    due = (o for o in now.state.operations if o.phase is Phase.SCHEDULED and now.wall_s >= (o.due_unix_s or 0.0))
    return next((plan for operation in due if (plan := _begin(now, operation)) is not None), None)


def _begin(now: Situation, operation: Operation) -> Plan | None:
    """With the checks that it would meet if it were asked for now."""
    members, rolling, late_s = tuple[str, ...](), False, now.wall_s - (operation.due_unix_s or 0.0)
    if operation.wish is not None:
        checks = restart_checks(now.state, now.reports, operation.wish)
        failed = next((check for check in checks if not check.ok), None)
        members = order(now.state, now.reports, chosen(now.state, now.reports, operation.wish))
        rolling = rolls(now.state, now.reports, operation.wish)
    else:
        failed = refusal(switchover_checks(now.state, now.reports, now.policy, operation.target))
    if late_s > MISSED_S:
        why = f": {failed.code}: {failed.candidate} {failed.detail}" if failed is not None else ""
        return _end(now, operation, Phase.FAILED, f"it was due {late_s:.0f} s ago, and could not begin{why}")
    if failed is not None:
        return None
    epoch = now.state.appointment.epoch if now.state.appointment is not None else 0
    command = BeginScheduled(operation.id, epoch, now.wall_time, members, rolling)
    return Plan(f"{operation.kind} {operation.id} is due", (command,))


def _go_on(now: Situation, operation: Operation) -> Plan | None:
    if operation.step is not None:
        return _watch(now, operation, operation.step)
    waiting = operation.next_step
    if waiting is None:
        names = ", ".join(dict.fromkeys(step.member for step in operation.steps))
        return _end(now, operation, Phase.DONE, f"{_DONE[operation.kind]}: {names}")
    return _pass_on(now, operation, waiting.member)


_DONE = {OperationKind.RESTART: "restarted", OperationKind.RELOAD: "reloaded", OperationKind.REINIT: "copied anew"}


def _pass_on(now: Situation, operation: Operation, member: str) -> Plan | None:
    """To one after the other: commits wait for whoever had the turn before as they did, before the next one goes."""
    seen = fresh(now, member)
    nothing = seen is not None and _has_nothing(now, operation, seen.report)
    if not (now.state.settled or nothing) or now.state.election is not None:
        return None
    if seen is None:
        return _give_up(now, operation, PATIENCE_S, f"{member} is silent: is its node process running?")
    if operation.kind is not OperationKind.RELOAD and not nothing and _could_be_spared(now, member):
        return None
    has = NOTHING if nothing else _has(operation, seen.report)
    if not has:
        return _give_up(
            now, operation, PATIENCE_S, f"{member}: PostgreSQL is {seen.report.status}, {seen.report.doing}"
        )
    if operation.rolling and now.state.primary == member:
        failed = refusal(switchover_checks(now.state, now.reports, now.policy, ""))
        if failed is not None:
            why = f"{member} cannot hand over: {failed.code}: {failed.candidate} {failed.detail}"
            return _give_up(now, operation, HAND_OVER_WAIT_S, why)
    command = BeginStep(operation.id, member, has, now.wall_time)
    return Plan(f"{operation.kind} {operation.id}: it is the turn of {member}", (command,))


def _give_up(now: Situation, operation: Operation, after_s: float, why: str) -> Plan | None:
    return _end(now, operation, Phase.FAILED, why) if now.leader.waits_s.get(operation.id, 0.0) > after_s else None


def _has_nothing(now: Situation, operation: Operation, report: Report) -> bool:
    """And would get nothing by itself."""
    if operation.kind is OperationKind.REINIT:
        return report.damaged or report.directory in {DirectoryKind.MISSING, DirectoryKind.EMPTY}
    return operation.kind is OperationKind.RESTART and now.state.pause is not None and not report.running


def _could_be_spared(now: Situation, member: str) -> bool:
    """Commits are about to wait for others instead: no client is to notice that it stops."""
    wanted = wanted_now(now.state, now.policy, now.reports, now.leader)
    return wanted is not None and member in now.state.sync_now.wanted.members - wanted.members


def _has(operation: Operation, report: Report) -> str:
    """What this member has that the operation replaces; empty: nothing."""
    match operation.kind:
        case OperationKind.REINIT:
            return report.incarnation
        case OperationKind.RELOAD:
            return report.conf_load_time
        case _:
            return report.postmaster_start if report.running else ""


def _watch(now: Situation, operation: Operation, step: Step) -> Plan | None:
    """Until the member has something else, and is back in its role with it."""
    seen = fresh(now, step.member)
    if seen is not None and _has(operation, seen.report) not in {"", step.replaces} and _back(now, seen.report):
        waited_s = now.leader.waits_s.get(operation.id, 0.0)
        command = EndStep(operation.id, step.member, now.wall_time, f"{step.member} is back after {waited_s:.1f} s")
        return Plan(f"{operation.kind} {operation.id}: {step.member} is back", (command,))
    if step.by_switchover:
        return _hand_over(now, operation, step)
    unmoved = seen is not None and _has(operation, seen.report) == step.replaces
    late_s, limit_s = now.leader.waits_s.get(operation.id, 0.0), _limit_s(now, operation, unmoved=unmoved)
    if limit_s is None or late_s <= limit_s:
        return None
    doing = "it is silent" if seen is None else seen.report.trouble or seen.report.doing
    what = "has not read its files" if operation.kind is OperationKind.RELOAD else "is not back"
    return _end(now, operation, Phase.FAILED, f"{step.member} {what} after {late_s:.0f} s: {doing}")


def _limit_s(now: Situation, operation: Operation, *, unmoved: bool) -> float | None:
    """How long one member may take. A copy takes as long as it takes; who dies in a reload reads all at its start."""
    match operation.kind:
        case OperationKind.REINIT:
            return None
        case OperationKind.RELOAD if unmoved:
            return RELOAD_LIMIT_S
        case _:
            asked_s = operation.wish.timeout_s if operation.wish is not None else 0.0
            return asked_s or now.policy.primary_start_timeout_s


def _back(now: Situation, report: Report) -> bool:
    """It streams, or is the open primary that lets applications in; without a primary there is nothing to stream."""
    if not report.running or report.in_recovery is None:
        return False
    if report.in_recovery:
        return report.streaming or report.restoring or now.state.primary is None
    return report.gate == ""


def _hand_over(now: Situation, operation: Operation, step: Step) -> Plan | None:
    """The primary's turn in a rolling restart: a switchover of its own, which restarts it as a standby."""
    name = f"{operation.id}-{sum(s.done for s in operation.steps)}"
    move = next((o for o in now.state.operations if o.id == name), None)
    if move is not None:
        failed = move.phase.ended and move.phase is not Phase.DONE
        words = f"{step.member} did not hand over: {move.message}"
        return _end(now, operation, Phase.FAILED, words) if failed else None
    held = now.state.appointment
    if held is None or held.node != step.member:
        return None  # it has lost its role by itself, and comes back as a standby
    command = StartOperation(
        id=name,
        kind=OperationKind.SWITCHOVER,
        requester=operation.requester,
        reason=f"rolling restart {operation.id}",
        target="",
        epoch=held.epoch,
        at=now.wall_time,
    )
    return Plan(f"{operation.kind} {operation.id}: {step.member} hands over", (command,))


def _end(now: Situation, operation: Operation, phase: Phase, detail: str) -> Plan:
    command = AdvanceOperation(operation.id, phase, now.wall_time, detail)
    return Plan(f"{operation.kind} {operation.id}: {detail}", (command,))
