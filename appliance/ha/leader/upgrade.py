"""The Raft leader's part in a major upgrade (R22): advance each phase from the reports, or give it up."""

from collections.abc import Callable, Iterable, Mapping

from appliance.cluster import elections
from appliance.cluster.apply import refusal_of
from appliance.cluster.backup.restore import may_still_write
from appliance.cluster.citus.groups import own_group
from appliance.cluster.commands import AdvanceOperation
from appliance.cluster.joint.roles import peers
from appliance.cluster.records import Operation, Order, Phase
from appliance.cluster.refusal import Refusal
from appliance.cluster.sites.roles import follows
from appliance.cluster.state import ClusterState
from appliance.cluster.upgrade.commands import (
    AdvanceUpgrade,
    BeginRollback,
    FailUpgrade,
    RestoreGeneration,
    SwitchGeneration,
)
from appliance.cluster.upgrade.generation import NOTHING_KEPT, config_conflict, stopped_with_primary, way_back
from appliance.cluster.upgrade.values import OPEN_LIMIT_S, Built, Stage, Stopped, Upgrade
from appliance.cluster.values import ASYNCHRONOUS, UNENDED, LeaseStatus, Member, NodeRole
from appliance.ha.election.sync_selection import wanted_next
from appliance.ha.leader.unclean_stop import why_unclean
from appliance.ha.model.predicates import primary_report
from appliance.ha.model.reports import FRESH_S, ReportSeen
from appliance.ha.model.situation import Plan, Situation, fresh, silence_s, unheard_s
from appliance.ha.model.upgrade import UpgradeRecord, UpgradeSeen
from appliance.ha.model.upgrade import UpgradeStep as Step
from appliance.ha.model.waiting import standstill_s
from appliance.ha.model.write_stop import estimate_of

_PREPARE_LIMIT_S = 900.0
_STRAGGLER_S = 5.0
"""The switch waits this long for standbys that it does not need. They are carried afterwards."""
_STATISTICS_SHARE = 0.15
"""Of the whole stop. Sampling takes longer for larger tables, and the stop must not grow with them."""
_BETWEEN_STEPS_S = 20.0
_PROMOTE_LIMIT_S = 600.0
_FINISH_SILENCE_S = 60.0
_REPLAY_LIMIT_S = 60.0
_ROLL_BACK = "fix the cause, or run `appliance upgrade postgres --rollback` where the upgrade was started"


def data_members(state: ClusterState) -> list[Member]:
    return [member for _, member in sorted(state.members.items()) if member.role is not NodeRole.WITNESS]


def stops_in_time(member: Member) -> bool:
    """Return whether the standby replays the primary's shutdown checkpoint at once."""
    return not (member.nostream or member.tags.get("apply_delay"))


def stopped_directory(reports: Mapping[str, ReportSeen], name: str) -> Stopped | None:
    seen = reports.get(name)
    return seen.report.upgrade.stopped if seen is not None and seen.age_s <= FRESH_S and seen.report.upgrade else None


def kept_lag_bytes(state: ClusterState, reports: Mapping[str, ReportSeen]) -> int | None:
    seen = reports.get(state.primary or "")
    return seen.report.upgrade.kept_lag_bytes if seen and seen.age_s <= FRESH_S and seen.report.upgrade else None


def shutdowns_s(state: ClusterState, reports: Mapping[str, ReportSeen]) -> tuple[float, list[str]]:
    """Return the time in which the primary and then the standbys stop, and the members without an estimate."""
    estimates = {member.name: estimate_of(reports.get(member.name)) for member in data_members(state)}
    known_s = {name: estimate.shutdown_s for name, estimate in estimates.items() if estimate is not None}
    unmeasured = sorted(estimates.keys() - known_s.keys())
    return known_s.pop(state.primary or "", 0.0) + max(known_s.values(), default=0.0), unmeasured


