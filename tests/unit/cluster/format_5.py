"""The commands of state format 5, and states in which they apply."""

from dataclasses import fields

from appliance.cluster.access.commands import BindKey, RolesChecked
from appliance.cluster.access.values import Access, MemberKey
from appliance.cluster.activity.commands import EndedFinding, NoteFindings, NoteSignal, OpenFinding
from appliance.cluster.archive_replay.commands import BeginReplay, EndReplay, NoteArchiveEnd
from appliance.cluster.archive_replay.values import ArchiveEnd
from appliance.cluster.backup.commands import EndTask, EndTaskWithCause
from appliance.cluster.causes import Failure, PrimaryStop, StopCause
from appliance.cluster.commands import (
    AddRouterToken,
    Appoint,
    AppointWithFacts,
    BeginBootstrap,
    BootstrapWithOptions,
    EndStep,
    EndStepWithKill,
    InviteMember,
    IssueToken,
    Release,
    ReleaseWithCause,
    SetRouterToken,
)
from appliance.cluster.records import ElectionFacts, Order, RouterToken, RouterTokenTerms
from appliance.cluster.state import ClusterState
from appliance.cluster.values import Position
from tests.unit.cluster import backups
from tests.unit.cluster.building import AT, PLAN, contested, next_command, state, turning, vacant

COMMANDS = {
    ReleaseWithCause,
    AppointWithFacts,
    EndStepWithKill,
    EndTaskWithCause,
    AddRouterToken,
    BindKey,
    RolesChecked,
    InviteMember,
    NoteFindings,
    NoteSignal,
    BeginReplay,
    NoteArchiveEnd,
    EndReplay,
    BootstrapWithOptions,
}


def phases():
    unchecked = state(access=Access(unchecked_epoch=4))
    new = ClusterState(members=state().members)
    return [state(), contested(), vacant(), turning(), backups.enabled(), backups.staging(), unchecked, new] * 12


def next_step(present, tape):
    if tape.pick(True, *[False] * 7):
        return _router_token(tape)
    if not present.initialised and tape.pick(True, False):
        begin = BeginBootstrap("shop", "pg1", {})
        return BootstrapWithOptions(begin, PLAN, False, tape.pick(False, True), tape.pick(0, 1_800_000_000))
    if present.election is not None and tape.pick(True, present.running_replay is not None, False):
        return _replay_step(present, tape)
    if present.access.unchecked_epoch and tape.pick(True, False):
        return RolesChecked(present.access.unchecked_epoch, tape.pick("", "bob cannot log in"), "")
    if tape.pick(True, *[False] * 5):
        binding = MemberKey(tape.pick("k1", "k2", "k3", "k4"), tape.pick("", "i1", "i2"), tape.pick("", "ca-1"))
        return BindKey(tape.pick("pg1", "pg2", "pg3"), binding, "", tape.pick(False, True))
    if tape.pick(True, *[False] * 9):
        began = OpenFinding("locks.queue", tape.pick("", "pg1"), tape.pick("degraded", "critical"), AT, "why")
        ended = EndedFinding("locks.queue", tape.pick("", "pg1"), AT)
        signal = NoteSignal("pg1", 812, tape.pick(False, True), Order("ada"))
        return tape.pick(NoteFindings(began=(began,)), NoteFindings(ended=(ended,)), signal)
    command = next_command(present, tape)
    given = {field.name: getattr(command, field.name) for field in fields(command)}
    match command:
        case Release():
            return ReleaseWithCause(**given, stop=_stop(tape))
        case Appoint():
            return AppointWithFacts(**given, facts=ElectionFacts(_stop(tape), present.last_known, present.synchronous))
        case EndStep():
            return EndStepWithKill(**given, killed=_stop(tape).killed)
        case IssueToken():
            return InviteMember(**given, order=Order("ada"))
        case EndTask():
            return EndTaskWithCause(**given, cause=tape.pick(*Failure))
    return command


def _replay_step(present, tape):
    number = present.election.number
    if present.running_replay is None:
        return BeginReplay(number, "pg2", Position(1, 100), AT)
    timeline = tape.pick(present.appointment.timeline, present.highest_timeline + 1)
    found = ArchiveEnd(Position(timeline, 900), "shop-1", timeline, (Position(1, 100),))
    return tape.pick(NoteArchiveEnd(number, found), EndReplay(number, "done", tape.pick(False, True), AT))


def _router_token(tape):
    token = RouterToken(tape.pick("r1", "r2"), "web", ("app",), "digest", revoked=tape.pick(False, False, True))
    if token.revoked:
        return SetRouterToken(token, Order("ada"))
    return AddRouterToken(token, Order("ada"), RouterTokenTerms("ada", "", ("main",), tape.pick(None, 1.9e9)))


def _stop(tape):
    return PrimaryStop(tape.pick(*StopCause), tape.pick("", "it hung"))
