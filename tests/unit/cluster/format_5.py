"""The commands of state format 5, and states in which they apply."""

from dataclasses import fields

from appliance.cluster.backup.commands import EndTask, EndTaskWithCause
from appliance.cluster.causes import Failure, PrimaryStop, StopCause
from appliance.cluster.commands import (
    AddRouterToken,
    Appoint,
    AppointWithFacts,
    EndStep,
    EndStepWithKill,
    Release,
    ReleaseWithCause,
    SetRouterToken,
)
from appliance.cluster.records import ElectionFacts, Order, RouterToken, RouterTokenTerms
from tests.unit.cluster import backups
from tests.unit.cluster.building import contested, next_command, state, turning, vacant

COMMANDS = {ReleaseWithCause, AppointWithFacts, EndStepWithKill, EndTaskWithCause, AddRouterToken}


def phases():
    return [state(), contested(), vacant(), turning(), backups.enabled(), backups.staging()] * 4


def next_step(present, tape):
    if tape.pick(True, *[False] * 7):
        return _router_token(tape)
    command = next_command(present, tape)
    given = {field.name: getattr(command, field.name) for field in fields(command)}
    match command:
        case Release():
            return ReleaseWithCause(**given, stop=_stop(tape))
        case Appoint():
            return AppointWithFacts(**given, facts=ElectionFacts(_stop(tape), present.last_known, present.synchronous))
        case EndStep():
            return EndStepWithKill(**given, killed=_stop(tape).killed)
        case EndTask():
            return EndTaskWithCause(**given, cause=tape.pick(*Failure))
    return command


def _router_token(tape):
    token = RouterToken(tape.pick("r1", "r2"), "web", ("app",), "digest", revoked=tape.pick(False, False, True))
    if token.revoked:
        return SetRouterToken(token, Order("ada"))
    return AddRouterToken(token, Order("ada"), RouterTokenTerms("ada", "", ("main",), tape.pick(None, 1.9e9)))


def _stop(tape):
    return PrimaryStop(tape.pick(*StopCause), tape.pick("", "it hung"))
