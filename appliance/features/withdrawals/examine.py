"""The checks with which a restore announces the access that it will withdraw. None of them refuses it."""

from collections.abc import Iterator

from appliance.cluster.state import ClusterState
from appliance.cluster.values import Position
from appliance.features.withdrawals.rules import Prediction, PredictWithdrawals
from appliance.ha.model.checks import Check, not_verified
from appliance.node.runtime.cluster_access import ClusterAccess

_CODE = "roles.withdrawn"
_ASK_LIMIT_S = 4.0
_UNKNOWN = "the result names each withdrawal, and its undo"


def withdrawal_checks(state: ClusterState, restorer: str, target: Position, cluster: ClusterAccess) -> Iterator[Check]:
    if state.standby is not None:
        return
    member = state.primary or restorer
    answer = cluster.ask(member, PredictWithdrawals(target), _ASK_LIMIT_S)
    if not isinstance(answer, Prediction):
        yield not_verified(_CODE, "", f"{member} did not report which access was withdrawn since then; {_UNKNOWN}")
        return
    for change in answer.changes:
        yield Check(_CODE, "", True, f"withdrawn access stays withdrawn: {change}", warning=True)
    if answer.more:
        yield Check(_CODE, "", True, f"{answer.more} more withdrawals follow; {_UNKNOWN}", warning=True)
    if not answer.is_complete:
        yield not_verified(_CODE, "", f"the recorded changes of roles do not reach back to the target; {_UNKNOWN}")
    elif not answer.changes:
        yield Check(_CODE, "", True, "no role is known to have lost access since then")
