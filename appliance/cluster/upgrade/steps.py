"""Apply the commands of a major upgrade (R22), and keep its operation in step with it."""

from typing import assert_never

from appliance.cluster import operations
from appliance.cluster.backup.commands import BeginTask
from appliance.cluster.commands import (
    BeginScheduled,
    CancelOperation,
    ChangeSync,
    Command,
    Rebuild,
    Rebuilt,
    RemoveMember,
    SetConfig,
    SetPause,
    StartOperation,
    UseToken,
)
from appliance.cluster.joint.roles import is_joint, missed_rollback, peers
from appliance.cluster.records import OperationKind, Phase
from appliance.cluster.sites.roles import follows
from appliance.cluster.state import ClusterState
from appliance.cluster.upgrade import current, generation
from appliance.cluster.upgrade.commands import (
    AdvanceUpgrade,
    BeginCurrentUpgrade,
    BeginFinish,
    BeginRollback,
    BeginUpgrade,
    ChangeCurrent,
    EndSubscriptions,
    FailUpgrade,
    RestoreGeneration,
    SwitchGeneration,
    UpgradeCommand,
)
from appliance.cluster.upgrade.values import SINCE_FORMAT, Current, Stage, Upgrade
from appliance.cluster.values import LeaseStatus
from appliance.cluster.zones.commands import BeginZoneFailover, SetZoneOut
from appliance.frozen import replace

_DETAIL_LIMIT = 1000
_CHANGES = (
    StartOperation
    | BeginScheduled
    | BeginTask
    | SetConfig
    | SetPause
    | RemoveMember
    | UseToken
    | SetZoneOut
    | BeginZoneFailover
)
_OfUpgrade = (
    ChangeCurrent | AdvanceUpgrade | FailUpgrade | SwitchGeneration | BeginRollback | RestoreGeneration | BeginFinish
)
_FINISH_FIRST = "run `appliance upgrade postgres --finish` first"


def blocks(state: ClusterState, command: Command) -> str | None:
    """Return why an upgrade rules out a command of another kind, or None. `elections.may_open` covers elections."""
    upgrade = state.upgrade
    if upgrade is None:
        return None
    stage, kind = upgrade.stage, getattr(command, "kind", None)
    running = f"upgrade.running: upgrade {upgrade.operation} is in phase {stage}; wait until it has ended"
    if stage.frozen:
        return running if isinstance(command, _CHANGES | Rebuild | Rebuilt | ChangeSync) else None
    opens = (not upgrade.opened or state.catches_up) and any(
        operation.id == upgrade.operation for operation in state.under_way
    )
    fails_over = kind is OperationKind.FAILOVER or isinstance(command, BeginZoneFailover)
    if opens and isinstance(command, _CHANGES) and not fails_over:
        return running
    if kind is OperationKind.RESTORE and stage is not Stage.FINISH:
        return f"upgrade.unfinished: the upgrade to PostgreSQL {upgrade.plan.new_major} is unfinished; {_FINISH_FIRST}"
    if upgrade.kept and upgrade.kept in _members_of(command):
        return f"upgrade.unfinished: {upgrade.kept} is kept on PostgreSQL {upgrade.plan.old_major}; {_FINISH_FIRST}"
    return None


def _members_of(command: Command) -> tuple[str, ...]:
    match command:
        case StartOperation():
            return command.members
        case BeginTask():
            return (command.task.member,)
        case Rebuild():
            return (command.node,)
        case _:
            return ()


def step(state: ClusterState, command: UpgradeCommand) -> ClusterState | str:
    if isinstance(command, BeginUpgrade):
        return _begin(state, command)
    if isinstance(command, EndSubscriptions):
        return current.end_subscriptions(state, command)
    upgrade = state.upgrade
    if upgrade is None or upgrade.number != command.number:
        return "upgrade.none: no upgrade of PostgreSQL is in progress or unfinished"
    return _step(state, upgrade, command)


def _step(state: ClusterState, upgrade: Upgrade, command: _OfUpgrade) -> ClusterState | str:
    match command:
        case ChangeCurrent():
            return current.change(state, upgrade, command)
        case AdvanceUpgrade():
            return _expect(upgrade, command.stage) or _advance(state, upgrade, command)
        case FailUpgrade():
            return _expect(upgrade, command.stage) or _fail(state, upgrade, Phase.FAILED, command.reason, command.at)
        case SwitchGeneration():
            switched = _expect(upgrade, Stage.CARRY) or generation.switch(state, upgrade, command)
            members = (
                ", ".join(filter(None, (upgrade.plan.primary, *(built.member for built in command.carried))))
                or "new copies"
            )
            detail = f"starting PostgreSQL {upgrade.plan.new_major} on {members}"
            return _marked(switched, upgrade, Phase.RUNNING, command.at, detail)
        case BeginRollback():
            return _begin_rollback(state, upgrade, command)
        case RestoreGeneration():
            restored = _expect(upgrade, Stage.ROLLBACK) or generation.restore(state, upgrade, command)
            doing = "following the primary site" if follows(state) else f"promoting {upgrade.plan.kept}"
            verified = f"; no commit is lost, and {own.compared}" if (own := upgrade.current) and own.audited else ""
            detail = f"{doing} on PostgreSQL {upgrade.plan.old_major}{verified}"
            return _marked(restored, upgrade, Phase.ELECTING, command.at, detail)
        case BeginFinish():
            refused = _expect(upgrade, Stage.UNFINISHED, Stage.FINISH)
            return refused or _started(_finishing(state, upgrade), command, "waiting until every standby is upgraded")
        case _:
            assert_never(command)


