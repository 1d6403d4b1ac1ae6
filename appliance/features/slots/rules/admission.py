"""The request to drop or reset a logical slot."""

from typing import Literal

from appliance.cluster.lsn import format_lsn
from appliance.cluster.sites.roles import follows
from appliance.cluster.slots.commands import CancelReset, ForgetSlots
from appliance.cluster.upgrade.values import SLOT_PREFIX
from appliance.frozen import frozen
from appliance.ha.admission.spec import ADMIN, OperationSpec, RequestContext
from appliance.ha.model import conflicts
from appliance.ha.model.checks import Check
from appliance.ha.slots.members import Elsewhere
from appliance.words import size


@frozen
class DropSlot:
    name: str
    reset: bool = False
    """create it again at the current position"""
    force: bool = False
    """disconnect its consumer"""
    kind: Literal["drop_slot"] = "drop_slot"


def _checks(request: DropSlot, context: RequestContext) -> tuple[Check, ...]:
    slots, name = context.state.logical_slots, request.name
    if follows(context.state):
        return (Check("cluster.standby", "", False, "this site only keeps copies; run this in the primary site"),)
    if context.state.upgrade is not None and context.state.upgrade.current and name.startswith(SLOT_PREFIX):
        return (
            Check("upgrade.unfinished", "", False, "the upgrade needs this slot until `upgrade postgres --finish`"),
        )
    if name not in slots.kept and (request.reset or name not in slots.reset):
        return (Check("slot.unknown", "", False, f"no logical slot {name!r} is kept: see `appliance slots`"),)
    read = name in slots.kept and Elsewhere(context.state, context.reports, "").is_read(slots.kept[name].id)
    using = "its consumer is disconnected" if request.force else "a consumer is reading it: stop that, or use --force"
    checks = [Check("slot.active", "", request.force or not read, using if read else "no consumer is reading it")]
    if not request.reset and name in context.policy.logical.declared:
        detail = f"it would be created again: remove it with `appliance config set slots.{name}=null`"
        checks.append(Check("slot.declared", "", False, detail))
    if name in slots.kept:
        checks.append(Check("slot.unknown", "", True, _unreceived(context, slots.kept[name].id)))
    return tuple(checks)


def _unreceived(context: RequestContext, slot: str) -> str:
    primary = context.reports.get(context.state.primary or "")
    confirmed_lsn = primary and Elsewhere(context.state, context.reports, "").position(slot, primary.report.timeline)
    if primary is None or not confirmed_lsn:
        return "its consumer loses the changes that it has not confirmed; their amount is unknown"
    behind = size(max(0, primary.report.lsn - confirmed_lsn))
    return f"its consumer loses the changes in {behind} of WAL after {format_lsn(confirmed_lsn)}"


def _command(request: DropSlot, context: RequestContext) -> ForgetSlots | CancelReset:
    kept = context.state.logical_slots.kept.get(request.name)
    return ForgetSlots((kept.id,), request.reset, context.order) if kept else CancelReset(request.name, context.order)


SPEC = OperationSpec(DropSlot, _checks, _command, conflicts=conflicts.NONE, needs=(ADMIN,))
