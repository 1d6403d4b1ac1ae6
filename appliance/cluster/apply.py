"""The replicated state machine: `apply(state, command)` is pure, total and deterministic.

Every safety condition is evaluated here, at the command's position in the log, because a proposer's view may be stale
(docs/safety.md, "What is decided, and where"). A refusal is a value that gives the reason and leaves the state
unchanged. Text that is stored in the state comes from wording.py.
"""

import json
from collections.abc import Mapping
from functools import partial
from typing import assert_never

from appliance.cluster import (
    api_tokens,
    data_loss,
    elections,
    join_tokens,
    maintenance,
    member_validation,
    operations,
    progress,
    receipts,
    router_tokens,
    synchronous,
    wording,
)
from appliance.cluster.access import steps as access
from appliance.cluster.access.commands import AccessCommand
from appliance.cluster.activity import steps as activity
from appliance.cluster.activity.commands import ActivityCommand
from appliance.cluster.adoption import steps as adoption
from appliance.cluster.adoption.commands import (
    AdoptionCommand,
    BeginAdoption,
)
from appliance.cluster.archive_replay import steps as archive_replay
from appliance.cluster.archive_replay.commands import BeginReplay, ReplayCommand
from appliance.cluster.archive_replay.sources import stanzas
from appliance.cluster.backup import sharing, tasks
from appliance.cluster.backup.commands import (
    BackupCommand,
)
from appliance.cluster.backup.values import Backups
from appliance.cluster.citus import steps as citus
from appliance.cluster.citus.commands import CitusCommand
from appliance.cluster.citus.groups import own_group
from appliance.cluster.citus.values import Citus
from appliance.cluster.commands import (
    AbandonBootstrap,
    AddApiToken,
    AdvanceOperation,
    Announce,
    Appoint,
    BeginBootstrap,
    BeginScheduled,
    BeginStep,
    BootstrapDamaged,
    BootstrapFromBackup,
    BootstrapWithOptions,
    CancelOperation,
    ChangeSync,
    Command,
    Depose,
    DropApiToken,
    EndStep,
    FinaliseSync,
    FinishBootstrap,
    IssueToken,
    NotePosition,
    NoteProgress,
    NoteStandstill,
    NoteTold,
    OpenElection,
    Promoted,
    RaiseFormat,
    Rebuild,
    Rebuilt,
    Recovered,
    Release,
    ReleaseWithCause,
    RemoveMember,
    Requested,
    RequireSessionModule,
    RevokeToken,
    SetConfig,
    SetGuarded,
    SetMaintenance,
    SetPause,
    SetRouterToken,
    SetTags,
    StartOperation,
    StartUnheld,
    UseToken,
)
from appliance.cluster.config import read_policy, stored_policy
from appliance.cluster.config_formats import format_problem
from appliance.cluster.config_parsers import ConfigError
from appliance.cluster.declared import steps as declared
from appliance.cluster.declared.commands import DeclareDrops, EndDrops
from appliance.cluster.defects import COMMAND_FAILED, Defect
from appliance.cluster.events import chronicled
from appliance.cluster.integrity import steps as integrity
from appliance.cluster.integrity.commands import IntegrityCommand
from appliance.cluster.joint import steps as joint
from appliance.cluster.joint.commands import JointCommand
from appliance.cluster.links import steps as links
from appliance.cluster.links.commands import (
    LinkCommand,
)
from appliance.cluster.records import Change, Config, HistoryEntry, Phase
from appliance.cluster.sites import steps as sites
from appliance.cluster.sites.commands import (
    SiteCommand,
)
from appliance.cluster.sites.roles import peer_source
from appliance.cluster.slots import lost as lost_slots
from appliance.cluster.slots import steps as slots
from appliance.cluster.slots.commands import SlotCommand
from appliance.cluster.standby import steps as standby
from appliance.cluster.standby.commands import StandbyCommand
from appliance.cluster.state import CONFIGS_KEPT, ClusterState
from appliance.cluster.upgrade import steps as upgrade
from appliance.cluster.upgrade.commands import (
    BeginUpgrade,
    UpgradeCommand,
)
from appliance.cluster.values import (
    UNENDED,
    Bootstrap,
    FailedBootstrap,
    LeaseStatus,
    NodeRole,
    Position,
    Recovery,
    SyncVersion,
    Timeline,
    Vote,
)
from appliance.cluster.zones import steps as zones
from appliance.cluster.zones.commands import ZoneCommand
from appliance.cluster.zones.members import not_among, votes_in_raft
from appliance.frozen import frozen, replace

