"""The requests `citus rebalance` and `citus remove`. The coordinator's primary adds the checks that need SQL."""

from collections.abc import Mapping
from dataclasses import field
from typing import ClassVar, Literal

from appliance.cluster.citus.commands import AcknowledgeRestores, ChangeRemoval, NoteRebalance
from appliance.cluster.citus.groups import linked_groups, lone_restores
from appliance.cluster.citus.steps import NO_RESTORE, groups_fixed, not_coordinator
from appliance.cluster.citus.values import Removal, RemovalStage
from appliance.cluster.refusal import Refusal
from appliance.cluster.state import ClusterState
from appliance.frozen import frozen, replace
from appliance.ha.admission.spec import ADMIN, OperationSpec, RequestContext
from appliance.ha.model import conflicts
from appliance.ha.model.checks import Check, runs_owner_code

EXAMINE_LIMIT_S = 7 * 86400.0
"""Citus asks every worker for the size of every shard. Only the connection of a request has this timeout: the primary
ends statements that stand still."""


@frozen
class RebalanceRequest:
    block_writes: bool = False
    stop: bool = False
    jobs: Mapping[str, int] = field(default_factory=dict, hash=False)
    """set by the Raft leader"""
    kind: Literal["citus_rebalance"] = "citus_rebalance"
    tests_s: ClassVar[float] = EXAMINE_LIMIT_S


@frozen
class RemoveGroupRequest:
    name: str
    """the group's cluster name or number"""
    block_writes: bool = False
    cancel: bool = False
    kind: Literal["citus_remove"] = "citus_remove"
    tests_s: ClassVar[float] = EXAMINE_LIMIT_S


@frozen
class AcknowledgeRequest:
    kind: Literal["citus_acknowledge"] = "citus_acknowledge"


@frozen
class AskCitus:
    """From the Raft leader to the primary."""

    request: RebalanceRequest | RemoveGroupRequest
    dry_run: bool


POINT_BLOCKED = "restore.point_blocked"


@frozen
class RecordPoint:
    """Asks the coordinator's primary for a consistent point of all groups now."""


@frozen
class CitusAnswer:
    checks: tuple[Check, ...]
    jobs: Mapping[str, int] = field(default_factory=dict)


def group_named(state: ClusterState, name: str) -> int | None:
    groups = linked_groups(state)
    return ({str(number): number for number in groups} | {link.peer: n for n, link in groups.items()}).get(name)


def _checked(refused: str | None) -> tuple[Check, ...]:
    if refused is None:
        return ()
    code, detail = Refusal.parse(refused)
    return (Check(code, "", False, detail),)


def _busy(state: ClusterState) -> str | None:
    if state.citus.removal is None:
        return None
    peer = state.links[state.citus.removal.link].peer
    return f"citus.busy: {peer} is being removed; wait for that, or run `appliance citus remove {peer} --cancel`"


def _removal_refused(request: RemoveGroupRequest, state: ClusterState) -> str | None:
    number, removal = group_named(state, request.name), state.citus.removal
    if number is None:
        return f"citus.unknown: there is no worker group {request.name!r}; see `appliance citus status`"
    if removal is None or removal.link != linked_groups(state)[number].id:
        return f"citus.unknown: {request.name} is not being removed" if request.cancel else _busy(state)
    if removal.stage is (RemovalStage.UNLINKING if request.cancel else RemovalStage.CANCELLING):
        return f"citus.busy: the removal of {request.name} is already {removal.stage}; wait until it has ended"
    return None


def _change(request: RemoveGroupRequest, context: RequestContext) -> ChangeRemoval:
    """Repeating a request continues the removal."""
    state, number = context.state, group_named(context.state, request.name)
    assert number is not None
    after = state.citus.removal or Removal(linked_groups(state)[number].id)
    after = replace(after, block_writes=after.block_writes or request.block_writes)
    after = replace(after, stage=RemovalStage.CANCELLING) if request.cancel else after
    return ChangeRemoval(state.citus.removal, after, context.order)


def _acknowledge_checks(request: AcknowledgeRequest, context: RequestContext) -> tuple[Check, ...]:
    restored = tuple(Check("citus.restored", name, True, "was restored alone") for name in lone_restores(context.state))
    return restored or _checked(not_coordinator(context.state) or NO_RESTORE)


_MOVES_SHARDS = runs_owner_code("Citus moves shards in a superuser's sessions, which run the functions of their tables")
ACKNOWLEDGE = OperationSpec(
    AcknowledgeRequest,
    _acknowledge_checks,
    lambda _, context: AcknowledgeRestores(lone_restores(context.state), context.order),
    conflicts=conflicts.NONE,
    needs=(ADMIN,),
)
REBALANCE = OperationSpec(
    RebalanceRequest,
    lambda _, context: _checked(not_coordinator(context.state) or _busy(context.state)) or (_MOVES_SHARDS,),
    lambda request, context: NoteRebalance(request.jobs, request.stop, context.order),
    conflicts=conflicts.NONE,
    dry_run_is_plan=True,
)
REMOVE_GROUP = OperationSpec(
    RemoveGroupRequest,
    lambda request, context: (
        _checked(
            not_coordinator(context.state) or groups_fixed(context.state) or _removal_refused(request, context.state)
        )
        or (_MOVES_SHARDS,)
    ),
    _change,
    conflicts=conflicts.NONE,
    needs=(ADMIN,),
)
