"""Answer a request whose ID is in use. The receiving node and the Raft leader both do."""

from collections import deque

from appliance.cluster.receipts import RECEIPTS_KEPT
from appliance.cluster.records import Receipt
from appliance.cluster.state import ClusterState
from appliance.ha.admission.idempotency import OPERATIONS, digest_of
from appliance.ha.leader.operator_request import OperatorAnswer, OperatorRequest

REPEATED, MISMATCH = "operation.known", "idempotency.mismatch"


class Repeats:
    """Also remembers receipts, as the log has none for a request that it does not record."""

    def __init__(self) -> None:
        self._accepted = deque[Receipt](maxlen=RECEIPTS_KEPT)

    def answer(self, state: ClusterState, request: OperatorRequest) -> OperatorAnswer | None:
        """Return None for a new ID."""
        receipt = next((each for each in (*state.receipts, *self._accepted) if each.id == request.id), None)
        operation = next((each for each in state.operations if each.id == request.id), None)
        if receipt is None:  # an operation without a receipt was not started by a request
            return None if operation is None else mismatch(request, operation.kind)
        kind = receipt.kind
        if receipt != _receipt(request):
            return mismatch(request, kind)
        if operation is None and kind in OPERATIONS and receipt in state.receipts:
            message = f"{kind} {request.id} has ended, and its result is no longer kept; see `appliance events`"
            return OperatorAnswer("refused", request.id, "operation.ended", message)
        return OperatorAnswer("accepted", request.id, REPEATED, f"{kind} {request.id} was already accepted")

    def conclude(self, state: ClusterState, request: OperatorRequest, answer: OperatorAnswer) -> OperatorAnswer:
        """Correct the answer if a concurrent request with the same ID came first."""
        if answer.code != MISMATCH and (answer.outcome == "refused" or answer.code == REPEATED):
            return self.answer(state, request) or answer
        if answer.outcome == "accepted" and not request.dry_run:
            self._accepted.append(_receipt(request))
        return answer


def _receipt(request: OperatorRequest) -> Receipt:
    return Receipt(request.id, request.wish.kind, request.digest or digest_of(request.wish, request.reason))


def mismatch(request: OperatorRequest, kind: str) -> OperatorAnswer:
    message = f"key {request.id} was already used for a different request ({kind})"
    return OperatorAnswer("refused", request.id, MISMATCH, message, "a new request needs a new Idempotency-Key")
