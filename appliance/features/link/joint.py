"""Start a joint operation (R30). The other clusters only check it, and join once the leading one has logged it."""

from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from queue import Empty, SimpleQueue
from typing import Any

from appliance.cluster.joint.commands import BeginJoint
from appliance.cluster.joint.roles import leading_link, showed_old_version
from appliance.cluster.joint.values import JointKind, Standing
from appliance.cluster.links.values import Link
from appliance.features.link.client import Watcher
from appliance.features.link.messages import AskJoint, LinkError
from appliance.frozen import replace
from appliance.ha.admission.idempotency import with_request
from appliance.ha.admission.spec import RequestContext
from appliance.ha.leader.operations import spec_of
from appliance.ha.leader.operator_request import OperatorAnswer, OperatorRequest
from appliance.ha.model.checks import Check
from appliance.ha.model.requests import REPOSITORY_WAIT_S, Request
from appliance.node.features.service import IsCurrent, Job, Node, Runtime
from appliance.node.leader.coordinator import PROPOSE_LIMIT_S
from appliance.node.runtime.cluster_access import Refused
from appliance.postgres.util.stall import Stall

KINDS = ("restore", "upgrade")
"""Their requests have the field `share` and the method `for_peer`."""
_SILENCE_S = 120.0
_KEPT = 8


class Joints:
    """Called on pool threads and on the links' threads."""

    def __init__(self, node: Node, runtime: Runtime) -> None:
        self._node, self._runtime = node, runtime
        self._checked: tuple[tuple[BeginJoint, Request], ...] = ()

    def examine(
        self, request: Any, context: RequestContext, watchers: Mapping[str, Watcher]
    ) -> tuple[Request, tuple[Check, ...]]:
        to_command = spec_of(request.kind).to_command
        if to_command is None or not isinstance(command := to_command(request, context), BeginJoint):
            return request, ()
        if not command.joint.leads:
            self._checked = ((command, request), *self._checked)[:_KEPT]
            return request, ()
        links, checks, finished = [context.state.links[name] for name in command.joint.links], list[Check](), []
        answers = {link.id: SimpleQueue[OperatorAnswer]() for link in links}
        members = {link.id: watchers[link.id].member for link in links}
        limit_s = max(REPOSITORY_WAIT_S, getattr(request, "tests_s", 0.0))
        for link in links:
            asked = OperatorRequest(
                context.id, context.order.requester, request.for_peer(link, context), context.order.reason
            )
            ask = partial(_ask, watchers[link.id], asked, limit_s, answers[link.id])
            self._runtime.run_once(Job(f"check {context.id} in {link.peer}", ask, 2 * limit_s))
        for link in links:
            answer = _await(watchers[link.id], members[link.id], context.id, answers[link.id])
            is_back = command.joint.kind is JointKind.ROLLBACK and showed_old_version(context.state, link)
            if answer.code == "upgrade.none" and (is_back or command.joint.kind is JointKind.FINISH):
                finished.append(link.id)
            elif answer.outcome != "accepted":
                checks.append(Check(answer.code, "", False, f"{link.peer}: {answer.message}"))
            else:
                checks += (replace(c, candidate=f"{link.peer} {c.candidate}".strip()) for c in answer.checks)
        return replace(request, share=replace(request.share, finished=tuple(finished))), tuple(checks)

    def check(self, link: Link, request: OperatorRequest) -> OperatorAnswer:
        leader = leading_link(self._node.cluster.view().state)
        if leader is None or leader.id != link.id or request.wish.kind not in KINDS:
            raise LinkError(f"{link.peer} cannot lead this operation")
        requester = f"{request.requester[:100]} at {link.peer}"
        return self._node.submit(replace(request, requester=requester, dry_run=True))

    def join(self, link: Link, theirs: Standing) -> None:
        """An unknown outcome is tried again with the next answer."""
        state = self._node.cluster.view().state
        command, request = next((own for own in self._checked if own[0].joint.standing.id == theirs.id), (None, None))
        if command is None or link.id not in command.joint.links:
            return
        if not theirs.problem and not any(each.id == theirs.id for each in state.operations):
            outcome = self._node.cluster.propose(with_request(command, theirs.id, request), PROPOSE_LIMIT_S)
            if not isinstance(outcome, Refused) or outcome.index is None:
                return
            self._node.events.emit("joint.refused", "warning", operation=theirs.id, reason=outcome.reason)
        self._checked = tuple(each for each in self._checked if each[0].joint.standing.id != theirs.id)


def _await(watcher: Watcher, member: str, operation: str, answers: SimpleQueue[OperatorAnswer]) -> OperatorAnswer:
    """Wait while the member that was asked still answers the watch."""
    stall = Stall(waits=lambda: watcher.member == member and watcher.seen().up, limit_s=_SILENCE_S)
    while stall.progresses():
        with suppress(Empty):
            return answers.get(timeout=stall.poll_s)
    return OperatorAnswer("refused", operation, "link.down", f"{member} no longer answers as the Raft leader")


def _ask(
    watcher: Watcher, request: OperatorRequest, limit_s: float, answers: SimpleQueue[OperatorAnswer], _: IsCurrent
) -> None:
    try:
        with watcher.connect(watcher.member) as connection:
            answers.put(connection.ask(AskJoint(request), OperatorAnswer, limit_s))
    except LinkError as error:
        answers.put(OperatorAnswer("refused", request.id, "link.down", str(error)))
    finally:  # only the first answer is read
        answers.put(OperatorAnswer("refused", request.id, "link.down", "the check has failed; see the node's log"))
