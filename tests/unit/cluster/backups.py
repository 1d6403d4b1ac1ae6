"""States and commands of a small cluster with backups. pg1 is the primary, and pg2 restores."""

from appliance.cluster.apply import apply
from appliance.cluster.backup.commands import BeginTask, Restored, RestoreStaged
from appliance.cluster.backup.values import Backups, Catalog, Staged, Task, Window
from appliance.cluster.commands import Release
from appliance.cluster.records import Config, OperationKind, Order
from appliance.cluster.values import Position
from appliance.frozen import replace
from tests.unit.cluster.building import AT, BACKUP, LSN, PLAN, STANZA, SWITCH, state

NOW_S = 1_790_000_000.0
"""Monday, 2026-09-21 14:13:20 UTC"""
FORK = Position(2, SWITCH + 0x800000)
STAGED = Staged("inc-restored", Position(3, FORK.lsn + 200), FORK)
CATALOG = Catalog(2, NOW_S, LSN, (BACKUP,), (Window(BACKUP.finished_s + 1, NOW_S - 30, BACKUP.stop_lsn, LSN),))
ORDER = Order("anna", "a dropped table", AT)
RELEASE = Release(4, "pg1", "stopped", Position(2, LSN + 40))


def after(present, *commands):
    for command in commands:
        applied = apply(present, command)
        assert applied.refused is None, applied.refused
        present = applied.state
    return present


def refusal(present, command):
    applied = apply(present, command)
    assert applied.refused is not None, "was applied"
    assert applied.state is present
    return applied.refused.partition(":")[0]


def enabled(base=None, settings=None, **changes):
    """Return the cluster with one backup and nothing due. `changes` are those of `Backups`."""
    base = base or state()
    document = {**base.config.document, "backup": {"enabled": True, **(settings or {})}}
    backups = replace(Backups(STANZA, CATALOG, 1, NOW_S, NOW_S, NOW_S), **changes)
    return replace(base, config=Config(base.config.version, document), backups=backups)


def backup(name="b1", **task):
    return BeginTask(name, OperationKind.BACKUP, Task(**task), ORDER)


def drill(name="d1", member="pg2", **task):
    return BeginTask(name, OperationKind.DRILL, Task(member, **task), ORDER)


def restore(name="r1", member="pg2", **task):
    return BeginTask(name, OperationKind.RESTORE, Task(member, **{"plan": PLAN, "timeline": 3, **task}), ORDER)


def staging(base=None, **task):
    return after(enabled(base), restore(**task))


def stopping(base=None, **task):
    return after(staging(base, **task), RestoreStaged("r1", STAGED, AT))


def stopped(base=None, **task):
    return after(stopping(base, **task), RELEASE)


def restored(base=None, **task):
    return after(stopped(base, **task), Restored("r1", AT))