def _expect(upgrade: Upgrade, *stages: Stage) -> str | None:
    return None if upgrade.stage in stages else f"upgrade.phase: the upgrade is in phase {upgrade.stage}"


def _begin(state: ClusterState, command: BeginUpgrade) -> ClusterState | str:
    """The caller has validated the plan's document."""
    plan, appointment = command.plan, state.appointment
    if state.format < SINCE_FORMAT:
        return "upgrade.format: a major upgrade needs state format 2; upgrade pg-appliance on every member first"
    if state.upgrade is not None:
        return f"upgrade.unfinished: the last upgrade is in phase {state.upgrade.stage}; {_FINISH_FIRST}"
    if state.adoption is not None:
        return "adopt.running: the adoption is unfinished; run `appliance adopt finish` first"
    primary = "" if follows(state) and state.standby_leader is not None else state.primary
    if (
        appointment is None
        or not (state.has_source or primary == "")
        or (primary, appointment.epoch) != (plan.primary, command.epoch)
    ):
        return "epoch.moved: there is no primary, or it has changed; try again"
    if state.site is not None and state.site.handover:
        return "site.busy: a site switchover is in progress; wait for it"
    if command.config_version != state.config.version:
        return "config.version: the configuration has changed during the checks; try again"
    standbys = {member.name for member in state.members.values() if member.incarnation} - {plan.primary}
    if plan.kept and plan.kept not in standbys:
        return f"upgrade.keep_back: {plan.kept} is not a standby; name one, or use --keep-back none"
    upgrade = Upgrade(
        state.upgrades + 1,
        plan,
        command.id,
        appointment.epoch,
        current=Current() if isinstance(command, BeginCurrentUpgrade) else None,
    )
    present = replace(state.generation, major=plan.old_major)
    begun = replace(state, upgrade=upgrade, upgrades=upgrade.number, generation=present)
    return _started(begun, command, f"preparing the upgrade from PostgreSQL {plan.old_major} to {plan.new_major}")


def _advance(state: ClusterState, upgrade: Upgrade, command: AdvanceUpgrade) -> ClusterState | str:
    appointment, plan, built = state.appointment, upgrade.plan, command.converted
    assert appointment is not None
    after: ClusterState | str
    match upgrade.stage:
        case Stage.PREPARE if not plan.primary:  # the primary site's decision starts the next phase (R30)
            after = state
        case Stage.PREPARE if state.lease is LeaseStatus.HELD and appointment.epoch == upgrade.epoch:
            stopping = replace(upgrade, stage=Stage.STOP, deadline_s=command.now_s + plan.max_stop_s)
            after = _busy(state, upgrade.operation) or replace(state, upgrade=stopping)
        case Stage.STOP if appointment.ended is not None:
            after = replace(state, upgrade=replace(upgrade, stage=Stage.CONVERT))
        case Stage.CONVERT if built is not None and generation.stopped_with_primary(state, plan.primary, built.source):
            after = replace(state, upgrade=replace(upgrade, stage=Stage.CARRY, converted=built))
        case Stage.SWITCHED:
            after = replace(state, upgrade=replace(upgrade, stage=Stage.OPEN, opened=True))
        case Stage.OPEN:
            after = _serving(state, upgrade)
        case Stage.FINISH if upgrade.previous is not None:
            backups = state.backups.retiring(upgrade.previous.backups.stanza, command.now_s)
            after = replace(state, upgrade=None, backups=backups)
        case _:
            after = f"upgrade.phase: phase {upgrade.stage} is not complete"
    return _marked(after, upgrade, Phase.DONE if upgrade.opened else Phase.RUNNING, command.at, command.detail)


def _serving(state: ClusterState, upgrade: Upgrade) -> ClusterState:
    waits = upgrade.plan.kept != "" or (follows(state) and state.joint is not None and state.joint.keeps_back)
    return replace(state, upgrade=replace(upgrade, stage=Stage.UNFINISHED)) if waits else _finishing(state, upgrade)


def _finishing(state: ClusterState, upgrade: Upgrade) -> ClusterState:
    """Give up the way back. The kept member registers its new directory as after any rebuild (R13)."""
    members = {name: replace(m, rebuilding=True) if name == upgrade.kept else m for name, m in state.members.items()}
    return replace(state, members=members, upgrade=replace(upgrade, stage=Stage.FINISH))


