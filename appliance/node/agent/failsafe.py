"""Failsafe mode (R16): ask the synchronous standbys for their promises, and give this node's.

The rules are in appliance/ha/agent/failsafe.py. A promise is written to disk before it is given, once per epoch. After
a restart its duration counts from the start of the process, so that no clock has to survive the process.
"""

from collections import deque
from collections.abc import Callable, Mapping
from concurrent.futures import Future
from typing import Protocol

from appliance.cluster.config import Policy
from appliance.cluster.state import ClusterState
from appliance.frozen import frozen, replace
from appliance.ha.agent.failsafe import promise_refused, promise_s, to_ask
from appliance.ha.model.observation import Notes, Observation
from appliance.node.runtime.clock import boottime_s
from appliance.node.runtime.rpc import AskPromise, MessageError, Promise, decode, encode
from raft import Replica, ReplicaError

ANSWER_LIMIT_S = 1.0
RETRY_S = 0.25
"""Delay after a round in which a member did not promise."""


class Written(Protocol):
    """The node's local state. `value` is durable, and so is the argument of `write` once that returns."""

    @property
    def value(self) -> Notes: ...

    def write(self, notes: Notes) -> None: ...


@frozen
class Vouched:
    """Every member that was asked has promised. The lease counts from before the first request (R3)."""

    epoch: int
    asked_s: float
    by: frozenset[str]


@frozen
class _Round:
    epoch: int
    asked_s: float
    answers: Mapping[str, Future[bytes]]


class Failsafe:
    """Used by the control loop only, except for `ask`."""

    def __init__(self, me: str, replica: Replica[ClusterState], notes: Written, wake: Callable[[], None]) -> None:
        self._me = me
        self._replica = replica
        self._notes = notes
        self._wake = wake
        self._questions: deque[tuple[AskPromise, Future[Promise]]] = deque()
        self._until_s = boottime_s() + notes.value.promised_s
        self._round: _Round | None = None
        self._again_s = 0.0
        self.refusals: Mapping[str, str] = {}
        """the members that did not promise in the last round, with their reasons"""

    def ask(self, question: AskPromise) -> Future[Promise]:
        """Queue a peer's request for a promise, which `answer_requests` handles. Callable from any thread."""
        answer: Future[Promise] = Future()
        self._questions.append((question, answer))
        self._wake()
        return answer

    def answer_requests(self, state: ClusterState, observation: Observation, policy: Policy) -> None:
        """Answer each queued request with a promise or the reason for refusing it."""
        while self._questions:
            question, answer = self._questions.popleft()
            refused = promise_refused(state, observation, policy, question.node, question.epoch)
            if refused is None:
                refused = self._note(question.epoch, promise_s(policy))
            answer.set_result(Promise(refused))

    def _note(self, epoch: int, lasts_s: float) -> str:
        """Persist a promise. Return the reason for a failure, or an empty string."""
        known = self._notes.value
        if epoch > known.promised_epoch or lasts_s > known.promised_s:
            longest_s = max(lasts_s, known.promised_s)
            noted = replace(known, promised_epoch=max(epoch, known.promised_epoch), promised_s=longest_s)
            try:
                self._notes.write(noted)
            except OSError as error:
                return f"cannot write the failsafe promise to disk: {error.strerror or error}"
        self._until_s = max(self._until_s, boottime_s() + lasts_s)
        return ""

    def left_s(self, state: ClusterState) -> float:
        """Return the seconds for which this node must not vote. Zero once a later epoch's primary has been elected."""
        appointment, epoch = state.appointment, self._notes.value.promised_epoch
        if epoch == 0 or (appointment is not None and appointment.epoch > epoch):
            return 0.0
        return max(0.0, self._until_s - boottime_s())

    def request_promises(self, state: ClusterState, observation: Observation, policy: Policy) -> None:
        """Start a round if the Raft leader has been unreachable for a while and no round is in progress."""
        members = to_ask(state, observation, policy)
        if members is None or self._round is not None or boottime_s() < self._again_s:
            return
        assert state.appointment is not None
        epoch, asked_s = state.appointment.epoch, boottime_s()
        message = encode(AskPromise(self._me, epoch))
        answers = {name: self._replica.request(name, message, ANSWER_LIMIT_S) for name in sorted(members)}
        self._round = _Round(epoch, asked_s, answers)
        for answer in answers.values():
            answer.add_done_callback(lambda _: self._wake())

    def take_confirmation(self) -> Vouched | None:
        """Return the confirmation once every member has answered and promised, otherwise None."""
        asked = self._round
        if asked is None or not all(answer.done() for answer in asked.answers.values()):
            return None
        self._round = None
        reasons = {name: _reason(answer) for name, answer in asked.answers.items()}
        self.refusals = {name: reason for name, reason in reasons.items() if reason}
        if self.refusals:
            self._again_s = boottime_s() + RETRY_S
            return None
        return Vouched(asked.epoch, asked.asked_s, frozenset(reasons))


def _reason(answer: Future[bytes]) -> str:
    """Return why the response is not a promise, or an empty string if it is one."""
    try:
        response = decode(answer.result())
    except (ReplicaError, MessageError) as error:
        return str(error)
    return response.refused if isinstance(response, Promise) else "unexpected response"
