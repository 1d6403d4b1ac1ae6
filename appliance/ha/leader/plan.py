"""The coordinator's decisions: `plan(situation)` runs an ordered tuple of small rules.

It runs only on the Raft leader, and only proposes: `apply` checks every condition again at the command's place in the
log. A member without a report is not known to be down.
"""

import zlib

from appliance.cluster import oldest_format, progress, synchronous
from appliance.cluster.apply import apply, refusal_of
from appliance.cluster.archive_replay.commands import EndReplay
from appliance.cluster.commands import (
    AbandonBootstrap,
    ChangeSync,
    Command,
    NoteProgress,
    NoteStandstill,
    RaiseFormat,
    Recovered,
    RemoveMember,
    SetMaintenance,
    SetPause,
    StartOperation,
)
from appliance.cluster.defects import Defect
from appliance.cluster.events import whom
from appliance.cluster.joint.values import WAITING
from appliance.cluster.links.commands import NoteCard, SetAuthorities
from appliance.cluster.records import Operation, OperationKind, Order, Phase
from appliance.cluster.state import OLDEST_FORMAT
from appliance.cluster.values import LeaseStatus, Reached, Rest, SyncSet
from appliance.frozen import replace
from appliance.ha.admission.primary_change import target_of
from appliance.ha.election.eligibility import switchover_checks
from appliance.ha.election.sync_selection import wanted_now
from appliance.ha.leader.adoption import advance_adoption
from appliance.ha.leader.archive_replay import advance_replay
from appliance.ha.leader.backup_schedule import name_stanza, start_due
from appliance.ha.leader.failover import appoint, depose_silent_primary, drop_target, open_election
from appliance.ha.leader.joint import advance_joint
from appliance.ha.leader.operations import take_turns
from appliance.ha.leader.restore import advance_restore
from appliance.ha.leader.rolling import begin_scheduled
from appliance.ha.leader.sites.steps import drop_empty_loss, lead_site, take_term
from appliance.ha.leader.slot_restarts import restart_for_slots
from appliance.ha.leader.standby_cluster import lead_standby_cluster
from appliance.ha.leader.switchover import advance_operation
from appliance.ha.leader.unfit_primary import leave_unfit_primary
from appliance.ha.leader.upgrade import advance_upgrade
from appliance.ha.leader.zone_failover import fail_over_zone
from appliance.ha.model.abort import abort, abort_handover, running
from appliance.ha.model.checks import refusal
from appliance.ha.model.requests import Switchover
from appliance.ha.model.situation import Plan, Rule, Situation, fresh, reported_position, unheard_s

NOTE_EVERY_S = 5.0
BOOTSTRAP_SILENCE_S = 10.0


def number_recovery(situation: Situation) -> Plan | None:
    """Record a quorum recovery made by a version that did not write it to the state (R13a). All data is kept.

    A Raft leader that has not applied its whole log yet also proposes this. The recovery's own command comes first in
    the new Raft cluster generation and has already recorded the number, so this proposal is then rejected.
    """
    number = situation.leader.log_incarnation
    if number <= situation.state.recovery.number:
        return None
    kept = {member.name: member.incarnation for member in situation.state.members.values() if member.incarnation}
    return Plan(f"recording quorum recovery {number} in the cluster state", (Recovered(number, kept),))


def raise_format(situation: Situation) -> Plan | None:
    """Raise the state format once every member and every Raft peer has recently reported that it supports it.

    An offline member blocks this: if it lacked support, it would exit at that log entry until it is upgraded
    (docs/decisions/0013).
    """
    names = sorted(situation.leader.replicas | situation.state.members.keys())
    formats = [seen.report.format for seen in (fresh(situation, name) for name in names) if seen is not None]
    if not names or len(formats) < len(names) or min(formats) <= situation.state.format:
        return None
    return Plan(f"all {len(names)} members support state format {min(formats)}", (RaiseFormat(min(formats)),))


def reach_oldest_format(situation: Situation) -> Plan | None:
    """Below the oldest format that the rules know, do nothing but raise the format (docs/decisions/0109).

    This does not wait for offline members, so that a cluster can start cold with one member missing.
    """
    if oldest_format.is_reached(situation.state):
        return None
    supported = {
        name: seen.report.format for name, seen in situation.reports.items() if fresh(situation, name) is not None
    }
    if outdated := oldest_format.outdated_members(situation.state, supported):
        return Plan(f"waiting for {', '.join(outdated)} to be stopped or upgraded")
    if (agreed := raise_format(situation)) is not None:
        return agreed
    # A connected peer without a report may run an older release, and its vote would commit the step that stops it.
    if silent := sorted(situation.leader.connected - supported.keys()):
        return Plan(f"waiting for a report from {', '.join(silent)}")
    if situation.leader.leading_s <= situation.policy.all_heard_after_s:
        return Plan("waiting for the members' first reports")
    return Plan(f"all running members support state format {OLDEST_FORMAT}", (RaiseFormat(OLDEST_FORMAT),))