def _fail(state: ClusterState, upgrade: Upgrade, phase: Phase, reason: str, at: str) -> ClusterState:
    if upgrade.previous is None:
        state, reason = replace(state, upgrade=None), f"{reason}; PostgreSQL {upgrade.plan.old_major} stays in use"
    elif not upgrade.opened:
        state = replace(state, upgrade=replace(upgrade, stage=Stage.SWITCHED))
    elif upgrade.stage is not Stage.FINISH:
        state = _serving(state, current.without_attempt(upgrade))
    return operations.marked(state, upgrade.operation, phase, at, reason[-_DETAIL_LIMIT:])


def _begin_rollback(state: ClusterState, upgrade: Upgrade, command: BeginRollback) -> ClusterState | str:
    plan, order, cancelled = upgrade.plan, command.order, f"rolled back by operation {command.id}"
    if upgrade.previous is None:
        return _started(_fail(state, upgrade, Phase.CANCELLED, cancelled, order.at), command, "nothing was switched")
    if (
        peers(state)
        and not missed_rollback(state)
        and not (is_joint(state, command.id) and command.id != upgrade.operation)
    ):
        return "joint.alone: linked clusters roll back together; run `appliance upgrade postgres --rollback`"
    if generation.way_back(state) is None and not follows(state):
        stanza = upgrade.previous.backups.stanza
        remedy = f"; bootstrap a new cluster from backup stanza {stanza} instead" if stanza else ""
        return f"upgrade.keep_back: no member is kept on PostgreSQL {plan.old_major}{remedy}"
    lossless = upgrade.diverged and not command.allow_data_loss
    if lossless and upgrade.current is not None and (problem := upgrade.current.problem):
        return f"loss.unconfirmed: {plan.kept} is no longer current: {problem}; accept the loss with --allow-data-loss"
    if upgrade.may_have_writes and not (command.allow_data_loss or lossless):
        return (
            f"loss.unconfirmed: a rollback loses everything that was written on PostgreSQL {plan.new_major};"
            " accept that with --allow-data-loss"
        )
    if (refused := _expect(upgrade, Stage.SWITCHED, Stage.OPEN, Stage.UNFINISHED)) is not None:
        return refused
    attempt = current.without_attempt(upgrade, catches_up=lossless)
    stopping = replace(state, upgrade=replace(attempt, stage=Stage.UNFINISHED if lossless else Stage.ROLLBACK))
    for other in (other for other in state.under_way if other.id != command.id):
        stopping = operations.marked(stopping, other.id, Phase.CANCELLED, order.at, cancelled)
    if any(operation.id == command.id for operation in state.under_way):
        return _marked(stopping, upgrade, Phase.STOPPING, order.at, order.reason)
    return _started(
        stopping, command, f"stopping PostgreSQL {plan.new_major}" + f" once {plan.kept} has caught up" * lossless
    )


def cancel(state: ClusterState, command: CancelOperation) -> ClusterState | str:
    """Cancel any operation. For an upgrade before its switch, that is the way back."""
    upgrade, cancelled = state.upgrade, operations.cancel(state, command)
    if upgrade is None or command.id != upgrade.operation or isinstance(cancelled, str):
        return cancelled
    if upgrade.stage is Stage.SWITCHED:
        return "operation.too_late: the new version is starting; run `appliance upgrade postgres --rollback` instead"
    return _fail(cancelled, upgrade, Phase.CANCELLED, "", command.at)


def after_quorum_recovery(state: ClusterState, at: str) -> ClusterState:
    """End the upgrade or its way back: the recovery has kept only the directories that were in use (R13a)."""
    if (upgrade := state.upgrade) is None:
        return state
    if upgrade.previous is not None:
        upgrade = replace(upgrade, previous=replace(upgrade.previous, kept_incarnation=""))
        upgrade = replace(
            upgrade, current=upgrade.current and replace(upgrade.current, problem="the quorum was recovered")
        )
    return _fail(replace(state, upgrade=upgrade), upgrade, Phase.FAILED, "quorum recovery", at)


def _busy(state: ClusterState, own: str = "") -> str | None:
    if (other := next((operation for operation in state.under_way if operation.id != own), None)) is not None:
        return f"operation.running: {other.kind} {other.id} is in progress; wait for it or cancel it"
    if state.pause is not None:
        return "cluster.paused: an upgrade must stop and start PostgreSQL; run `appliance resume` first"
    return None


def _started(state: ClusterState, command: BeginUpgrade | BeginRollback | BeginFinish, text: str) -> ClusterState | str:
    if state.upgrade is not None:
        state = replace(state, upgrade=replace(state.upgrade, operation=command.id))
    return _busy(state) or operations.start_upgrade(state, command.id, command.order, text)


def _marked(state: ClusterState | str, upgrade: Upgrade, phase: Phase, at: str, detail: str) -> ClusterState | str:
    if isinstance(state, str):
        return state
    return operations.marked(state, upgrade.operation, phase, at, detail[:_DETAIL_LIMIT])
