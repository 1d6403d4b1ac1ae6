"""Derive cluster events from applied commands. Every node records the same events in the same order.

Lease renewals, WAL positions and refused commands produce no events. Events are stored in the cluster state, so their
content must not change within a format; the texts are in wording.py.
"""

import json
import re
from calendar import timegm
from collections.abc import Iterator, Mapping

from appliance.cluster import wording
from appliance.cluster.access import steps as access
from appliance.cluster.access.commands import AccessCommand
from appliance.cluster.activity import steps as activity
from appliance.cluster.activity.commands import ActivityCommand
from appliance.cluster.adoption import events as adoption
from appliance.cluster.archive_replay import steps as archive_replay
from appliance.cluster.archive_replay.commands import ReplayCommand
from appliance.cluster.backup import artifacts
from appliance.cluster.backup.commands import (
    BeginTask,
    DiscardArtifacts,
    EndTask,
    KeepArtifact,
    Restored,
    RestoreStaged,
)
from appliance.cluster.citus import steps as citus
from appliance.cluster.citus.commands import CitusCommand
from appliance.cluster.commands import (
    AddApiToken,
    AdvanceOperation,
    Announce,
    Appoint,
    BeginScheduled,
    BeginStep,
    CancelOperation,
    Command,
    Depose,
    DropApiToken,
    EndStep,
    FinaliseSync,
    FinishBootstrap,
    InviteMember,
    NoteStandstill,
    Promoted,
    Rebuild,
    Rebuilt,
    Recovered,
    Release,
    RemoveMember,
    SetConfig,
    SetMaintenance,
    SetPause,
    SetRouterToken,
    SetTags,
    StartOperation,
    StartUnheld,
)
from appliance.cluster.integrity import steps as integrity
from appliance.cluster.integrity.commands import BeginPageCheck, EndPageCheck, NoteDamage
from appliance.cluster.links import steps as links
from appliance.cluster.links.commands import LinkCommand
from appliance.cluster.records import Event, Order, Phase
from appliance.cluster.redaction import redacted_setting
from appliance.cluster.sites import steps as sites
from appliance.cluster.sites.commands import SiteCommand
from appliance.cluster.slots import steps as slots
from appliance.cluster.slots.commands import AdoptSlots, CancelReset, ForgetSlots
from appliance.cluster.standby import steps as standby
from appliance.cluster.standby.commands import NameStandbyLeader
from appliance.cluster.state import EVENTS_KEPT, FORMAT, ClusterState
from appliance.cluster.upgrade.commands import UpgradeCommand
from appliance.cluster.values import Scalar, SyncSet
from appliance.cluster.zones import steps as zones
from appliance.cluster.zones.commands import BeginZoneFailover, DropLost, SetZoneOut
from appliance.frozen import replace

_UTC = re.compile(r"(\d{4})-(\d\d)-(\d\d)T(\d\d):(\d\d):(\d\d(?:\.\d+)?)(?:Z|\+00:00)", re.ASCII)
_CHANGES_KEPT = 16
_VALUE_CHARACTERS = 120
"""Limits snapshot size, since every snapshot contains the events. `config history` has the full documents."""


def chronicled(before: ClusterState, command: Command, after: ClusterState) -> ClusterState:
    """Return `after` with this command's events appended."""
    number = before.events[-1].number if before.events else 0
    at = command.order.at if isinstance(command, NameStandbyLeader | SiteCommand) else getattr(command, "at", "")
    found = (*_events_of(before, command, after), *standby.events_of(before, after, at))
    events = (_with_changes(event, before, after) for event in found)
    added = tuple(replace(event, number=number + n) for n, event in enumerate(events, 1))
    if not added:
        return after
    return replace(after, events=activity.without_old_finding_events((*before.events, *added))[-EVENTS_KEPT:])


def _with_changes(event: Event, before: ClusterState, after: ClusterState) -> Event:
    if event.kind == activity.BEGAN:
        return event
    if event.kind == activity.ENDED:
        return _since(str(event.before["began_at"]), event)
    old, new = _about(event, before), _about(event, after)
    changed = sorted(key for key in old.keys() | new.keys() if old.get(key) != new.get(key))[:_CHANGES_KEPT]
    was, now = ({key: _short(key, side[key]) for key in changed if key in side} for side in (old, new))
    return replace(event, before=was, after=now)


