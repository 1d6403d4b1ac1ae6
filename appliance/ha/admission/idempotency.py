"""Store a request, and compare it with a later one that has the same ID (docs/decisions/0062)."""

import hashlib
import json
from collections.abc import Iterator
from dataclasses import MISSING, fields, is_dataclass
from typing import Any

from appliance.cluster import old_texts
from appliance.cluster.backup.values import Task
from appliance.cluster.citus.groups import linked_groups
from appliance.cluster.codec import encode_command
from appliance.cluster.commands import Command, Requested
from appliance.cluster.json_values import to_json
from appliance.cluster.records import PAGE_CHECKS, Operation, OperationKind, Receipt
from appliance.cluster.state import ClusterState
from appliance.frozen import replace
from appliance.ha.model.requests import Failover, Reinit, Request, Switchover

OPERATIONS = frozenset(OperationKind)


def digest_of(*given: object) -> str:
    """Digest all fields. Defaults are left out, so that a release with a new option gets the same result."""
    return hashlib.sha256(json.dumps(given, sort_keys=True, default=_without_defaults).encode()).hexdigest()[:32]


def _without_defaults(value: object) -> object:
    if not is_dataclass(value):
        return to_json(value)
    defaults = {f.name: f.default if f.default_factory is MISSING else f.default_factory() for f in fields(value)}
    return {name: getattr(value, name) for name, default in defaults.items() if getattr(value, name) != default}


def with_request(state: ClusterState, command: Command, name: str, request: Any, digest: str = "") -> Command:
    """Let the command store its request, from format 4 on. A field with `repr=False` is secret, and is left out."""
    if state.format < Requested.since_format:
        return command
    public = (each.name for each in fields(request) if each.repr and request.kind in OPERATIONS)
    arguments = {key: to_json(getattr(request, key)) for key in public}
    receipt = Receipt(name, request.kind, digest or digest_of(request))
    return Requested(receipt, arguments, encode_command(command).decode())


def may_have_started(request: Request, operation: Operation, state: ClusterState) -> bool:
    """Compare a request with an operation that has no receipt, as far as formats 1 to 3 record its arguments."""
    return request.kind == operation.kind and all(
        getattr(request, name, value) == value for name, value in _recorded(request, operation, state)
    )


def _recorded(request: Any, operation: Operation, state: ClusterState) -> Iterator[tuple[str, object]]:
    yield from {"whose": operation.wish, "due_unix_s": operation.due_unix_s}.items()
    if isinstance(request, Switchover | Failover):
        yield "allow_data_loss", operation.allow_data_loss
        if request.to or not (getattr(request, "zone", "") or state.standby):
            yield "to", operation.target
        if request.source and operation.source and operation.due_unix_s is None:
            yield "source", operation.source
    elif isinstance(request, Reinit):
        yield from {"member": operation.target, "source": operation.source, "from_backup": bool(operation.task)}.items()
    elif [operation] == [each for each in state.operations if each.kind in PAGE_CHECKS][-1:]:
        yield "scope", state.integrity.scope
    elif operation.kind is OperationKind.UPGRADE and operation.marks:
        action, major = old_texts.upgrade_request(operation)
        yield "action", action
        yield "to", major
    if operation.task is not None:
        yield from _recorded_task(request, operation.task, state)


def _recorded_task(request: Any, task: Task, state: ClusterState) -> Iterator[tuple[str, object]]:
    yield from {"full": task.full, "label": task.key, "delta": task.delta}.items()
    if getattr(request, "member", ""):
        yield "member", task.member
    if (running := state.running_task()) is not None and running.task is task:
        if running.kind is OperationKind.RESTORE:
            yield "allow_damage", state.backups.damage_allowed
        else:
            yield "second", state.backups.task_in_second
        if running.kind is not OperationKind.FIND:  # its default start depends on the clock
            yield "selection", state.backups.selection
    if task.plan and hasattr(request, "target") and not (getattr(request, "from_open", "") or linked_groups(state)):
        found = task.plan.target
        yield "target", found if found.kind == "lsn" else replace(found, lsn=0)
