"""What happens to a request while an operation is in progress. Each `OperationSpec` declares that as `Conflicts`.

`apply` has its own checks, because a stored log must replay unchanged when a declaration changes. A test compares them.
"""

from collections.abc import Iterable
from enum import Flag, auto
from typing import assert_never

from appliance.cluster.records import Operation, OperationKind, Phase
from appliance.cluster.state import ClusterState
from appliance.frozen import frozen, replace
from appliance.ha.model.checks import Check


class Outcome(Flag):
    """A conditional refusal allows the request otherwise. Conditions can be combined with `|`."""

    ALLOW = auto()
    WAIT = auto()
    """accept the request; the rule that starts it later checks for conflicts"""
    CANCEL = auto()
    """accept the request; its command cancels the operation"""
    REFUSE = auto()
    REFUSE_SAME_MEMBER = auto()
    """if the operation names one of the request's members"""
    REFUSE_CURRENT_STEP = auto()
    """if its step is running on one of them, unless that step is a switchover"""
    REFUSE_REPOSITORY = auto()
    """if it uses the backup repository"""
    REFUSE_STOPPING = auto()
    """while a restore or an upgrade stops the whole cluster"""
    REFUSE_UNTIL_OPEN = auto()
    """until an upgrade accepts clients on the new version, and while its rollback stops the cluster"""


@frozen
class Conflicts:
    """The outcome of one request for each kind of operation in progress."""

    primary_change: Outcome
    rollout: Outcome
    backup: Outcome
    restore: Outcome
    upgrade: Outcome
    members: frozenset[str] = frozenset()
    """the members on which the request acts"""

    def on(self, members: Iterable[str | None]) -> "Conflicts":
        return replace(self, members=frozenset(filter(None, members)))

    def against(self, kind: OperationKind) -> Outcome:
        match kind:
            case OperationKind.SWITCHOVER | OperationKind.FAILOVER:
                return self.primary_change
            case OperationKind.RESTART | OperationKind.RELOAD | OperationKind.REINIT:
                return self.rollout
            case (
                OperationKind.BACKUP
                | OperationKind.DRILL
                | OperationKind.EXPIRE
                | OperationKind.BACKUP_VERIFY
                | OperationKind.PIN
                | OperationKind.UNPIN
                | OperationKind.FIND
                | OperationKind.OPEN
                | OperationKind.EXTRACT
            ):
                return self.backup
            case OperationKind.VERIFY | OperationKind.REPAIR:
                return Outcome.ALLOW
            case OperationKind.RESTORE:
                return self.restore
            case OperationKind.UPGRADE:
                return self.upgrade
            case _:
                assert_never(kind)

    def refusals(self, state: ClusterState) -> tuple[Check, ...]:
        """Return a failed check for each operation that rules the request out."""
        return tuple(check for other in state.under_way if (check := self._refusal(state, other)) is not None)

    def idle_check(self, state: ClusterState, detail: str = "", member: str = "") -> Check:
        """Return the check `operation.running`, for a request that lists it among its own. `detail` is for a pass."""
        passed = Check("operation.running", member, True, detail)
        return next((replace(c, candidate=member) for c in self.refusals(state) if c.code == passed.code), passed)

    def _refusal(self, state: ClusterState, other: Operation) -> Check | None:
        outcome, upgrade = self.against(other.kind), state.upgrade
        if other.kind is OperationKind.UPGRADE and outcome & (Outcome.REFUSE_STOPPING | Outcome.REFUSE_UNTIL_OPEN):
            if upgrade and (
                upgrade.stage.frozen
                or (Outcome.REFUSE_UNTIL_OPEN in outcome and (not upgrade.opened or state.catches_up))
            ):
                detail = f"upgrade {other.id} is in phase {upgrade.stage}; wait until it has ended"
                return Check("upgrade.running", "", False, detail)
            return None
        shared = self.members & _occupied(other, outcome)
        if not (
            shared
            or Outcome.REFUSE in outcome
            or (Outcome.REFUSE_REPOSITORY in outcome and other.task is not None)
            or (Outcome.REFUSE_STOPPING in outcome and other.phase is Phase.STOPPING)
        ):
            return None
        where = f"on {min(shared)}" if shared else f"({other.phase})"
        cancel = "" if other.kind.moves_primary else ", or cancel it"
        remedy = f"wait for it with `appliance operations wait {other.id}`{cancel}"
        return Check("operation.running", "", False, f"{other.kind} {other.id} is in progress {where}: {remedy}")


def _occupied(other: Operation, outcome: Outcome) -> set[str]:
    if Outcome.REFUSE_SAME_MEMBER in outcome:
        return {other.source if other.kind.moves_primary else "", other.target, *(step.member for step in other.steps)}
    if Outcome.REFUSE_CURRENT_STEP in outcome and other.step is not None and not other.step.by_switchover:
        return {other.step.member}
    return set()


def always(outcome: Outcome) -> Conflicts:
    return Conflicts(outcome, outcome, outcome, outcome, outcome)


NONE = always(Outcome.ALLOW)
EXCLUSIVE = always(Outcome.REFUSE)
CHANGE = replace(NONE, upgrade=Outcome.REFUSE_UNTIL_OPEN)
"""Any change that would invalidate the plan of a major upgrade."""
FAILOVER = replace(
    NONE, primary_change=Outcome.REFUSE, restore=Outcome.REFUSE_STOPPING, upgrade=Outcome.REFUSE_STOPPING
)
REPLACING_FAILOVER = replace(FAILOVER, primary_change=Outcome.CANCEL)
SWITCHOVER = replace(CHANGE, primary_change=Outcome.REFUSE, rollout=Outcome.REFUSE_CURRENT_STEP, restore=Outcome.REFUSE)
ROLLOUT = replace(
    CHANGE, primary_change=Outcome.REFUSE_SAME_MEMBER, rollout=Outcome.REFUSE_SAME_MEMBER, restore=Outcome.REFUSE
)
REPOSITORY = replace(CHANGE, rollout=Outcome.REFUSE_REPOSITORY, backup=Outcome.REFUSE, restore=Outcome.REFUSE)
"""Only one operation uses the backup repository at a time."""
SCHEDULED = replace(CHANGE, primary_change=Outcome.WAIT, rollout=Outcome.WAIT, restore=Outcome.WAIT)
PAUSE = replace(CHANGE, restore=Outcome.REFUSE)
REMOVAL = replace(CHANGE, primary_change=Outcome.REFUSE, restore=Outcome.REFUSE_STOPPING)