def _about(event: Event, state: ClusterState) -> Mapping[str, object]:
    """Return the part of the state that the event describes."""
    appointment, member = state.appointment, state.members.get(event.subject)
    match event.kind:
        case "config.changed":
            return dict(_leaves(state.config.document))
        case "primary.appointed" if appointment is not None:
            return {"primary": appointment.node, "epoch": appointment.epoch, "timeline": appointment.timeline}
        case "sync.changed" if state.sync:
            return {"waits_for": whom(state.sync[0].wanted, state.format)}
        case "member.changed" | "member.tagged" if member is not None:
            return dict(_leaves({"postgres": member.postgres, "api_url": member.api_url, "tags": member.tags}))
        case "operation":
            return {"phase": o.phase.value for o in state.operations if o.id == event.subject}  # noqa: B035
        case _:
            return {}


def _leaves(document: Mapping[str, object], above: str = "") -> Iterator[tuple[str, object]]:
    for key, value in document.items():
        if isinstance(value, Mapping) and above.count(".") < 2:
            yield from _leaves(value, f"{above}{key}.")
        else:
            yield f"{above}{key}", value


def _short(key: str, value: object) -> Scalar:
    if isinstance(value, int | float):
        return value
    shown = redacted_setting(key, value)
    return (shown if isinstance(shown, str) else json.dumps(shown, sort_keys=True))[:_VALUE_CHARACTERS]


def _since(began: str, event: Event) -> Event:
    try:
        return replace(event, seconds=round(parse_unix_s(event.at) - parse_unix_s(began), 3))
    except ValueError:
        return event


def parse_unix_s(at: str) -> float:
    """Parse only the form that nodes write. What Python's own parser accepts differs between Python versions."""
    found = _UTC.fullmatch(at)
    if found is None:
        raise ValueError(at)
    return timegm((*map(int, found.groups()[:5]), 0)) + float(found[6])


def _event(kind: str, subject: str, text: str, order: Order) -> Event:
    return Event(0, order.at, kind, subject, text, order.requester, order.reason)


def _events_of(before: ClusterState, command: Command, after: ClusterState) -> Iterator[Event]:  # noqa: C901
    match command:
        case FinishBootstrap(node=node, at=at):
            text = wording.INITIALIZED.render(after.format, node=node)
            yield _event("cluster.initialised", node, text, Order(at=at))
        case Appoint() | Promoted() | Depose() | Release():
            yield from _primary(before, command, after)
        case StartOperation() | AdvanceOperation() | BeginScheduled() | BeginStep() | EndStep() | CancelOperation():
            running = before.running_operation()
            if running is not None and running.id != command.id and running not in after.operations:
                yield from _operation(running.id, after)  # a failover has replaced it
            yield from _operation(command.id, after)
        case BeginTask() | EndTask() | RestoreStaged() | Restored() | BeginZoneFailover():
            yield from _operation(command.id, after)
        case NameStandbyLeader(operation=name) | StartUnheld(start=StartOperation(id=name)):
            yield from _operation(name, after)
        case BeginPageCheck() | EndPageCheck():
            yield from _operation(command.id, after)
        case NoteDamage():
            yield from integrity.events_of(before, command, after)
        case KeepArtifact():
            yield from _operation(command.artifact.operation, after)
        case DiscardArtifacts():
            yield from artifacts.events_of(before, command)
        case SetZoneOut() | DropLost():
            yield from zones.events_of(command)
        case AdoptSlots() | ForgetSlots() | CancelReset():
            yield from slots.events_of(before, command, after)
        case SetConfig():
            order = Order(command.requester, command.reason, command.at)
            text = wording.CONFIG_CHANGED.render(after.format, version=after.config.version)
            yield _event("config.changed", "", text, order)
        case FinaliseSync():
            text = wording.SYNC_CHANGED.render(after.format, standbys=whom(after.sync_now.wanted, after.format))
            yield _event("sync.changed", "", text, Order(at=command.at))
        case NoteStandstill(standstill=seen):
            text = wording.OUTAGE.render(after.format, seconds=seen.seconds, text=seen.text)
            yield _event("cluster.stood_still", "", text, Order(at=seen.at))
        case Recovered():
            kept = ", ".join(sorted(command.kept)) or wording.NO_MEMBER.render(after.format)
            text = wording.RECOVERED.render(after.format, members=kept)
            yield _event("cluster.recovered", "", text, Order(at=command.at))
        case SetPause():
            text = (wording.PAUSED if command.pause is not None else wording.RESUMED).render(after.format)
            yield _event("cluster.paused" if command.pause is not None else "cluster.resumed", "", text, command.order)
        case AddApiToken(token=token):
            text = wording.TOKEN_CREATED.render(after.format, name=token.name, scope=token.right)
            yield _event("token.given", token.name, text, Order(token.requester, "", token.at))
        case SetRouterToken(token=own):
            kind, done = ("router.revoked", "revoked") if own.revoked else ("router.invited", "created")
            yield _event(kind, own.name, f"router token {own.name} was {done}", command.order)
        case DropApiToken(id=number):
            name = next((token.name for token in before.api_tokens if token.id == number), number)
            yield _event("token.revoked", name, wording.TOKEN_REVOKED.render(after.format, name=name), command.order)
        case _ if isinstance(command, AccessCommand | InviteMember):
            yield from access.events_of(before, command)
        case _ if isinstance(command, ActivityCommand):
            yield from activity.events_of(before, command, after)
        case _ if isinstance(command, ReplayCommand):
            yield from archive_replay.events_of(command, after)
        case _ if isinstance(command, LinkCommand):
            yield from links.events_of(before, command, after)
        case _ if isinstance(command, CitusCommand):
            yield from citus.events_of(command, after)
        case _ if isinstance(command, SiteCommand):
            yield from sites.events_of(command, after)
        case _ if isinstance(command, UpgradeCommand):
            for changed in (operation for operation in after.operations if operation not in before.operations):
                yield from _operation(changed.id, after)
        case _:
            yield from adoption.events_of(command, after)
            yield from _member(before, command)


