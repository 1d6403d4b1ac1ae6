"""The leader's access to the cluster during one run of a verify or a repair."""

import math
import secrets
import time
from collections.abc import Iterable
from pathlib import Path
from typing import Any

from appliance.cluster.commands import Command, stamped
from appliance.cluster.integrity.commands import NoteDamage
from appliance.cluster.integrity.values import MemberDamage
from appliance.cluster.records import Operation, OperationKind, Phase
from appliance.cluster.state import ClusterState
from appliance.features.integrity.messages import AskPosition, PageAnswer, Question, SealPages
from appliance.features.integrity.rules import RepairPages
from appliance.ha.leader.operator_request import OperatorRequest
from appliance.ha.model.observation import JobSeen
from appliance.ha.model.requests import request_of
from appliance.node.features.service import IsCurrent
from appliance.node.runtime.clock import wall_s, wall_time
from appliance.node.runtime.cluster_access import Applied, ClusterAccess, Unanswered
from appliance.postgres.jobs.progress import ByteCount
from appliance.postgres.util.errors import PostgresError

PATIENCE_S = 30.0
"""for a member whose node process or PostgreSQL restarts"""
_ASK_LIMIT_S = 200.0
_SEAL_LIMIT_S = 1100.0
"""A repair stages a limited number of pages."""


class OutdatedError(Exception):
    """The operation has ended, or the leader or a data directory has changed."""


def identity(state: ClusterState) -> tuple[object, ...]:
    """Return what must stay the same for a run's readings to be comparable."""
    directories = sorted((name, member.incarnation) for name, member in state.members.items())
    return state.page_check and state.page_check.id, state.epoch, state.leader, directories


class Session:
    def __init__(self, cluster: ClusterAccess, directory: Path, is_current: IsCurrent) -> None:
        """`directory` is that of the leader's own `Member`."""
        self.cluster, self.directory, self._is_current = cluster, directory, is_current
        self._first = first = cluster.view().state
        if first.page_check is None or first.leader is None:
            raise OutdatedError
        self.operation: Operation = first.page_check
        self.leader: str = first.leader
        request = request_of(self.operation, RepairPages) if self.operation.kind is OperationKind.REPAIR else None
        self.source, self.files = (request.source, request.files) if request else ("", ())
        self._began_s = time.monotonic()
        self.progress: JobSeen | None = None
        self._count = ByteCount()

    @property
    def state(self) -> ClusterState:
        state = self.cluster.view().state
        if not self._is_current() or identity(state) != identity(self._first):
            raise OutdatedError
        return state

    def source_of(self, path: str) -> str:
        """Return the member that the operator has named as right about this file, or an empty string."""
        return self.source if path in (self.files or (path,)) else ""

    @property
    def seconds(self) -> float:
        return time.monotonic() - self._began_s

    def show(self, phase: str, done_bytes: int | None = None, total_bytes: int | None = None) -> None:
        earlier_s = self._count.began_s(done_bytes, self.seconds)
        self.progress = JobSeen(
            self.operation.kind.value,
            True,
            False,
            self.seconds,
            0.0,
            phase,
            done_bytes,
            total_bytes,
            earlier_s=earlier_s,
        )

    def pause(self, seconds: float = 0.1) -> ClusterState:
        time.sleep(seconds)
        return self.state

    def try_each(
        self, members: Iterable[str], question: Question, patience_s: float = PATIENCE_S
    ) -> dict[str, PageAnswer]:
        """Ask again while a member or its PostgreSQL does not respond, for at most `patience_s`."""
        limit_s = _SEAL_LIMIT_S if isinstance(question, SealPages) else _ASK_LIMIT_S
        limit_s = math.inf if isinstance(question, AskPosition) and question.checkpoint else limit_s
        left, answers, until_s = list(members), dict[str, PageAnswer](), time.monotonic() + patience_s
        while left and (not answers or time.monotonic() < until_s):
            self.pause(0.5 * bool(answers))
            found = self.cluster.ask_each(dict.fromkeys(left, question), limit_s)
            answers |= {
                name: PageAnswer(each.reason) if isinstance(each, Unanswered) else each for name, each in found.items()
            }
            left = [name for name in left if isinstance(found[name], Unanswered)]
        return answers

    def ask_each(self, members: Iterable[str], question: Question) -> dict[str, PageAnswer]:
        answers = self.try_each(members, question)
        if problems := [f"{name}: {each.problem}" for name, each in answers.items() if each.problem]:
            raise PostgresError("; ".join(problems))
        return answers

    def ask(self, member: str, question: Question) -> PageAnswer:
        return self.ask_each((member,), question)[member]

    def propose(self, command: Command) -> None:
        until_s = time.monotonic() + PATIENCE_S
        while not isinstance(outcome := self.cluster.propose(stamped(command, wall_time()), 3.0), Applied):
            self.pause(1.0)
            if time.monotonic() > until_s:
                raise PostgresError(f"cannot record the result: {outcome.reason}")

    def note(self, member: str, found: MemberDamage, spread: Iterable[str]) -> None:
        if found.files or found.more or member in self.state.integrity.members:
            self.propose(
                NoteDamage(self.operation.id, self.state.epoch, {member: found}, wall_s(), spread=tuple(spread))
            )

    @property
    def requester(self) -> str:
        return f"{self.operation.kind} {self.operation.id}"

    def request(self, wish: Any) -> str:
        """Submit a request as an operator would. Return its ID once it is accepted."""
        request, until_s = OperatorRequest(secrets.token_hex(8), self.requester, wish), time.monotonic() + PATIENCE_S
        while True:
            leader = self.cluster.view().leader
            answer = self.cluster.ask(leader, request, _ASK_LIMIT_S) if leader else Unanswered("no Raft leader")
            if not isinstance(answer, Unanswered) and answer.outcome == "accepted":
                return request.id
            if time.monotonic() > until_s:
                reason = answer.reason if isinstance(answer, Unanswered) else answer.message
                raise PostgresError(f"its {wish.kind} was refused: {reason}")
            self.pause(1.0)

    def wait(self, operation: str) -> None:
        began_s = time.monotonic()
        while True:
            found = next((each for each in self.pause().operations if each.id == operation), None)
            if found is not None and found.phase.ended:
                if found.phase is not Phase.DONE:
                    raise PostgresError(f"its {found.kind} {found.phase}: {found.message}")
                return
            if found is None and time.monotonic() - began_s > PATIENCE_S:  # the Raft leader ends one that stands still
                raise PostgresError(f"operation {operation} has not ended")
