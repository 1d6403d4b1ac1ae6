"""The part of the Raft replica that a feature may use. Every call has a timeout, and none is for the control loop."""

import math
import secrets
from collections.abc import Iterable, Mapping
from concurrent.futures import Future, wait
from typing import Any

from appliance.cluster.codec import encode_command
from appliance.cluster.commands import Command
from appliance.cluster.state import ClusterState
from appliance.frozen import frozen
from appliance.node.runtime.rpc import AskIndex, IndexAnswer, MessageError, decode, encode
from raft import Applied, Outcome, Refused, Replica, ReplicaError, RequestTimeout, View

__all__ = ["Applied", "ClusterAccess", "Refused", "ReplicaError", "Unanswered"]
_PING_S = 60.0
_LONGEST_S = 30 * 86400.0
_WORKING_LIMIT_S = 1.5
"""A member that takes longer to confirm its contact with the Raft leader counts as down."""


@frozen
class Unanswered:
    """The member may still have acted on the question."""

    reason: str


def await_answer(replica: Replica[ClusterState], member: str, answer: Future[bytes], ping: object = None) -> None:
    """Wait while the member responds to the question `ping`, if only with an error. Raises RequestTimeout."""
    while wait([answer], _PING_S).not_done:
        error = replica.request(member, encode(ping or AskIndex()), _PING_S).exception()
        if isinstance(error, RequestTimeout) and not answer.done():
            raise error


class ClusterAccess:
    def __init__(self, replica: Replica[ClusterState]) -> None:
        self._replica = replica

    def view(self) -> View[ClusterState]:
        """Return the newest applied state. Only this call never waits."""
        return self._replica.view()

    def propose(self, command: Command, limit_s: float) -> Outcome:
        return self._replica.propose(encode_command(command), secrets.token_hex(8), limit_s).result()

    def confirms_leadership(self, limit_s: float) -> bool:
        """Return whether a read barrier has succeeded (R2)."""
        return isinstance(self._replica.barrier(limit_s).result(), Applied)

    def ask(self, member: str, question: object, limit_s: float) -> Any:
        return self.ask_each({member: question}, limit_s)[member]

    def ask_each(self, questions: Mapping[str, object], limit_s: float) -> dict[str, Any]:
        """Ask several members at once. Return the answer of each, or `Unanswered`.

        An infinite limit is for work that the member ends if it stands still. It lasts while the member responds.
        """
        pings, limit_s = limit_s == math.inf, min(limit_s, _LONGEST_S)
        asked = {name: self._replica.request(name, encode(question), limit_s) for name, question in questions.items()}
        answers = {}
        for name, future in asked.items():
            try:
                if pings:
                    await_answer(self._replica, name, future, getattr(questions[name], "ping", None))
                answers[name] = decode(future.result())
            except (ReplicaError, MessageError) as error:
                answers[name] = Unanswered(str(error))
        return answers

    def working_members(self, names: Iterable[str]) -> frozenset[str]:
        """Return those of these members that pass a read barrier now. A connection or a report can outlive its host."""
        answers = self.ask_each(dict.fromkeys(sorted(names), AskIndex()), _WORKING_LIMIT_S)
        working = [name for name, answer in answers.items() if isinstance(answer, IndexAnswer) and not answer.problem]
        # The key of a joined host has no identity until its node starts, so the answer came from the revoked host.
        keys = self.view().state.access.keys
        return frozenset(name for name in working if name not in keys or keys[name].identity)

    def fetch(self, member: str, question: object, limit_s: float) -> bytes | Unanswered:
        """Ask a question whose answer is plain bytes."""
        try:
            return self._replica.request(member, encode(question), limit_s).result()
        except ReplicaError as error:
            return Unanswered(str(error))
