"""The small test cluster in each phase of a major upgrade, and random steps between the phases."""

from appliance.cluster.apply import apply
from appliance.cluster.commands import Release
from appliance.cluster.records import Order
from appliance.cluster.upgrade.commands import (
    AdvanceUpgrade,
    BeginCurrentUpgrade,
    BeginFinish,
    BeginRollback,
    BeginUpgrade,
    ChangeCurrent,
    FailUpgrade,
    RestoreGeneration,
    SwitchGeneration,
)
from appliance.cluster.upgrade.values import Built, Bundle, Stage, Stopped, UpgradePlan
from appliance.cluster.values import Position
from appliance.frozen import replace
from tests.unit.cluster.building import LSN, next_command, sync, synchronous

END, BUNDLE = Position(2, LSN), Bundle("sha", 9, "7423474350493399999", 2 * LSN)
KEPT = Stopped("inc-pg3", END)
CONVERTED, CARRIED = (Built(name, f"new-{name}", Stopped(f"inc-{name}", END), BUNDLE) for name in ("pg1", "pg2"))
COMMANDS = (
    BeginUpgrade("u", UpgradePlan(15, 17, "pg1", "pg3", 60.0, {"ttl": "6s"}), 4, 1, Order()),
    AdvanceUpgrade(1, Stage.PREPARE),
    Release(4, "pg1", "", END),
    AdvanceUpgrade(1, Stage.STOP),
    AdvanceUpgrade(1, Stage.CONVERT, converted=CONVERTED),
    SwitchGeneration(1, (CARRIED,), KEPT, sync(1, "pg2").wanted),
    AdvanceUpgrade(1, Stage.SWITCHED),
    AdvanceUpgrade(1, Stage.OPEN),
    BeginRollback("r", 1, True, Order()),
    Release(5, "pg1", ""),
    RestoreGeneration(1, KEPT),
)
BEGIN_CURRENT = BeginCurrentUpgrade("u", COMMANDS[0].plan, 4, 1, Order())


def phases():
    """Return the states from before an upgrade until after its rollback."""
    states = [synchronous()]
    for command in COMMANDS:
        applied = apply(states[-1], command)
        assert applied.refused is None, applied.refused
        states.append(applied.state)
    return states


def in_stage(stage):
    return next(state for state in phases() if state.upgrade is not None and state.upgrade.stage is stage)


def next_step(present, tape):
    stage = present.upgrade.stage if present.upgrade is not None else Stage.PREPARE
    endings = (FailUpgrade(1, stage, "why"), BeginFinish("f", 1, Order()), BeginRollback("r", 1, False, Order()))
    own = tape.pick(*COMMANDS, *endings, AdvanceUpgrade(1, stage))
    return own if tape.pick(True, True, False) else next_command(present, tape)


def changing(present, **changes):
    own = present.upgrade
    return ChangeCurrent(1, own.operation, own.stage, present.epoch, own.current, replace(own.current, **changes))


def kept_current():
    """Return an unfinished upgrade with --keep-current."""
    present = synchronous()
    for command in (BEGIN_CURRENT, *COMMANDS[1:8]):
        present = apply(present, command).state
    return apply(present, changing(present, published="digest", running=True)).state
