"""Perform the slot actions on the local PostgreSQL."""

from appliance.cluster.standby.values import SOURCE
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
from appliance.postgres.datadir.directory import inspect
from appliance.postgres.log.errors import plain
from appliance.postgres.util.errors import PostgresError


def _create(action: CreateSlots, context: ActionContext) -> bool:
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


def _drop(action: DropSlots, context: ActionContext) -> bool:
    for name in action.names:
        context.local.monitor.drop_slot(name)
        context.keep_lease()
    return True


def _advance(action: AdvanceSlots, context: ActionContext) -> bool:
    context.local.monitor.advance_slots(action.targets)
    return True


def _clear_xmin(action: ClearSlotXmin, context: ActionContext) -> bool:
    for name in action.names:
        context.local.monitor.send_feedback([name])
        context.keep_lease()
    return True


def _pin(action: PinCatalog, context: ActionContext) -> bool:
    """Do not raise: the promotion must be recorded in any case."""
    try:
        context.local.installation.logical.pin(action)
    except PostgresError as error:
        context.events.emit("action.failed", "warning", error=f"PinCatalog: {error}")
        return False
    return True


def _prepare(action: PrepareSlots, context: ActionContext) -> bool:
    context.local.installation.logical.prepare(action, context.keep_lease)
    return True


def _fetch(_: FetchSlots, context: ActionContext) -> bool:
    local = context.local
    control = inspect(local.data_dir, local.binaries, afresh=True).control
    site = local.installation.logical.site

    def conninfo_of(member: str) -> str:
        if member == SOURCE and site is not None:
            return local.installation.source.login.conninfo(site.address, database=True)
        return local.connections.database_of(context.state, member)

    local.installation.logical.fetch(conninfo_of, control)
    return True


def _place(_: PlaceSlots, context: ActionContext) -> bool:
    parameters = context.local.desired.settings(context.state, context.policy, "").parameters
    context.local.installation.logical.place(parameters, len(owners(context.state, context.policy)))
    return True


HANDLERS: Handlers = {
    CreateSlots: _create,
    DropSlots: _drop,
    AdvanceSlots: _advance,
    ClearSlotXmin: _clear_xmin,
    PinCatalog: _pin,
    PrepareSlots: _prepare,
    FetchSlots: _fetch,
    PlaceSlots: _place,
}