def rollback_obstacle(state: ClusterState, reports: Mapping[str, ReportSeen], upgrade: Upgrade) -> str:
    """Return why a rollback after the switch would stop the cluster in vain, or an empty string."""
    kept, primary = way_back(state), state.appointment.node if state.appointment is not None else ""
    if kept is None and follows(state):
        return ""
    runs = upgrade.diverged and upgrade.kept in reports and reports[upgrade.kept].age_s <= FRESH_S
    if kept is None or not (runs or kept == stopped_directory(reports, upgrade.kept)):
        return f"its node must run, with PostgreSQL {upgrade.plan.old_major} installed and its data directory unchanged"
    if may_still_write(state) and (primary not in reports or reports[primary].age_s > FRESH_S):
        return f"{primary} may still accept writes (failsafe mode or a pause); start its node, or fail over first"
    if (excluded := elections.excluded(state, upgrade.kept)) is not None:
        return f"{Refusal.parse(excluded).message}, so it would not be promoted; change that first"
    return ""


def advance_upgrade(situation: Situation) -> Plan | None:
    """While the cluster is frozen this rule always answers, so that no later rule proposes what would be refused."""
    upgrade = situation.state.upgrade
    if upgrade is None:
        return None
    follower = situation.state.standby_leader is not None
    plan = (_FOLLOWER_RULES if follower else _RULES)[upgrade.stage](situation, upgrade)
    if plan is not None or not upgrade.stage.frozen:
        return plan
    if upgrade.stage is not Stage.ROLLBACK and not follower and _is_late(situation, upgrade):
        return _fail(upgrade, f"--max-stop ({upgrade.plan.max_stop_s:g} s) was reached in phase {upgrade.stage}")
    return Plan(f"upgrade {upgrade.operation} is in phase {upgrade.stage}")


def _prepare(situation: Situation, upgrade: Upgrade) -> Plan | None:
    state, names = situation.state, [member.name for member in data_members(situation.state)]
    moved = state.lease is not LeaseStatus.HELD or state.epoch != upgrade.epoch or state.running_operation() is not None
    if moved and upgrade.plan.primary:
        return _fail(upgrade, "the primary has changed")
    if problem := _problem(situation, upgrade, names, Step.PREPARE):
        return _fail(upgrade, problem)
    if all(fresh(situation, name) and Step.PREPARE in _own(situation, upgrade, name).record.done for name in names):
        return _begin_stop(situation, upgrade)
    late = _stalled_s(situation, upgrade) > _PREPARE_LIMIT_S
    return _fail(upgrade, f"not every member was ready after {_PREPARE_LIMIT_S:g} s") if late else None


def _begin_stop(situation: Situation, upgrade: Upgrade) -> Plan | None:
    """Wait for the members' checkpoints."""
    reports = (situation.reports[member.name].report for member in data_members(situation.state))
    checkpointed = all(each.checkpointed_operation == upgrade.operation for each in reports)
    if not checkpointed and _stalled_s(situation, upgrade) <= _BETWEEN_STEPS_S:
        return None
    plan, (stops_s, _) = upgrade.plan, shutdowns_s(situation.state, situation.reports)
    if plan.primary and plan.awaits_statistics and stops_s > plan.max_stop_s:
        return _fail(upgrade, f"upgrade.stop: the shutdowns alone take about {stops_s:.0f} s; raise --max-stop")
    return _advance(situation, upgrade, "stopping PostgreSQL on all members")


def _stop(situation: Situation, upgrade: Upgrade) -> Plan | None:
    appointment = situation.state.appointment
    if appointment is None or situation.state.lease in UNENDED:
        return None
    if appointment.ended is None:
        return _fail(upgrade, why_unclean(situation.state, appointment.node))
    return _advance(situation, upgrade, f"running pg_upgrade on {appointment.node}")