def note_links(situation: Situation) -> Plan | None:
    """Log what the linked peers need after a restart, and what a restart needs of them.

    Propose nothing that would be refused, because this rule comes before those of a failover.
    """
    state, own = situation.state, situation.linked.authorities
    if state.links and own is not None and own != state.authorities:
        return Plan("recording this cluster's CAs for its peers", (SetAuthorities(own),))
    for name, seen in situation.linked.links.items():
        link, command = state.links.get(name), NoteCard(name, seen.card)
        news = link is not None and link.card is not None and not link.card.says_the_same(seen.card)
        if news and refusal_of(state, command) is None:
            return Plan(f"recording the state of {seen.card.cluster}", (command,))
    return None


def change_sync(situation: Situation) -> Plan | None:
    """Keep the synchronous standbys in line with the standbys that are available (R8).

    A new Raft leader receives the members' first reports one by one, so it waits before it treats any as down.
    """
    state, appointment = situation.state, situation.state.appointment
    if (
        appointment is None
        or not appointment.opened
        or state.lease is not LeaseStatus.HELD
        or state.election is not None
    ):
        return None
    if situation.leader.leading_s <= situation.policy.all_heard_after_s:
        return None
    if state.upgrade is not None and state.upgrade.gated:
        return None  # the standbys are still starting, and no client waits for them
    wanted = wanted_now(state, situation.policy, situation.reports, situation.leader)
    newest = state.sync_now
    if wanted is None or wanted == newest.wanted:
        return None
    reason = f"changing the synchronous standbys from {_describe(newest.wanted)} to {_describe(wanted)}"
    return Plan(reason, (ChangeSync(appointment.epoch, newest.version + 1, wanted),))


def finish_removal(situation: Situation) -> Plan | None:
    """Remove a leaving member once no election can need its vote (R13)."""
    appointment = situation.state.appointment
    needed = synchronous.named(situation.state.grounds) | ({appointment.node} if appointment is not None else set())
    gone = sorted(m.name for m in situation.state.members.values() if m.leaving and m.name not in needed)
    if not gone or situation.state.running_operation() is not None:
        return None
    return Plan(f"removing {gone[0]}, which is no longer a synchronous standby", (RemoveMember(gone[0]),))


def _describe(wanted: SyncSet) -> str:
    return f"{whom(wanted)}{' (failsafe mode)' if wanted.failsafe and wanted.members else ''}"


def note_position(situation: Situation) -> Plan | None:
    """Log the WAL positions of the primary and its standbys every few seconds while they move (R10, R13b)."""
    state, appointment = situation.state, situation.state.appointment
    position = reported_position(situation)
    if (
        appointment is None
        or position is None
        or situation.leader.noted_s < NOTE_EVERY_S
        or state.lease is not LeaseStatus.HELD
    ):
        return None
    reached = _advanced(situation, appointment.timeline)
    if not reached and state.last_known is not None and position <= state.last_known:
        return None
    return Plan(
        "recording the members' WAL positions",
        (NoteProgress(appointment.epoch, position, reached, situation.primary_heard_at),),
    )


def _advanced(situation: Situation, timeline: int) -> dict[str, Reached]:
    """Return the members on the current timeline that report more complete WAL than the log records."""
    found = {}
    for name, member in situation.state.members.items():
        report = seen.report if (seen := situation.reports.get(name)) is not None else None
        if report is None or not member.incarnation or report.incarnation != member.incarnation:
            continue
        if report.timeline != timeline or not (report.streaming or name == situation.state.primary):
            continue
        lsn = max((end for end in (report.lsn, report.replayed_lsn) if progress.is_record_end(end)), default=0)
        if lsn > progress.reached_lsn(situation.state, name, member.incarnation):
            found[name] = Reached(member.incarnation, lsn)
    return found


def abandon_bootstrap(situation: Situation) -> Plan | None:
    """Give up a bootstrap whose node has disappeared, so that another member can be bootstrapped."""
    begun = situation.state.bootstrap
    if begun is None or unheard_s(situation, begun.node) <= BOOTSTRAP_SILENCE_S:
        return None
    reason = f"{begun.node} has been unreachable for more than {BOOTSTRAP_SILENCE_S:g} s"
    return Plan(reason, (AbandonBootstrap(begun.node, reason),))


def note_standstill(situation: Situation) -> Plan | None:
    """Record an outage that ended without a failover, so that `explain` can give the reason later."""
    seen = situation.leader.standstill
    if seen is None or seen in situation.state.standstills:
        return None
    return Plan(f"recording an outage of {seen.seconds:.0f} s without a failover: {seen.text}", (NoteStandstill(seen),))


