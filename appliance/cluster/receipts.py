"""Keep a request in the same log entry as its effect (docs/decisions/0062)."""

import json
from collections.abc import Callable

from appliance.cluster.codec import THIS, Malformed, Newer, decode_command
from appliance.cluster.commands import Command, Requested
from appliance.cluster.state import ClusterState
from appliance.frozen import replace

RECEIPTS_KEPT = 200
ARGUMENTS_LIMIT = 64 << 10
"""In characters of JSON. The longest list of tables that an extraction accepts fits."""


def keep(state: ClusterState, command: Requested, step: Callable[[Command], ClusterState | str]) -> ClusterState | str:
    name, own = command.receipt.id, decode_command(command.command.encode())
    if isinstance(own, Malformed | Newer) or THIS.format_of(type(own).__name__) > state.format:
        return f"format.ahead: request {name} has no command of format {state.format}"
    if is_known(state, name):
        return f"operation.known: request {name} was already accepted"
    if (size := len(json.dumps(command.arguments, ensure_ascii=False))) > ARGUMENTS_LIMIT:
        return f"request.invalid: the arguments have {size} characters; the limit is {ARGUMENTS_LIMIT}"
    if isinstance(after := step(own), str):
        return after
    operations = tuple(replace(o, request=command.arguments) if o.id == name else o for o in after.operations)
    receipts = (*after.receipts, command.receipt)
    kept = {each.id for each in receipts[-RECEIPTS_KEPT:]} | {each.id for each in operations}
    return replace(after, operations=operations, receipts=tuple(each for each in receipts if each.id in kept))


def is_known(state: ClusterState, name: str) -> bool:
    return any(each.id == name for each in state.receipts) or any(each.id == name for each in state.operations)