def _convert(situation: Situation, upgrade: Upgrade) -> Plan | None:
    if problem := _problem(situation, upgrade, (upgrade.plan.primary,), Step.CONVERT):
        return _fail(upgrade, problem)
    built = _own(situation, upgrade, upgrade.plan.primary).record.built
    if built is None or _is_late(situation, upgrade):
        return None
    return _advance(
        situation, upgrade, f"sending the catalogs ({built.bundle.size_bytes >> 10} kB) to the standbys", built
    )


def _carry(situation: Situation, upgrade: Upgrade) -> Plan | None:
    state, plan = situation.state, upgrade.plan
    if problem := _problem(situation, upgrade, filter(None, (plan.primary, plan.kept)), Step.CARRY):
        return _fail(upgrade, problem)
    names = [m.name for m in data_members(state) if m.name not in {plan.primary, plan.kept} and stops_in_time(m)]
    carried = {
        name: built
        for name in names
        if fresh(situation, name) and (built := _own(situation, upgrade, name).record.built)
    }
    awaited = [name for name in names if name not in carried and not _problem(situation, upgrade, (name,), Step.CARRY)]
    kept = stopped_directory(situation.reports, plan.kept)
    if awaited and _waited_s(situation, upgrade) < _STRAGGLER_S:
        return None
    wanted = wanted_next(state, situation.policy, plan.primary, carried, recovers=True)
    command = SwitchGeneration(upgrade.number, tuple(carried.values()), kept, wanted)
    refused = "upgrade.standby: no standby is upgraded" if names and not carried else refusal_of(state, command)
    if refused is None:
        return Plan(f"upgrade {upgrade.operation}: switching to PostgreSQL {plan.new_major}", (command,))
    if awaited or (plan.kept and kept is None):
        return None
    causes = (Refusal.parse(refused).message, _problem(situation, upgrade, names, Step.CARRY))
    return _fail(upgrade, "; ".join(filter(None, causes)))


def _open(situation: Situation, upgrade: Upgrade) -> Plan | None:
    state, report, waited_s = (
        situation.state,
        primary_report(situation.state, situation.reports),
        _waited_s(situation, upgrade),
    )
    if state.primary is None or report is None or fresh(situation, report.node) is None:
        has_run = any(Step.ANALYZE in _own(situation, upgrade, name).record.begun for name in situation.reports)
        missing_s = max(silence_s(situation.leader), waited_s - upgrade.plan.max_stop_s) if has_run else waited_s
        return (
            _give_up_start(situation, upgrade)
            if standstill_s(situation, missing_s, state.members) > OPEN_LIMIT_S
            else None
        )
    own, wanted = _own(situation, upgrade, report.node), state.sync_now.wanted
    may_wait = not (upgrade.current and upgrade.current.problem) or _is_awaited(
        situation, upgrade
    )  # else it cannot go back
    if upgrade.current is not None and may_wait and (upgrade.current.problem or not upgrade.current.published):
        reason = upgrade.current.problem or "the publications for --keep-current were not created in time"
        late = standstill_s(situation, waited_s, (report.node,)) > max(2 * OPEN_LIMIT_S, upgrade.plan.max_stop_s)
        return _give_up_start(situation, upgrade, reason) if upgrade.current.problem or late else None
    if own_group(state) is not None and Step.CITUS not in own.record.done:
        problem = own.failure(Step.CITUS) if _is_awaited(situation, upgrade) else ""
        return _fail(upgrade, f"cannot restore the metadata of Citus: {problem}; {_ROLL_BACK}") if problem else None
    standbys = {member.name for member in data_members(state) if member.incarnation} - {report.node}
    streaming = {sender.member for sender in report.senders if sender.streaming}
    redundant = len(streaming & wanted.members) >= wanted.k and bool(streaming or not standbys)
    alone = all(_silent_s(situation, name) > situation.policy.ttl_s for name in standbys)
    analyzed = Step.ANALYZE in own.record.done or own.failure(Step.ANALYZE) or _is_past_deadline(situation, upgrade)
    stopped_s = situation.wall_s - upgrade.deadline_s + upgrade.plan.max_stop_s
    impatient = not upgrade.plan.awaits_statistics and waited_s > _STATISTICS_SHARE * stopped_s
    if not (analyzed or impatient) or not (redundant or alone or waited_s > OPEN_LIMIT_S):
        return None
    return _advance(situation, upgrade, f"{report.node} accepts clients; updating statistics")