def _primary(
    before: ClusterState, command: Appoint | Promoted | Depose | Release, after: ClusterState
) -> Iterator[Event]:
    """Yield the events for an election result, a promotion or the end of a lease."""
    match command:
        case Appoint(node=node, at=at):
            entry = after.history[-1]
            previous = entry.previous or wording.NO_MEMBER.render(after.format)
            elected = wording.REELECTED if previous == node else wording.ELECTED
            text = elected.render(after.format, node=node, epoch=entry.epoch, change=entry.change, previous=previous)
            yield _since(entry.election_at, _event("primary.appointed", node, text, Order("", entry.reason, at)))
        case Promoted(node=node, timeline=timeline, at=at):
            text = wording.PROMOTED.render(after.format, node=node, timeline=timeline)
            opened = _event("primary.opened", node, text, Order(at=at))
            yield _since(after.history[-1].election_at if after.history else "", opened)
        case Depose() | Release():
            appointment = before.appointment
            node = appointment.node if appointment is not None else ""
            text = wording.LEASE_ENDED.render(after.format, node=node)
            yield _event("primary.ended", node, text, Order("", command.reason, command.at))


def _operation(name: str, after: ClusterState) -> Iterator[Event]:
    found = next((operation for operation in after.operations if operation.id == name), None)
    if found is not None:
        mark = found.marks[-1]
        text = f"{found.kind} {found.id}: {mark.phase}{f', {mark.detail}' if mark.detail else ''}"
        began = next((earlier.at for earlier in found.marks if earlier.phase is Phase.REQUESTED), "")
        yield _since(began, _event("operation", found.id, text, Order(found.requester, found.reason, mark.at)))


def _member(before: ClusterState, command: Command) -> Iterator[Event]:
    match command:
        case Announce(member=member, at=at):
            known = member.name in before.members
            text = wording.MEMBER_REGISTERED.render(
                before.format, node=member.name, address=member.postgres or member.raft
            )
            yield _event("member.changed" if known else "member.joined", member.name, text, Order(at=at))
        case RemoveMember(node=node):
            yield _event("member.removed", node, wording.MEMBER_REMOVED.render(before.format, node=node), command.order)
        case SetMaintenance(node=node, maintenance=rest):
            change = wording.MAINTENANCE_STARTED if rest is not None else wording.MAINTENANCE_ENDED
            yield _event("member.maintenance", node, change.render(before.format, node=node), command.order)
        case SetTags(node=node, tags=tags):
            text = ", ".join(f"{name}={value}" for name, value in sorted(tags.items()))
            yield _event("member.tagged", node, text, command.order)
        case Rebuild(node=node):
            text = wording.REBUILDING.render(before.format, node=node)
            yield _event("member.rebuilding", node, text, Order(at=command.at))
        case Rebuilt(node=node):
            yield _event("member.rebuilt", node, wording.REBUILT.render(before.format, node=node), Order(at=command.at))
        case _:
            pass


def whom(wanted: SyncSet, state_format: int = FORMAT) -> str:
    """Describe a synchronous set, to follow "commits wait for". Pass the state's format if the result is stored."""
    if wanted.k == 0:
        return (wording.MISSING_STANDBY if wanted.blocked else wording.NO_STANDBY).render(state_format)
    standbys = wording.FIRST_STANDBYS if wanted.order else wording.ANY_STANDBYS
    return standbys.render(state_format, count=wanted.k, members=", ".join(wanted.order or sorted(wanted.members)))