REASON_LIMIT = 500
"""Maximum length, in characters, of a stored reason that a node supplies."""
DOCUMENT_LIMIT_BYTES = 64 << 10
"""Limits memory use: every node keeps the most recent configuration versions."""
STANDSTILLS_KEPT = 10


@frozen
class Applied:
    state: ClusterState
    refused: str | None = None
    """None if the command was applied. Otherwise `code: reason`, and `state` is unchanged."""
    defect: Defect | None = None


def apply(state: ClusterState, command: Command) -> Applied:
    try:
        return _apply(state, command)
    except Exception as error:  # noqa: BLE001  the replicas of all releases refuse an entry that raises
        defect = Defect(type(command).__name__, error)
        return Applied(state, f"{COMMAND_FAILED}: {defect}; nothing was changed", defect)


def refusal_of(state: ClusterState, command: Command) -> str | None:
    """Try a command inside a rule. An exception is passed on, so that it is reported as a defect of that rule."""
    return _apply(state, command).refused


def _apply(state: ClusterState, command: Command) -> Applied:
    step = partial(joint.step, state, alone=_alone)
    answer = receipts.keep(state, command, step) if isinstance(command, Requested) else step(command)
    return Applied(state, refused=answer) if isinstance(answer, str) else Applied(answer)


def _alone(state: ClusterState, command: Command) -> ClusterState | str:
    blocked = adoption.blocks(state, command) or upgrade.blocks(state, command) or sites.blocks(state, command)
    answer = blocked or citus.blocks(state, command) or _step(state, command)
    if isinstance(answer, str):
        return answer
    answer = declared.settled(state, sites.settled(state, command, sharing.settled(state, answer)))
    answer = access.settled(state, command, answer)
    return chronicled(state, command, lost_slots.settled(state, answer))


def _step(state: ClusterState, command: Command) -> ClusterState | str:  # noqa: C901
    match command:
        case Announce():
            return _announce(state, command)
        case RemoveMember():
            return _remove_member(state, command)
        case BeginBootstrap():
            return _begin_bootstrap(state, command)
        case BootstrapFromBackup():
            return _begin_from_backup(state, command)
        case AbandonBootstrap():
            return _abandon_bootstrap(state, command)
        case FinishBootstrap():
            return _finish_bootstrap(state, command)
        case Depose():
            return _depose(state, command)
        case Release():
            return _release(state, command)
        case OpenElection():
            return elections.open_election(state, command)
        case Appoint():
            return archive_replay.appointment_refused(state) or elections.appoint(state, command)
        case Promoted():
            return _promoted(state, command)
        case ChangeSync():
            return synchronous.change(state, command)
        case FinaliseSync():
            return synchronous.finalise(state, command)
        case NotePosition():
            return _note_position(state, command)
        case NoteProgress():
            return _note_progress(state, command)
        case NoteStandstill():
            return _note_standstill(state, command)
        case NoteTold(number):
            if not state.told < number <= (state.events[-1].number if state.events else 0):
                return (
                    f"events.told: events up to {state.told} are already delivered; the number must be a later,"
                    " existing event"
                )
            return replace(state, told=number)
        case Rebuild():
            return _rebuild(state, command)
        case Rebuilt():
            return _rebuilt(state, command)
        case Recovered():
            return _recovered(state, command)
        case SetConfig():
            return _set_config(state, command)
        case DeclareDrops() | EndDrops():
            return declared.step(state, command, lambda change: (done := apply(state, change)).refused or done.state)
        case StartOperation():
            return operations.start(state, command)
        case StartUnheld(start):
            started = operations.start(state, start)
            return started if isinstance(started, str) else citus.unheld(started, start.id)
        case AdvanceOperation():
            return operations.advance(state, command)
        case BeginScheduled():
            return operations.begin_scheduled(state, command)
        case BeginStep():
            return operations.begin_step(state, command)
        case EndStep():
            return operations.end_step(state, command)
        case CancelOperation():
            return upgrade.cancel(state, command)
        case SetPause():
            return maintenance.pause(state, command)
        case SetGuarded():
            return maintenance.guard(state, command)
        case SetMaintenance():
            return maintenance.maintain(state, command)
        case SetTags():
            return maintenance.tag(state, command)
        case AddApiToken():
            return api_tokens.add(state, command)
        case SetRouterToken():
            return router_tokens.store(state, command)
        case RequireSessionModule():
            return replace(state, requires_session_module=command.required)
        case DropApiToken():
            return api_tokens.drop(state, command)
        case IssueToken():
            return join_tokens.issue(state, command)
        case UseToken():
            return join_tokens.use(state, command)
        case RevokeToken():
            return join_tokens.revoke(state, command)
        case RaiseFormat():
            return _raise_format(state, command)
        case BeginAdoption():
            return _unusable(state, command.document) or adoption.step(state, command)
        case BeginUpgrade(plan=plan):
            unusable = plan.document != state.config.document and _unusable(state, plan.document)
            return unusable or upgrade.step(state, command)
        case _ if isinstance(command, AccessCommand):
            return access.step(state, command)
        case _ if isinstance(command, ActivityCommand):
            return activity.step(state, command)
        case _ if isinstance(command, ReplayCommand):
            return archive_replay.step(state, command)
        case _ if isinstance(command, BackupCommand):
            return tasks.step(state, command)
        case _ if isinstance(command, IntegrityCommand):
            return integrity.step(state, command)
        case _ if isinstance(command, AdoptionCommand):
            return adoption.step(state, command)
        case _ if isinstance(command, SlotCommand):
            return slots.step(state, command)
        case _ if isinstance(command, ZoneCommand):
            return zones.step(state, command)
        case _ if isinstance(command, StandbyCommand):
            return standby.step(state, command)
        case _ if isinstance(command, LinkCommand):
            linked = links.step(state, command, _set_config)
            return linked if isinstance(linked, str) else citus.after_linking(state, linked)
        case _ if isinstance(command, SiteCommand):
            return sites.step(state, command)
        case _ if isinstance(command, CitusCommand):
            return citus.step(state, command)
        case _ if isinstance(command, UpgradeCommand):
            return upgrade.step(state, command)
        case _ if isinstance(command, JointCommand):
            return "joint.moved: joint operations cannot be nested"
        case Requested():
            return "command.malformed: requests cannot be nested"
        case _:
            assert_never(command)


