"""Change the generation (R22): forward to the converted data, or back to the kept member's."""

from collections.abc import Mapping

from appliance.cluster import elections, synchronous
from appliance.cluster.backup.restore import may_still_write
from appliance.cluster.backup.values import Backups
from appliance.cluster.config import read_policy, stored_policy
from appliance.cluster.config_parsers import ConfigError
from appliance.cluster.records import Change, Config, HistoryEntry, Lost
from appliance.cluster.sites.roles import follows
from appliance.cluster.standby.steps import without_lease
from appliance.cluster.state import CONFIGS_KEPT, HISTORY_LIMIT, ClusterState
from appliance.cluster.upgrade.commands import RestoreGeneration, SwitchGeneration
from appliance.cluster.upgrade.values import SLOT_PREFIX, Generation, Previous, Stage, Stopped, Upgrade
from appliance.cluster.values import (
    UNENDED,
    LeaseStatus,
    NodeRole,
    Position,
    SyncSet,
    SyncVersion,
    Timeline,
)
from appliance.frozen import replace

NOTHING_KEPT = Stopped("", Position(0, 0))
"""A standby site without a kept member rolls back by copying the primary site."""


def last_checkpoint(state: ClusterState) -> Position | None:
    """Return the old primary's shutdown checkpoint, also if that primary is in the other site."""
    if state.upgrade is not None and not state.upgrade.plan.primary and state.upgrade.converted is not None:
        return state.upgrade.converted.source.checkpoint
    return state.appointment.ended if state.appointment is not None else None


def stopped_with_primary(state: ClusterState, name: str, found: Stopped | None) -> bool:
    """Return whether the member's known directory is shut down at the primary's shutdown checkpoint."""
    member, appointment = state.members.get(name), state.appointment
    if found is None or member is None or appointment is None or not member.incarnation:
        return False
    return (found.incarnation, found.checkpoint) == (member.incarnation, last_checkpoint(state))


def way_back(state: ClusterState) -> Stopped | None:
    """Return the kept directory as it must be for a rollback; None if there is no way back."""
    upgrade = state.upgrade
    if upgrade is None or upgrade.previous is None or upgrade.converted is None or upgrade.kept not in state.members:
        return None
    incarnation = upgrade.previous.kept_incarnation
    sealed = upgrade.current and upgrade.current.sealed
    return Stopped(incarnation, (sealed or upgrade.converted.source).checkpoint) if incarnation else None


def restored_document(state: ClusterState, previous: Previous) -> Mapping[str, object]:
    """Return the configuration after a rollback: the present one, with `postgresql` as it was before the upgrade."""
    document = {key: value for key, value in state.config.document.items() if key != "postgresql"}
    return document | {key: value for key, value in previous.document.items() if key == "postgresql"}


def config_conflict(state: ClusterState, previous: Previous) -> str | None:
    try:
        read_policy(restored_document(state, previous))
    except ConfigError as error:
        return f"config.invalid: {conflict_message(str(error))}"
    return None


def conflict_message(problem: str) -> str:
    return (
        f"a rollback restores the section `postgresql` from before the upgrade, which conflicts with a later change"
        f" ({problem}); undo the change outside that section with `appliance config set KEY=VALUE`, then roll back"
    )


def switch(state: ClusterState, upgrade: Upgrade, command: SwitchGeneration) -> ClusterState | str:
    plan, converted, at = upgrade.plan, upgrade.converted, command.at
    assert converted is not None
    if (refused := _switch_refused(state, upgrade, command)) is not None:
        return refused
    start, reason = Position(1, converted.bundle.checkpoint_lsn), f"upgraded to PostgreSQL {plan.new_major}"
    own = (converted, *command.carried) if plan.primary else command.carried
    incarnations = {built.member: built.incarnation for built in own}
    first = plan.primary or _standby_leader(state, incarnations, but=plan.kept)
    entry = HistoryEntry(at, Change.UPGRADE, state.epoch + 1, 1, 0, first, first, reason, opened_at=at)
    begun = _begun(_configured(state, plan.document, entry), entry, start, incarnations, command.wanted)
    waiting = {name: replace(member, rebuilding=False) for name, member in begun.members.items() if name == plan.kept}
    kept_id = command.kept.incarnation if plan.kept and command.kept is not None else ""
    previous = Previous(state.system_identifier, state.timelines, kept_id, state.config.document, state.backups)
    switched = replace(
        begun,
        members={**begun.members, **waiting},
        system_identifier=converted.bundle.system_identifier,
        generation=Generation(state.generation.number + 1, plan.new_major, start),
        timelines=(Timeline(1, entry.epoch if plan.primary else 0, plan.primary, parent=0, switch_lsn=0),),
        lease=LeaseStatus.HELD,
        lease_over="",
        backups=Backups(retired=state.backups.retired),
        upgrade=replace(
            upgrade,
            stage=Stage.SWITCHED if plan.primary else Stage.OPEN,
            opened=not plan.primary,
            epoch=entry.epoch,
            previous=previous,
        ),
    )
    return _of_site(switched)


def _standby_leader(state: ClusterState, usable: Mapping[str, str], but: str = "") -> str:
    names = (name for name, member in state.members.items() if member.role is not NodeRole.WITNESS)
    return min(names, key=lambda name: (name not in usable, name == but, name != state.standby_leader, name))


def _of_site(state: ClusterState) -> ClusterState:
    """Forget the sites' positions of the last generation. A standby cluster's appointment has no lease (R24)."""
    if state.site is not None:
        state = replace(state, site=replace(state.site, lossless=(), unconfirmed=(), gave_up=False))
    if state.standby is None or state.appointment is None:
        return state
    standby, appointment = (
        replace(state.standby, last_primary="", end=None),
        replace(state.appointment, holders=frozenset()),
    )
    return without_lease(replace(state, standby=standby, appointment=appointment, reclone=frozenset()))


