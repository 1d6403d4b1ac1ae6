"""The commands of state format 5, and states in which they apply."""

from dataclasses import fields

from appliance.cluster.backup.commands import EndTask, EndTaskWithCause
from appliance.cluster.causes import Failure, PrimaryStop, StopCause
from appliance.cluster.commands import Appoint, AppointWithFacts, EndStep, EndStepWithKill, Release, ReleaseWithCause
from appliance.cluster.records import ElectionFacts
from tests.unit.cluster import backups
from tests.unit.cluster.building import contested, next_command, state, turning, vacant

COMMANDS = {ReleaseWithCause, AppointWithFacts, EndStepWithKill, EndTaskWithCause}


def phases():
    return [state(), contested(), vacant(), turning(), backups.enabled(), backups.staging()] * 4


def next_step(present, tape):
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


def _stop(tape):
    return PrimaryStop(tape.pick(*StopCause), tape.pick("", "it hung"))