def _announce(state: ClusterState, command: Announce) -> ClusterState | str:
    """Record a node's addresses, role and tags. Its incarnation and rebuilding flag are preserved (R13)."""
    new, old = command.member, state.members.get(command.member.name)
    if not new.name:
        return "member.nameless: a member needs a name"
    if new.name in state.removed:
        return f"member.removed: {new.name} was removed from the cluster"
    if old is not None and (old.role is NodeRole.WITNESS) is not (new.role is NodeRole.WITNESS):
        return f"member.role: {new.name} has the role {old.role} and cannot change to {new.role}"
    new = member_validation.as_known(new, old)
    if (problem := member_validation.announcement_refused(state, new)) is not None:
        return problem
    return replace(state, members={**state.members, new.name: new})


def _remove_member(state: ClusterState, command: RemoveMember) -> ClusterState | str:
    """Remove a member and its join tokens, since a used token would readmit it. The last primary must stay (R7)."""
    name, appointment, running = command.node, state.appointment, state.running_operation()
    if name not in state.members:
        return f"member.unknown: {name} is not a cluster member"
    if appointment is not None and appointment.node == name:
        return f"member.last_primary: {name} is the primary of epoch {appointment.epoch}"
    if state.bootstrap is not None and state.bootstrap.node == name:
        return f"bootstrap.running: {name} is initializing the cluster"
    if running is not None and name in {running.source, running.target}:
        return f"operation.running: {running.kind} {running.id} is in progress ({running.phase})"
    left = {member.name: member for member in state.members.values() if member.name != name}
    if not any(votes_in_raft(state, member) for member in left.values()):
        return f"member.last_voter: {name} is the last Raft voter"
    if name in synchronous.named(state.grounds):
        if state.members[name].leaving:
            return f"member.synchronous: {name} is still a synchronous standby"
        return replace(state, members={**state.members, name: replace(state.members[name], leaving=True)})
    if appointment is not None:
        appointment = synchronous.without_holder(appointment, name)
    tokens = tuple(token for token in state.tokens if token.member != name)
    return replace(
        state,
        members=left,
        removed=state.removed | {name},
        appointment=appointment,
        tokens=tokens,
        reclone=state.reclone - {name},
        integrity=replace(
            state.integrity, members={n: each for n, each in state.integrity.members.items() if n != name}
        ),
    )