def end_rest(situation: Situation) -> Plan | None:
    """End a pause, or a member's maintenance, at the time that the operator set."""
    state = situation.state
    if _is_over(state.pause, situation):
        return Plan("the pause has expired", (SetPause(None, Order(at=situation.wall_time)),))
    over = next((m.name for m in state.members.values() if _is_over(m.maintenance, situation)), None)
    if over is None:
        return None
    command = SetMaintenance(over, None, Order(at=situation.wall_time))
    return Plan(f"the maintenance window of {over} has expired", (command,))


def _is_over(rest: Rest | None, situation: Situation) -> bool:
    return rest is not None and rest.until_unix_s is not None and situation.wall_s >= rest.until_unix_s


def relieve(situation: Situation) -> Plan | None:
    """Switch over from a primary that is in maintenance, as soon as a standby can take over. Try three times."""
    appointment = situation.state.appointment
    rest = (
        situation.state.members[appointment.node].maintenance
        if appointment is not None and appointment.node in situation.state.members
        else None
    )
    if appointment is None or rest is None or situation.state.primary is None:
        return None
    series = f"maintenance-{appointment.node}-{appointment.epoch}-{zlib.crc32(rest.at.encode()):08x}"
    tried = [o.phase for o in situation.state.operations if o.id.startswith(series)]
    if len(tried) >= 3 or Phase.CANCELLED in tried or situation.state.running_operation() is not None:
        return None
    name = f"{series}-{len(tried) + 1}"
    if refusal(switchover_checks(situation.state, situation.reports, situation.policy, "")) is not None:
        return None
    why = f"maintenance of {appointment.node}{f': {rest.reason}' if rest.reason else ''}"
    target = target_of(Switchover(), situation)
    command = StartOperation(
        name, OperationKind.SWITCHOVER, rest.requester, why, target, appointment.epoch, situation.wall_time
    )
    return Plan(why, (command,))


RULES: tuple[Rule, ...] = (
    reach_oldest_format,
    number_recovery,
    take_term,
    lead_site,
    note_links,
    advance_joint,
    abandon_bootstrap,
    depose_silent_primary,
    advance_upgrade,
    lead_standby_cluster,
    open_election,
    advance_replay,
    advance_operation,
    advance_restore,
    drop_target,
    fail_over_zone,
    appoint,
    advance_adoption,
    change_sync,
    end_rest,
    relieve,
    leave_unfit_primary,
    begin_scheduled,
    take_turns,
    finish_removal,
    raise_format,
    note_position,
    note_standstill,
    name_stanza,
    start_due,
    restart_for_slots,
    drop_empty_loss,
)


def plan(situation: Situation) -> Plan:
    """Return the first rule's answer. A plan without commands says what the rule is waiting for.

    A rule that raises, or whose command would, fails its operation and is then skipped. That is safe, because `apply`
    checks the commands of the later rules.
    """
    defects: tuple[Defect, ...] = ()
    for rule in RULES:
        answer = _tried(rule, situation)
        if isinstance(answer, Defect):
            defects, command = (*defects, answer), _abort(rule, situation, str(answer))
            ends = command is not None and apply(situation.state, command).refused is None
            answer = Plan(str(answer), (command,)) if command is not None and ends else None
        if answer is not None:
            return replace(answer, rule=rule.__name__, defects=defects)
    return Plan("nothing to do", defects=defects)


def _tried(rule: Rule, situation: Situation) -> Plan | Defect | None:
    try:
        answer = rule(situation)
    except Exception as error:  # noqa: BLE001  it would stop each Raft leader in turn
        return Defect(rule.__name__, error)
    if answer is None or not answer.commands:
        return answer
    tried = apply(situation.state, answer.commands[0])
    return None if (tried.refused or "").startswith(WAITING) else tried.defect or answer


def _abort(rule: Rule, situation: Situation, reason: str) -> Command | None:
    state = situation.state
    if rule is advance_replay and state.election is not None:
        return EndReplay(state.election.number, reason, at=situation.wall_time)
    if rule is lead_site:
        return abort_handover(state, reason, situation.wall_time)
    operations: dict[Rule, Operation | None] = {
        advance_upgrade: running(state, OperationKind.UPGRADE),
        advance_operation: state.running_operation(),
        drop_target: state.running_operation(),
        advance_restore: running(state, OperationKind.RESTORE),
    }
    operation = _raising(rule, situation) if rule in {take_turns, begin_scheduled} else operations.get(rule)
    return abort(state, operation, reason, situation.wall_s)


def _raising(rule: Rule, situation: Situation) -> Operation | None:
    """Find the operation on which a rule for all operations fails, by adding one after another."""
    operations = situation.state.operations
    for count, operation in enumerate(operations, 1):
        state = replace(
            situation.state, operations=(*operations[:count], *(o for o in operations[count:] if o.phase.ended))
        )
        if not operation.phase.ended and isinstance(_tried(rule, replace(situation, state=state)), Defect):
            return operation
    return None
