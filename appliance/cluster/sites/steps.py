"""Apply the commands that change the term (R25, R26). The texts of their events cannot change within a format."""

from collections.abc import Iterator
from typing import assert_never

from appliance.cluster import operations
from appliance.cluster.backup.commands import BeginTask
from appliance.cluster.commands import AdvanceOperation, Appoint, BootstrapFromBackup, Command, SetGuarded
from appliance.cluster.config import policy_in_force
from appliance.cluster.joint.roles import is_joint
from appliance.cluster.links.values import LinkKind
from appliance.cluster.records import Event, Phase
from appliance.cluster.sites import settings
from appliance.cluster.sites.card import wanted
from appliance.cluster.sites.commands import (
    BeginHandover,
    BeginSlotHandover,
    CancelHandover,
    EndWait,
    FollowSlots,
    ForceTerm,
    HandOverSite,
    NoteSettings,
    SiteCommand,
    TakeTerm,
)
from appliance.cluster.sites.roles import bound, follows, link_of, peer_card, peer_source, yields
from appliance.cluster.sites.values import FACTS_SINCE_FORMAT, Cause, FailedHandover, SettingsCopy, Site, Term
from appliance.cluster.slots.values import LogicalSlots
from appliance.cluster.standby import steps as standby
from appliance.cluster.standby.commands import AdoptHistory, NameStandbyLeader
from appliance.cluster.standby.values import StandbyCluster, StandbyStage
from appliance.cluster.state import TIMELINES_KEPT, ClusterState
from appliance.cluster.upgrade.commands import BeginUpgrade
from appliance.cluster.values import LeaseStatus, Position, Timeline
from appliance.cluster.zones.values import ZoneLoss
from appliance.frozen import replace

NOT_LINKED = "site.none: this cluster is not linked to another site; see `appliance link invite`"
_REASON_LIMIT = 500


def step(state: ClusterState, command: SiteCommand) -> ClusterState | str:
    site = state.site
    if site is None:
        return NOT_LINKED
    if isinstance(command, BeginHandover | ForceTerm | EndWait) and command.term != site.term.number:
        return f"site.moved: the term is now {site.term.number}, not {command.term}"
    if isinstance(command, CancelHandover | HandOverSite) and not command.id == site.handover != "":
        return f"site.moved: site switchover {command.id} is not in progress"
    return _step(state, site, command)


def _step(state: ClusterState, site: Site, command: SiteCommand) -> ClusterState | str:
    match command:
        case BeginHandover():
            return _begin_handover(state, site, command)
        case CancelHandover():
            return replace(state, standby=None, site=_failed(site, command.order.reason))
        case HandOverSite():
            return _hand_over(state, site, command.end)
        case TakeTerm():
            return _take(state, site, command)
        case ForceTerm():
            return _force(state, site, stopped=command.stopped)
        case EndWait():
            promoted = _promoted(replace(state, site=replace(site, waits=False)))
            return promoted if site.waits else "site.moved: the site is not waiting for the other one"
        case NoteSettings():
            return _note_settings(state, site, command.copy)
        case FollowSlots():
            return _follow_slots(state, site, command)
        case _:
            assert_never(command)


def blocks(state: ClusterState, command: Command) -> str | None:
    """Return why a site link rules out a command of another kind, or None."""
    if state.site is None:
        return None
    if isinstance(command, BeginUpgrade) and not is_joint(state, command.id):
        return "site.linked: a major upgrade would cut off the other site; run `appliance link remove NAME` first"
    if isinstance(command, BootstrapFromBackup) or (isinstance(command, BeginTask) and state.standby is not None):
        return f"cluster.standby: this cluster follows site {state.site.peer}; take or restore backups there"
    if isinstance(command, SetGuarded) and not command.guarded and bound(state) is not None:
        return f"site.bound: the primary keeps its deadline until site {state.site.peer} has seen the pause"
    return None


def _note_settings(state: ClusterState, site: Site, copy: SettingsCopy) -> ClusterState | str:
    if state.format < FACTS_SINCE_FORMAT or not follows(state) or copy.version[:1] != (site.term.number,):
        return f"site.moved: this site takes no settings from {site.peer} for that term"
    if site.copy is not None and copy.version <= site.copy.version:
        return f"link.old: newer settings of {site.peer} are already recorded"
    return replace(state, site=replace(site, copy=copy))


def _follow_slots(state: ClusterState, site: Site, command: FollowSlots) -> ClusterState | str:
    """The numbers are this site's own, because its members compare them with its count of adoptions."""
    if not follows(state) or yields(state) or command.version[:1] != (site.term.number,):
        return f"site.moved: this site takes no slots from {site.peer} for that term"
    numbers, new = (
        {slot.id: slot.number for slot in state.logical_slots.kept.values()},
        state.logical_slots.adoptions + 1,
    )
    if command.version <= site.slots_version or numbers.keys() == {slot.id for slot in command.slots}:
        return f"link.old: the slots of {site.peer} are already recorded"
    kept = {slot.name: replace(slot, number=numbers.get(slot.id, new)) for slot in command.slots}
    return replace(state, site=replace(site, slots_version=command.version), logical_slots=LogicalSlots(kept, new))