def _begin_bootstrap(state: ClusterState, command: BeginBootstrap) -> ClusterState | str:
    if state.initialised:
        return f"bootstrap.done: cluster {state.name!r} already exists (system identifier {state.system_identifier})"
    if state.bootstrap is not None and state.bootstrap.node != command.node:
        return f"bootstrap.running: {state.bootstrap.node} is initializing the cluster"
    if command.node not in state.members:
        return f"member.unknown: {command.node} has not registered with the cluster yet"
    if state.members[command.node].role is NodeRole.WITNESS:
        return f"bootstrap.witness: {command.node} is a witness and has no PostgreSQL"
    if (problem := _unusable(state, command.document)) is not None:
        return problem
    return replace(
        state,
        name=command.cluster,
        bootstrap=Bootstrap(command.node, command.operation),
        failed_bootstrap=None,
        bootstrap_plan=None,
        config=Config(
            state.config.version + 1, command.document, command.order.at, command.order.requester, "bootstrap"
        ),
        access=replace(state.access, passwords_kept=False),
    )


def _begin_from_backup(state: ClusterState, command: BootstrapFromBackup) -> ClusterState | str:
    begun = _begin_bootstrap(state, command.begin)
    if isinstance(begun, str):
        return begun
    if not isinstance(command, BootstrapWithOptions):
        command = BootstrapWithOptions(command.begin, command.plan, allow_damage=isinstance(command, BootstrapDamaged))
    backups = replace(state.backups, damage_allowed=command.allow_damage, repository_time_s=command.repository_time_s)
    access = replace(state.access, passwords_kept=command.keep_passwords)
    return replace(begun, bootstrap_plan=command.plan, backups=backups, access=access)


def _abandon_bootstrap(state: ClusterState, command: AbandonBootstrap) -> ClusterState | str:
    if state.bootstrap is None or state.bootstrap.node != command.node:
        return f"bootstrap.not_yours: {command.node} is not initializing the cluster"
    failed = FailedBootstrap(command.node, state.bootstrap.operation, command.reason)
    return replace(state, bootstrap=None, bootstrap_plan=None, failed_bootstrap=failed)


def _finish_bootstrap(state: ClusterState, command: FinishBootstrap) -> ClusterState | str:
    if state.initialised:
        return f"bootstrap.done: cluster {state.name!r} already exists (system identifier {state.system_identifier})"
    if state.bootstrap is None or state.bootstrap.node != command.node:
        return f"bootstrap.not_yours: {command.node} is not initializing the cluster"
    timeline = command.position.timeline  # 1, unless it was restored from a backup
    if not command.system_identifier or not command.incarnation or timeline < 1:
        return "bootstrap.incomplete: a new cluster needs a system identifier, a data directory ID and a timeline"
    policy = stored_policy(state.config)
    member = replace(state.members[command.node], incarnation=command.incarnation, rebuilding=False)
    finished = replace(
        state,
        system_identifier=command.system_identifier,
        bootstrap=None,
        bootstrap_plan=None,
        members={**state.members, member.name: member},
        epoch=1,
        appointment=elections.without_election(policy, 1, command.node, command.incarnation, command.position),
        lease=LeaseStatus.HELD,
        sync=(SyncVersion(1, 1, synchronous.first(policy)),),
        timelines=(Timeline(number=timeline, epoch=1, node=command.node, parent=0, switch_lsn=0),),
        last_known=command.position,
        last_known_at=command.at,
        history=(
            HistoryEntry(
                at=command.at,
                change=Change.BOOTSTRAP,
                epoch=1,
                timeline=timeline,
                lsn=0,
                previous="",
                primary=command.node,
                reason=wording.BOOTSTRAP_REASON.render(state.format, node=command.node),
            ),
        ),
    )
    source = policy.source or peer_source(state)
    return finished if source is None else standby.bootstrapped(finished, source)


def _depose(state: ClusterState, command: Depose) -> ClusterState | str:
    if state.appointment is None or state.appointment.epoch != command.epoch:
        return f"epoch.moved: epoch {command.epoch} is not the current epoch"
    if state.lease not in UNENDED:
        return f"lease.not_held: the lease of epoch {command.epoch} is already {state.lease}"
    if state.appointment.unguarded and not data_loss.stated_stopped(state):
        return f"lease.unguarded: {state.appointment.node} may be running without a lease deadline after a pause"
    return replace(state, lease=LeaseStatus.EXPIRED, lease_over=command.reason[:REASON_LIMIT])


