"""Handle the actions that the executor does not perform itself, or find the feature that does."""

from collections.abc import Callable
from typing import Any

from appliance.cluster.standby.values import SOURCE
from appliance.features.registry import FEATURES
from appliance.ha.agent.decide import DiscardLost
from appliance.ha.agent.failed_replay import DiscardFetchedWal
from appliance.ha.agent.operations import Reload
from appliance.ha.agent.upgrade import RunUpgradeStep
from appliance.ha.model.actions import FeatureAction
from appliance.ha.slots.actions import (
    AdvanceSlots,
    ClearSlotXmin,
    CreateSlots,
    DropSlots,
    FetchSlots,
    PinCatalog,
    PlaceSlots,
    PrepareSlots,
)
from appliance.ha.slots.physical import owners
from appliance.node.agent.action_context import ActionContext, Handlers
from appliance.node.runtime.clock import boottime_s
from appliance.postgres.config.include import check_not_being_written
from appliance.postgres.datadir.control import read_control
from appliance.postgres.datadir.directory import inspect
from appliance.postgres.log.errors import plain
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.wal.fetched_wal import discard_from


def _create_slots(action: CreateSlots, context: ActionContext) -> bool:
    """Do not raise: other clients may have taken every slot, and the actions after this one do not depend on it."""
    pending_actions = context.pending_actions
    try:
        for name in action.names:
            context.local.monitor.create_slot(name)
            context.keep_lease()
    except PostgresError as error:
        message = plain(error.lines) or str(error)
        if message != pending_actions.slots_error:
            context.events.emit("action.failed", "warning", error=f"CreateSlots: {message}")
        pending_actions.slots_failed_s, pending_actions.slots_error = boottime_s(), message
        return False
    pending_actions.slots_failed_s, pending_actions.slots_error = None, ""
    return True


def _drop_slots(action: DropSlots, context: ActionContext) -> bool:
    for name in action.names:
        context.local.monitor.drop_slot(name)
        context.keep_lease()
    return True


def _advance_slots(action: AdvanceSlots, context: ActionContext) -> bool:
    context.local.monitor.advance_slots(action.targets)
    return True


def _clear_slot_xmin(action: ClearSlotXmin, context: ActionContext) -> bool:
    for name in action.names:
        context.local.monitor.send_feedback([name])
        context.keep_lease()
    return True


def _pin_catalog(action: PinCatalog, context: ActionContext) -> bool:
    """Do not raise: the promotion must be recorded in any case."""
    try:
        context.local.installation.logical.pin(action)
    except PostgresError as error:
        context.events.emit("action.failed", "warning", error=f"PinCatalog: {error}")
        return False
    return True


def _prepare_slots(action: PrepareSlots, context: ActionContext) -> bool:
    context.local.installation.logical.prepare(action, context.keep_lease)
    return True


def _fetch_slots(_: FetchSlots, context: ActionContext) -> bool:
    local = context.local
    control = inspect(local.data_dir, local.binaries, afresh=True).control
    site = local.installation.logical.site

    def conninfo_of(member: str) -> str:
        if member == SOURCE and site is not None:
            return local.installation.source.login.conninfo(site.address, database=True)
        return local.connections.database_of(context.state, member)

    local.installation.logical.fetch(conninfo_of, control)
    return True


def _place_slots(_: PlaceSlots, context: ActionContext) -> bool:
    parameters = context.local.desired.settings(context.state, context.policy, "").parameters
    context.local.installation.logical.place(parameters, len(owners(context.state, context.policy)))
    return True


def _reload(action: Reload, context: ActionContext) -> bool:
    if not context.reread(action.operation, context.state, context.policy):
        return False
    check_not_being_written(context.local.data_dir)
    context.guard.reload()
    return True


def _discard_lost(_action: DiscardLost, context: ActionContext) -> bool:
    context.local.builder.discard_lost()
    return True


def _discard_fetched_wal(action: DiscardFetchedWal, context: ActionContext) -> bool:
    """A failure is only logged, so that the pledge follows. The operator must then correct the record's cause."""
    data_dir = context.local.data_dir
    timelines = range(action.first_timeline, action.last_timeline + 1)
    try:
        discard_from(data_dir / "pg_wal", read_control(context.local.binaries, data_dir), action.lsn, timelines)
    except (PostgresError, OSError) as error:
        context.events.emit("action.failed", "warning", error=f"DiscardFetchedWal: {error}", rule="give_up_replay")
        return False
    return True


def _request_step(action: RunUpgradeStep, context: ActionContext) -> bool:
    """The step starts at the end of the same iteration."""
    context.pending_actions.upgrade_step = action.step
    return True


HANDLERS: Handlers = {
    CreateSlots: _create_slots,
    DropSlots: _drop_slots,
    AdvanceSlots: _advance_slots,
    ClearSlotXmin: _clear_slot_xmin,
    PinCatalog: _pin_catalog,
    PrepareSlots: _prepare_slots,
    FetchSlots: _fetch_slots,
    PlaceSlots: _place_slots,
    Reload: _reload,
    DiscardLost: _discard_lost,
    DiscardFetchedWal: _discard_fetched_wal,
    RunUpgradeStep: _request_step,
}


def handler_of(kind: type[FeatureAction]) -> Callable[[Any, ActionContext], bool]:
    if kind in HANDLERS:
        return HANDLERS[kind]
    feature = next(each for each in FEATURES if kind.__module__ in each.handlers)
    handlers: Handlers = feature.load(feature.handlers[kind.__module__])
    return handlers[kind]