def _failed(site: Site, reason: str) -> Site:
    return replace(site, handover="", failed=FailedHandover(site.handover, reason[:_REASON_LIMIT]))


def _begin_handover(state: ClusterState, site: Site, command: BeginHandover) -> ClusterState | str:
    if follows(state) or state.standby is not None or not state.initialised:
        return "site.busy: this site has no primary to hand over, or is changing its role"
    carries = isinstance(command, BeginSlotHandover)
    demoting = standby.configured(
        replace(state, logical_slots=LogicalSlots()) if carries else state, peer_source(state)
    )
    needs = isinstance(command, BeginSlotHandover) and not command.allow_slot_loss
    site = replace(site, handover=command.id, failed=None, needs_slots=needs)
    return demoting if isinstance(demoting, str) else replace(demoting, site=site, logical_slots=state.logical_slots)


def _hand_over(state: ClusterState, site: Site, end: Position) -> ClusterState | str:
    appointment = state.appointment
    if appointment is None or state.standby is None or not standby.has_stopped(state) or appointment.ended != end:
        return "site.running: the primary has not stopped cleanly at that position"
    term = Term(site.term.number + 1, site.peer, Cause.SWITCHOVER, end, state.highest_timeline)
    # The other site has replayed this WAL, so its history need not be compared.
    given = replace(state, site=replace(site, term=term, handover=""), standby=replace(state.standby, adopted=True))
    return standby.step(given, NameStandbyLeader(state.epoch, appointment.node))


def _take(state: ClusterState, site: Site, command: TakeTerm) -> ClusterState | str:
    term, stage = command.term, state.standby.stage if state.standby is not None else None
    if term.number <= site.term.number:
        return f"site.moved: term {term.number} is not higher than {site.term.number}"
    site = replace(_failed(site, f"term {term.number} has begun") if site.handover else site, term=term, waits=False)
    if term.owner == site.peer:
        return _yielded(replace(state, site=site), command.order.at)
    if term.owner != state.authorities.cluster or not state.initialised:
        return f"site.unknown: {term.owner!r} cannot own term {term.number}"
    if stage is StandbyStage.FOLLOWING and term.cause is Cause.SWITCHOVER:
        return _draining(replace(state, site=site))
    if state.site is not None and state.site.handover:
        return replace(state, site=site, standby=None)
    return replace(state, site=replace(site, waits=stage in {StandbyStage.FOLLOWING, StandbyStage.DEMOTING}))


def _yielded(state: ClusterState, at: str) -> ClusterState:
    """Become a standby cluster. No lease is renewed from here on, and no election opens."""
    site, source = state.site, peer_source(state)
    assert site is not None
    assert source is not None
    if state.standby is not None and state.last_primary is None:
        return replace(state, standby=replace(state.standby, stage=StandbyStage.FOLLOWING))
    if not state.initialised:
        return state
    for running in state.under_way:
        failure = AdvanceOperation(running.id, Phase.FAILED, at, f"site {site.peer} has taken over")
        ended = operations.advance(state, failure)
        state = state if isinstance(ended, str) else ended
    return replace(
        state,
        site=replace(site, gave_up=True),
        standby=StandbyCluster(StandbyStage.DEMOTING, source, state.epoch),
        election=None,
        logical_slots=replace(state.logical_slots, kept={}, reset={}),
    )


def _force(state: ClusterState, site: Site, *, stopped: bool) -> ClusterState | str:
    """An owner skips a number, so that its term is also higher than one that the other site may have taken."""
    if not state.initialised:
        return "cluster.uninitialised: the cluster has not been bootstrapped yet"
    if site.handover or yields(state):
        return "site.busy: this site's primary is being stopped; wait for that"
    if not (stopped or follows(state)):
        return f"site.owner: this site already owns term {site.term.number}"
    number, cause = site.term.number + (1 if follows(state) else 2), Cause.STATEMENT if stopped else Cause.PROMOTION
    raised = replace(site, term=Term(number, state.authorities.cluster, cause), waits=not stopped, waived=stopped)
    if state.standby is None or state.standby.stage is not StandbyStage.FOLLOWING:
        return replace(state, site=raised)
    promoted = _promoted(replace(state, site=raised))
    return promoted if stopped or isinstance(promoted, str) else replace(state, site=raised)


def _promoted(state: ClusterState) -> ClusterState | str:
    if state.standby is None or state.standby.stage is not StandbyStage.FOLLOWING:
        return "site.busy: this site is changing its role"
    return standby.configured(state, None)


def _draining(state: ClusterState) -> ClusterState:
    """Unlike a promotion, this cannot be refused: the other site has already given the term up."""
    assert state.standby is not None
    return replace(state, standby=replace(state.standby, stage=StandbyStage.DRAINING))