def _release(state: ClusterState, command: Release) -> ClusterState | str:
    appointment = state.appointment
    if appointment is None or appointment.epoch != command.epoch or appointment.node != command.node:
        return f"epoch.moved: {command.node} is not the current primary in epoch {command.epoch}"
    if state.lease not in UNENDED:
        return f"lease.not_held: the lease of epoch {command.epoch} is already {state.lease}"
    end = command.position
    opened = appointment.opened and end is not None and end.timeline == appointment.timeline
    if end is not None and progress.reverted(
        state, Vote(appointment.epoch, appointment.node, appointment.incarnation, end)
    ):
        opened = False  # R13b: the directory was reverted, so this is not the true end of its WAL
    if isinstance(command, ReleaseWithCause):
        appointment = replace(appointment, stop=replace(command.stop, killed=command.stop.killed[:REASON_LIMIT]))
    return replace(
        elections.known(state, end),
        appointment=replace(appointment, ended=end if opened else None),
        lease=LeaseStatus.RELEASED,
        lease_over=command.reason[:REASON_LIMIT],
    )


def _promoted(state: ClusterState, command: Promoted) -> ClusterState | str:
    appointment = state.appointment
    if appointment is None or appointment.epoch != command.epoch or appointment.node != command.node:
        return f"epoch.moved: {command.node} is not the current primary in epoch {command.epoch}"
    if command.timeline != appointment.timeline:
        return f"timeline.wrong: timeline {appointment.timeline} was assigned to epoch {appointment.epoch}"
    if not 0 < command.parent < command.timeline:
        return f"timeline.parent: timeline {command.timeline} cannot branch from timeline {command.parent}"
    if appointment.opened:
        return f"timeline.recorded: the promotion in epoch {appointment.epoch} is already recorded"
    switch = Position(command.timeline, command.switch_lsn)
    children = (*(ended.timeline for ended in command.before[1:]), command.parent)
    known = {child: ended for child, ended in zip(children, command.before, strict=False) if ended.timeline < child}
    return replace(
        state,
        appointment=replace(appointment, opened=True),
        last_known=switch,
        last_known_at=command.at,
        timelines=tuple(
            replace(t, parent=command.parent, switch_lsn=command.switch_lsn)
            if t.number == appointment.timeline
            else _completed(t, known.get(t.number))
            for t in state.timelines
        ),
        history=tuple(
            replace(h, lsn=command.switch_lsn, opened_at=command.at) if h.epoch == appointment.epoch else h
            for h in state.history
        ),
    )


def _completed(timeline: Timeline, left: Position | None) -> Timeline:
    """Fill in a switch point that the timeline's primary failed to report. A recorded one is never replaced."""
    if left is None or timeline.switch_lsn is not None:
        return timeline
    return replace(timeline, parent=left.timeline, switch_lsn=left.lsn)


def _note_position(state: ClusterState, command: NotePosition) -> ClusterState | str:
    if state.last_primary is None or state.last_primary.epoch != command.epoch:
        return f"epoch.moved: epoch {command.epoch} is not the current epoch"
    if state.last_known is not None and command.position < state.last_known:
        return "position.old: a later WAL position is already recorded"
    return replace(state, last_known=command.position, last_known_at=command.at)


def _note_progress(state: ClusterState, command: NoteProgress) -> ClusterState | str:
    if state.last_primary is None or state.last_primary.epoch != command.epoch:
        return f"epoch.moved: epoch {command.epoch} is not the current epoch"
    return replace(elections.known(state, command.position, command.at), reached=progress.noted(state, command))


def _note_standstill(state: ClusterState, command: NoteStandstill) -> ClusterState | str:
    seen = replace(command.standstill, text=command.standstill.text[:REASON_LIMIT])
    if seen in state.standstills:
        return f"standstill.noted: the outage that ended at {seen.at} is already recorded"
    return replace(state, standstills=(*state.standstills, seen)[-STANDSTILLS_KEPT:])


def _rebuild(state: ClusterState, command: Rebuild) -> ClusterState | str:
    member = state.members.get(command.node)
    if member is None:
        return f"member.unknown: {command.node} is not a cluster member"
    appointment = state.appointment
    if appointment is not None and appointment.node == command.node and state.last_primary is not None:
        return f"rebuild.last_primary: {command.node} is the primary of epoch {appointment.epoch}"
    if command.node in synchronous.named(state.grounds):
        return f"rebuild.synchronous: {command.node} is a synchronous standby"
    if appointment is not None:
        appointment = synchronous.without_holder(appointment, command.node)
    member = replace(member, rebuilding=True, incarnation="")
    return replace(state, members={**state.members, member.name: member}, appointment=appointment)