def _give_up_start(situation: Situation, upgrade: Upgrade, reason: str = "") -> Plan | None:
    if not _is_awaited(situation, upgrade):
        return None
    reason = reason or f"no primary has started on PostgreSQL {upgrade.plan.new_major}"
    if peers(situation.state):
        return _fail(upgrade, f"{reason}; {_ROLL_BACK}")
    if upgrade.may_have_writes or rollback_obstacle(situation.state, situation.reports, upgrade):
        return _fail(upgrade, f"{reason}; see `appliance status`")
    order = Order(reason=reason, at=situation.wall_time)
    return Plan(f"{reason}: rolling back", (BeginRollback(upgrade.operation, upgrade.number, False, order),))


def _tend(situation: Situation, upgrade: Upgrade) -> Plan | None:
    own, plan = _own(situation, upgrade, situation.state.primary or ""), upgrade.plan
    serves = f"the cluster runs PostgreSQL {plan.new_major}"
    if problem := own.failure(Step.TEND):
        return _fail(upgrade, f"{serves}, but its statistics and extensions must be updated manually: {problem}")
    if upgrade.current is not None and own.kept_lag_bytes is None and Step.TEND in own.record.done:
        late = _stalled_s(situation, upgrade) > max(_FINISH_SILENCE_S, plan.max_stop_s)
        problem = upgrade.current.problem or "see `appliance status`" * late
        return _fail(upgrade, f"{serves}, but {plan.kept} does not follow it: {problem}") if problem else None
    kept = f"; {plan.kept} stays on {plan.old_major} until `appliance upgrade postgres --finish`" if plan.kept else ""
    held = (seen := situation.reports.get(situation.state.primary or "")) is not None and seen.report.gate
    return _advance(situation, upgrade, f"{serves}{kept}") if Step.TEND in own.record.done and not held else None


def _finish(situation: Situation, upgrade: Upgrade) -> Plan | None:
    """The members keep the bundle until all of them run the new version."""
    waiting = [member.name for member in data_members(situation.state) if not _serves(situation, member)]
    if not waiting and not (upgrade.current and upgrade.current.published):
        return _advance(situation, upgrade, f"all members run PostgreSQL {upgrade.plan.new_major}")
    lost = [name for name in waiting if _silent_s(situation, name) > _FINISH_SILENCE_S]
    if not lost or not _is_awaited(situation, upgrade):
        return None
    return _fail(upgrade, f"{lost[0]} is not reporting; the upgrade finishes when it returns or is removed")


def _serves(situation: Situation, member: Member) -> bool:
    seen = fresh(situation, member.name)
    if seen is None or not member.incarnation or seen.report.incarnation != member.incarnation:
        return False
    return seen.report.streaming or seen.report.restoring or seen.report.in_recovery is False


def _catch_up(situation: Situation, upgrade: Upgrade) -> Plan | None:
    if upgrade.current is None or not upgrade.current.catches_up:
        return None
    late = _waited_s(situation, upgrade) > upgrade.plan.max_stop_s
    problem = upgrade.current.problem or f"{upgrade.kept} has not caught up in {upgrade.plan.max_stop_s:g} s" * late
    problem = problem or "the primary has failed" * (situation.state.primary is None)
    return _fail(upgrade, f"{problem}; PostgreSQL {upgrade.plan.new_major} stays in use") if problem else None