def settled(before: ClusterState, command: Command, after: ClusterState) -> ClusterState:
    """Update what follows from any command: the agreement on automatic failover, and the consequences of yielding."""
    site, peer, appointment = after.site, peer_card(after), before.appointment
    if site is None:
        return after
    own = wanted(after, policy_in_force(after))
    agreed = own if peer is not None and peer.wanted == own else None
    if agreed != site.agreed:
        site = replace(site, agreed=agreed, round=site.round + 1)
    followed = peer is not None and peer.stopped and peer.term.number == site.term.number
    if site.waived and (followed or follows(after)):
        site = replace(site, waived=False)
    if yields(before) and not yields(after) and appointment is not None:
        unbounded = appointment.unguarded or any(listed.wanted.failsafe for listed in before.sync)
        site = replace(site, doubt=unbounded and before.lease is not LeaseStatus.RELEASED)
    if after.standby is None:
        site = replace(site, doubt=False, gave_up=False)
    if site.gave_up and isinstance(command, AdoptHistory) and (loss := _loss(before, command, site)) is not None:
        site, after = replace(site, gave_up=False), replace(after, zones=replace(after.zones, loss=loss))
    after = after if site == after.site else replace(after, site=site)
    return _with_facts(before, command, after) if after.format >= FACTS_SINCE_FORMAT else after


def _with_facts(before: ClusterState, command: Command, after: ClusterState) -> ClusterState:
    """Record a lossless failover. Compare the other site's settings, and apply them when this site takes the term."""
    site, earlier = after.site, before.site
    assert site is not None
    if isinstance(command, Appoint) and _is_lossless(before, after):
        return replace(after, site=replace(site, lossless=(*site.lossless, command.timeline)[-TIMELINES_KEPT:]))
    if isinstance(command, Appoint) and (abandoned := _unconfirmed(before, after)):
        return replace(after, site=replace(site, unconfirmed=(*site.unconfirmed, abandoned)[-TIMELINES_KEPT:]))
    if site.copy is None or earlier is None:
        return after
    if isinstance(command, SiteCommand) and not follows(after):
        after = settings.inherited(after, command.order)
    link = link_of(before, LinkKind.SITE)
    if not follows(after) or link is None or link.id not in after.links:
        return replace(after, site=replace(site, copy=None, differing=(), unusable=False))
    changed = site.copy != earlier.copy or after.config.version != before.config.version
    return replace(after, site=settings.compared(before, site, after.config.document)) if changed else after


def _is_lossless(before: ClusterState, after: ClusterState) -> bool:
    """Return whether the standbys' votes alone prove that WAL beyond the new fork was never acknowledged (R7).

    If the old primary has voted or stopped cleanly, any WAL beyond the fork is WAL that it has lost (R12).
    """
    old, entry = before.last_primary, after.history[-1]
    if old is None or not old.opened or old.ended is not None or old.node in entry.votes:
        return False
    return before.synchronous and entry.lost is None and entry.votes[entry.primary].timeline == old.timeline


def _unconfirmed(before: ClusterState, after: ClusterState) -> Timeline | None:
    """Return the old primary's timeline if the standbys' votes prove that it acknowledged no commit (R7)."""
    old, entry = before.last_primary, after.history[-1]
    if old is None or old.opened or old.node in entry.votes or not before.synchronous or entry.lost is not None:
        return None
    reached = any(position.timeline >= old.timeline for position in entry.votes.values())
    return None if reached else Timeline(old.timeline, old.epoch, old.node, old.start.timeline, old.start.lsn)


def _loss(before: ClusterState, command: AdoptHistory, site: Site) -> ZoneLoss | None:
    """Find where the new primary site has left this site's history. Directories beyond that point are kept (R23)."""
    name = f"site-term-{site.term.number}-epoch-{before.epoch}"  # terms start again with a new link
    known = {timeline.number for timeline in before.timelines}
    children = (*(ended.timeline for ended in command.ancestors[1:]), command.timeline)
    forks = [(fork, child) for fork, child in zip(command.ancestors, children, strict=False) if child not in known]
    if command.reclone:  # equal numbers may hold different WAL
        fork = forks[0][0] if forks else (Position(command.timeline, 0), *command.ancestors)[-1]
        return ZoneLoss(name, "", fork, max(before.highest_timeline, command.timeline) + 1)
    return ZoneLoss(name, "", forks[0][0], max(forks[0][1], before.highest_timeline + 1)) if forks else None


def events_of(command: SiteCommand, after: ClusterState) -> Iterator[Event]:
    site, order = after.site, command.order
    assert site is not None
    term = site.term
    match command:
        case NoteSettings() | FollowSlots():
            return
        case BeginHandover():
            kind, text = "site.switchover", f"site switchover {command.id} to {site.peer} has started"
        case CancelHandover():
            kind, text = "site.switchover_failed", f"site switchover {command.id} has failed"
        case EndWait():
            kind, text = "site.promoting", f"site {site.peer} can no longer accept writes"
        case _:
            kind, text = "site.changed", f"{term.owner} is the primary site in term {term.number} ({term.cause})"
    yield Event(0, order.at, kind, term.owner, text, order.requester, order.reason)