def _rebuilt(state: ClusterState, command: Rebuilt) -> ClusterState | str:
    member = state.members.get(command.node)
    if member is None:
        return f"member.unknown: {command.node} is not a cluster member"
    if not member.rebuilding:
        return f"rebuild.not_begun: no rewind or reinitialization of {command.node} is in progress"
    member = replace(member, rebuilding=False, incarnation=command.incarnation)
    appointment = state.appointment
    if appointment is not None and appointment.node == member.name and state.last_primary is None:  # the standby leader
        appointment = replace(appointment, incarnation=member.incarnation)
    members = {**state.members, member.name: member}
    return replace(state, members=members, appointment=appointment, reclone=state.reclone - {member.name})


def _recovered(state: ClusterState, command: Recovered) -> ClusterState | str:
    """Apply a quorum recovery (R13a). A member whose data was not kept loses its primary election vote and its place
    among the holders.

    The lease is unchanged. As usual, its holder must release it or it must expire (R3).
    """
    if command.number <= state.recovery.number:
        return f"recovery.old: this quorum recovery is not newer than the recorded one, {state.recovery.number}"
    kept = {name: incarnation for name, incarnation in command.kept.items() if incarnation}
    members = {
        member.name: member if kept.get(member.name) == member.incarnation else replace(member, incarnation="")
        for member in state.members.values()
    }
    appointment = state.appointment
    if appointment is not None:
        for name in (name for name, member in members.items() if not member.incarnation):
            appointment = synchronous.without_holder(appointment, name)
    # The lost majority may have archived timelines whose numbers are assigned again, so the stanza is left to it.
    backups = Backups(restored_timeline=state.backups.restored_timeline)
    recovery = Recovery(command.number, kept, stanzas(state) if state.format >= BeginReplay.since_format else ())
    recovered = replace(state, recovery=recovery, members=members, appointment=appointment)
    running = state.running_task()
    if running is not None:
        ended = operations.advance(recovered, AdvanceOperation(running.id, Phase.FAILED, command.at, "quorum recovery"))
        recovered = recovered if isinstance(ended, str) else ended
    return upgrade.after_quorum_recovery(replace(recovered, backups=backups), command.at)


def _set_config(state: ClusterState, command: SetConfig) -> ClusterState | str:
    if command.expected_version != state.config.version:
        return f"config.version: the configuration is at version {state.config.version}, not {command.expected_version}"
    problem = _unusable(state, command.document)
    if problem is not None and problem != _unusable(state, state.config.document):  # if equal, a member left
        return problem
    changed = Config(state.config.version + 1, command.document, command.at, command.requester, command.reason)
    configured = replace(state, config=changed, configs=(*state.configs, state.config)[-CONFIGS_KEPT:])
    policy = read_policy(command.document)
    if policy.citus is None or policy.citus.group != own_group(state):
        configured = replace(configured, citus=Citus())
    enabled = policy.backup.enabled
    disables = (state.backups.stanza and not enabled) or (state.backups.second and not policy.backup.second)
    settled = tasks.disabled(configured, command.at, only_second=enabled) if disables else configured
    return settled if isinstance(settled, str) or state.site else standby.configured(settled, policy.source)


def _unusable(state: ClusterState, document: Mapping[str, object]) -> str | None:
    """Return why a configuration document is invalid for the current members, or None.

    `_set_config` compares two results, so rewording must not change which of them are equal.
    """
    if (size := len(json.dumps(document))) > DOCUMENT_LIMIT_BYTES:
        return f"config.invalid: the configuration is {size} bytes; the limit is {DOCUMENT_LIMIT_BYTES}"
    if (too_new := format_problem(document, state.format)) is not None:
        return f"config.invalid: {too_new}"
    try:
        policy = read_policy(document)
    except ConfigError as error:
        return f"config.invalid: {error}"
    if state.site is not None and policy.source is not None:
        return (
            f"config.invalid: standby_cluster: this cluster is linked to {state.site.peer}; see `appliance site --help`"
        )
    if (refused := citus.config_refused(state, policy)) is not None:
        return f"config.invalid: {refused}"
    unknown_zones = (not_among(policy.zones, state.members[name]) for name in sorted(state.members))
    problem = next(filter(None, unknown_zones), None) or synchronous.too_much(state, policy)
    return None if problem is None else f"config.invalid: {problem}"


def _raise_format(state: ClusterState, command: RaiseFormat) -> ClusterState | str:
    if command.format <= state.format:
        return f"format.agreed: the cluster already uses state format {state.format}"
    return replace(state, format=command.format)