def _roll_back(situation: Situation, upgrade: Upgrade) -> Plan | None:
    assert upgrade.previous is not None
    stays = f"PostgreSQL {upgrade.plan.new_major} stays in use"
    if (conflict := config_conflict(situation.state, upgrade.previous)) is not None:
        return _fail(upgrade, f"{Refusal.parse(conflict).message}; {stays}")
    kept, problem = stopped_directory(situation.reports, upgrade.kept), f"{upgrade.kept} is not ready"
    if follows(situation.state) and way_back(situation.state) is None:
        kept = NOTHING_KEPT
    if kept is not None:
        command = RestoreGeneration(upgrade.number, kept, situation.wall_s)
        if (refused := refusal_of(situation.state, command)) is None:
            return Plan(f"upgrade {upgrade.operation}: returning to PostgreSQL {upgrade.plan.old_major}", (command,))
        problem = Refusal.parse(refused).message
    late = _stalled_s(situation, upgrade) > upgrade.plan.max_stop_s + situation.policy.depose_after_s
    return _fail(upgrade, f"{problem}; {stays}") if late else None


def _follow(situation: Situation, upgrade: Upgrade) -> Plan | None:
    """The primary site has switched, so this cannot fail. A member that missed the checkpoint is reinitialized."""
    state, plan = situation.state, upgrade.plan
    names = [m.name for m in data_members(state) if m.name != plan.kept and stops_in_time(m)]
    carried = {
        name: built
        for name in names
        if fresh(situation, name) and (built := _own(situation, upgrade, name).record.built)
    }
    kept = stopped_directory(situation.reports, plan.kept)
    awaited = [name for name in names if name not in carried and not _own(situation, upgrade, name).failure(Step.CARRY)]
    working = not carried and any(
        fresh(situation, name) and _own(situation, upgrade, name).runs(Step.CARRY) for name in awaited
    )
    waited_s = min(situation.leader.leading_s, situation.wall_s - state.joint.since_s if state.joint else 0.0)
    stalled_s = standstill_s(situation, waited_s, (*awaited, plan.kept))
    if working or ((awaited or (plan.kept and kept is None)) and stalled_s < _REPLAY_LIMIT_S):
        return None
    usable = tuple(built for name, built in carried.items() if stopped_with_primary(state, name, built.source))
    command = SwitchGeneration(
        upgrade.number, usable, kept if stopped_with_primary(state, plan.kept, kept) else None, ASYNCHRONOUS
    )
    return Plan(f"upgrade {upgrade.operation}: switching to PostgreSQL {plan.new_major}", (command,))


def _await_stream(situation: Situation, upgrade: Upgrade) -> Plan | None:
    report, major = primary_report(situation.state, situation.reports), upgrade.plan.new_major
    if report is not None and report.streaming:
        return _advance(situation, upgrade, f"{report.node} follows the primary site on PostgreSQL {major}")
    late = _stalled_s(situation, upgrade) > _PROMOTE_LIMIT_S
    return (
        _fail(upgrade, f"the site does not stream on PostgreSQL {major} yet; see `appliance status`") if late else None
    )


_RULES: Mapping[Stage, Callable[[Situation, Upgrade], Plan | None]] = {
    Stage.PREPARE: _prepare,
    Stage.STOP: _stop,
    Stage.CONVERT: _convert,
    Stage.CARRY: _carry,
    Stage.SWITCHED: _open,
    Stage.OPEN: _tend,
    Stage.UNFINISHED: _catch_up,
    Stage.FINISH: _finish,
    Stage.ROLLBACK: _roll_back,
}
_FOLLOWER_RULES = {**_RULES, Stage.CARRY: _follow, Stage.OPEN: _await_stream}