def _switch_refused(state: ClusterState, upgrade: Upgrade, command: SwitchGeneration) -> str | None:
    plan, needed = upgrade.plan, state.sync_now.wanted.k
    assert upgrade.converted is not None
    for built in command.carried:
        usable = built.incarnation and built.bundle == upgrade.converted.bundle
        standby = built.member not in {plan.primary, plan.kept}
        if not (usable and standby and stopped_with_primary(state, built.member, built.source)):
            return f"upgrade.standby: the new directory of {built.member} does not match the primary's"
    if plan.kept and (plan.primary or command.kept) and not stopped_with_primary(state, plan.kept, command.kept):
        return f"upgrade.keep_back: {plan.kept} has not stopped at the primary's shutdown checkpoint"
    if not plan.primary:
        return None
    if command.wanted.k < needed or not command.wanted.members <= {built.member for built in command.carried}:
        return f"upgrade.standby: commits wait for {needed} of the standbys, and fewer are upgraded"
    return synchronous.sync_set_refused(state, read_policy(plan.document), command.wanted, plan.primary)


def restore(state: ClusterState, upgrade: Upgrade, command: RestoreGeneration) -> ClusterState | str:
    """Record the kept directory as a primary that has stopped. An ordinary election then promotes it."""
    plan, previous, appointment, at = upgrade.plan, upgrade.previous, state.appointment, command.at
    assert previous is not None
    assert appointment is not None
    if command.kept != way_back(state) and not (follows(state) and command.kept == NOTHING_KEPT):
        return f"upgrade.keep_back: {plan.kept} no longer has the data directory that was kept"
    if upgrade.diverged and (own := upgrade.current) and (own.sealed is None or (own.verified_lsn and not own.audited)):
        return f"upgrade.keep_back: {plan.kept} has not stopped, or the last WAL is not checked"
    if state.lease in UNENDED:
        return f"lease.held: {appointment.node} holds the lease of epoch {appointment.epoch}"
    if (refused := may_still_write(state) or config_conflict(state, previous)) is not None:
        return refused
    assert upgrade.converted is not None
    usable = {plan.kept: command.kept.incarnation} if command.kept.incarnation else {}
    end, reason = (
        (command.kept if usable else upgrade.converted.source).checkpoint,
        f"rolled back to PostgreSQL {plan.old_major}",
    )
    entry = HistoryEntry(
        at, Change.ROLLBACK, state.epoch + 1, end.timeline, 0, appointment.node, _standby_leader(state, usable), reason
    )
    entry = replace(entry, opened_at=at, lost=_lost(state, upgrade))
    document = restored_document(state, previous)
    wanted = synchronous.first(stored_policy(state.config))
    backups = replace(previous.backups.unlisted(), second=None)  # it is named again if it is still enabled
    slots = {n: s for n, s in state.logical_slots.kept.items() if not (upgrade.current and n.startswith(SLOT_PREFIX))}
    continued = end.timeline if upgrade.diverged else None  # the kept member has written the end of this timeline
    subscribed = upgrade.diverged or (plan.subscribes and bool(plan.primary) and state.format >= 4)
    restored = replace(
        _begun(_configured(state, document, entry), entry, end, usable, wanted),
        system_identifier=previous.system_identifier,
        generation=Generation(state.generation.number + 1, plan.old_major, subscribed=subscribed),
        logical_slots=replace(state.logical_slots, kept=slots),
        timelines=tuple(
            replace(each, node=plan.kept) if each.number == continued else each for each in previous.timelines
        ),
        lease=LeaseStatus.RELEASED,
        lease_over=reason,
        backups=backups.retiring(state.backups.stanza, command.now_s),
        upgrade=None,
    )
    return _of_site(restored)


def _lost(state: ClusterState, upgrade: Upgrade) -> Lost | None:
    if not upgrade.may_have_writes or state.standby is not None or (upgrade.current and upgrade.current.audited):
        return None
    operation, start = next(o for o in state.operations if o.id == upgrade.operation), state.generation.start
    assert start is not None
    known = state.last_known or start
    written_bytes = known.lsn - start.lsn
    return Lost(known, state.last_known_at, written_bytes, "", operation.requester, operation.id, operation.reason)


def _begun(
    state: ClusterState, entry: HistoryEntry, start: Position, incarnations: Mapping[str, str], wanted: SyncSet
) -> ClusterState:
    """Appoint the generation's first primary, and void every directory that `incarnations` does not list."""
    policy = stored_policy(state.config)
    appointment = elections.without_election(
        policy, entry.epoch, entry.primary, incarnations.get(entry.primary, ""), start
    )
    void = {m.name for m in state.members.values() if m.role is not NodeRole.WITNESS} - incarnations.keys()
    return replace(
        state,
        members={
            name: replace(member, incarnation=incarnations.get(name, ""), rebuilding=name in void)
            for name, member in state.members.items()
        },
        epoch=entry.epoch,
        appointment=replace(appointment, holders=frozenset(incarnations), has_all_wal=True),
        election=None,
        sync=(SyncVersion(state.sync_now.version + 1, entry.epoch, wanted),),
        last_known=start,
        last_known_at=entry.at,
        reached={},
        history=(*state.history, entry)[-HISTORY_LIMIT:],
    )


def _configured(state: ClusterState, document: Mapping[str, object], entry: HistoryEntry) -> ClusterState:
    if document == state.config.document:
        return state
    config = Config(state.config.version + 1, document, entry.at, reason=entry.reason)
    return replace(state, config=config, configs=(*state.configs, state.config)[-CONFIGS_KEPT:])
