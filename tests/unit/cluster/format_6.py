"""The commands of state format 6, and states in which they apply."""

from appliance.cluster.backup.commands import BeginUnarchivedRestore
from appliance.cluster.commands import RequireSessionModule
from tests.unit.cluster import backups

COMMANDS = {RequireSessionModule, BeginUnarchivedRestore}


def unarchived_restore(*, allow_damage=False):
    plain = backups.restore()
    return BeginUnarchivedRestore(plain.id, plain.kind, plain.task, plain.order, allow_damage)


def phases():
    return [backups.enabled(), backups.staging()]


def next_step(present, tape):
    if tape.pick(False, False, True):
        return RequireSessionModule(required=tape.pick(True, False))
    return unarchived_restore(allow_damage=tape.pick(True, False))