def await_old_version(situation: Situation, operation: Operation) -> Plan | None:
    """End a rollback once a primary serves again. An upgrade that has rolled itself back has failed."""
    state, report = situation.state, primary_report(situation.state, situation.reports)
    if state.upgrade is not None:
        return None
    causes = [mark.detail for mark in operation.marks if mark.phase is Phase.STOPPING]
    serves = state.primary is not None and report is not None and report.status == "running" and not report.gate
    stalled_s = standstill_s(situation, situation.leader.waits_s.get(operation.id, 0.0), state.members)
    if serves and state.generation.subscribed:
        if stalled_s <= _PROMOTE_LIMIT_S:
            return None
        phase, detail = Phase.FAILED, "the old version serves, but its subscriptions are not stopped yet"
    elif serves:
        detail = "; ".join(
            (
                *causes,
                f"{state.primary} is the primary on PostgreSQL {state.generation.major}",
                *operation.marks[-1].detail.split("; ")[1:],
                *filter(None, [state.access.roles_summary]),
            )
        )
        phase = Phase.FAILED if causes else Phase.DONE
    elif state.standby_leader is not None and report is not None and report.streaming:
        phase, detail = Phase.DONE, f"{report.node} follows the primary site on PostgreSQL {state.generation.major}"
    elif stalled_s > _PROMOTE_LIMIT_S:
        phase, detail = Phase.FAILED, "no primary accepts writes; see `appliance explain`"
    else:
        return None
    return Plan(
        f"upgrade {operation.id}: {detail}", (AdvanceOperation(operation.id, phase, situation.wall_time, detail),)
    )


def _own(situation: Situation, upgrade: Upgrade, name: str) -> UpgradeSeen:
    """Return what the member has reported about this upgrade."""
    own = situation.reports[name].report.upgrade if name in situation.reports else None
    return own if own is not None and own.record.number == upgrade.number else UpgradeSeen(UpgradeRecord(0))


def _problem(situation: Situation, upgrade: Upgrade, names: Iterable[str], step: Step) -> str:
    for name in names:
        if _silent_s(situation, name) > situation.policy.ttl_s:
            return f"{name} is not reporting"
        if failure := _own(situation, upgrade, name).failure(step):
            return f"{name}: {failure}"
    return ""


def _silent_s(situation: Situation, name: str) -> float:
    return min(unheard_s(situation, name), situation.leader.epoch_s)


def _is_awaited(situation: Situation, upgrade: Upgrade) -> bool:
    return any(operation.id == upgrade.operation for operation in situation.state.under_way)


def _waited_s(situation: Situation, upgrade: Upgrade) -> float:
    """Return the time in this phase, or in this epoch once the operation has failed."""
    return situation.leader.waits_s.get(upgrade.operation, situation.leader.epoch_s)


def _stalled_s(situation: Situation, upgrade: Upgrade) -> float:
    return standstill_s(situation, _waited_s(situation, upgrade), situation.state.members)


def _is_late(situation: Situation, upgrade: Upgrade) -> bool:
    """The operator's --max-stop is a deadline. A derived one ends only an upgrade that stands still."""
    links = situation.state.joint.links if situation.state.joint is not None else ()
    stalled = standstill_s(situation, situation.leader.leading_s, (*situation.state.members, *links)) > _BETWEEN_STEPS_S
    return _is_past_deadline(situation, upgrade) and (upgrade.plan.awaits_statistics or stalled)


def _is_past_deadline(situation: Situation, upgrade: Upgrade) -> bool:
    return situation.wall_s > upgrade.deadline_s or _waited_s(situation, upgrade) > upgrade.plan.max_stop_s


def _advance(situation: Situation, upgrade: Upgrade, detail: str, converted: Built | None = None) -> Plan:
    command = AdvanceUpgrade(upgrade.number, upgrade.stage, detail, situation.wall_s, converted)
    return Plan(f"upgrade {upgrade.operation}: {detail}", (command,))


def _fail(upgrade: Upgrade, reason: str) -> Plan:
    return Plan(f"upgrade {upgrade.operation}: {reason}", (FailUpgrade(upgrade.number, upgrade.stage, reason),))
