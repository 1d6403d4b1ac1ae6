"""On a worker's primary: ask the coordinator to hold statements, once the switchover's checkpoints and replay end."""

import time
from collections.abc import Callable
from functools import partial

from appliance.cluster.citus.groups import linked_groups
from appliance.cluster.citus.policy import HOLD_GRACE_S, HOLD_PAUSE_S
from appliance.cluster.citus.values import COORDINATOR
from appliance.cluster.links.card import card_of
from appliance.cluster.records import Phase
from appliance.features.link.client import Watcher
from appliance.features.link.messages import AskHold, LinkError
from appliance.features.link.service import LinkService
from appliance.ha.leader.switchover import CHECKPOINT_WAIT_S, awaited_members, is_prepared, needs_hold
from appliance.ha.model.linked.citus import HoldSeen
from appliance.node.features.service import IsCurrent, Job, Runtime
from appliance.node.leader.coordinator import Watch
from appliance.node.runtime.cluster_access import ClusterAccess
from appliance.status.snapshot import NodeSnapshot

_RETRY_S = 0.1
_LATE_S = 60.0


class HoldRequest:
    """The group's card ends the hold."""

    def __init__(self, links: LinkService, cluster: ClusterAccess, wake: Callable[[], None]) -> None:
        self._links, self._cluster, self._wake = links, cluster, wake
        self._age, self._asked = Watch(), ""
        self.answer: HoldSeen | None = None

    def see(self, snapshot: NodeSnapshot, runtime: Runtime) -> None:
        state, policy, operation = snapshot.state, snapshot.policy.citus, snapshot.state.running_operation()
        if policy is None or operation is None or operation.phase is not Phase.REQUESTED or operation.id == self._asked:
            return
        if operation.source != snapshot.node or not needs_hold(state, snapshot.policy, operation):
            return
        age_s, idle_s = self._age.age_s(operation.id, snapshot.taken_s), snapshot.progress.idle_s(snapshot.taken_s)
        stalled_s = min(age_s, *(idle_s.get(name, age_s) for name in awaited_members(state, operation)))
        due = stalled_s > CHECKPOINT_WAIT_S or is_prepared(state, operation, snapshot.report, snapshot.reports)
        watcher, view = self._links.watchers.get(linked_groups(state)[COORDINATOR].id), self._cluster.view()
        if watcher is not None and due:
            self._asked, card = operation.id, card_of(view.state, view.index, watcher.link)
            request = AskHold(card, policy.hold == "all", policy.cooldown_s, policy.hold_timeout_s)
            runtime.run_once(
                Job("hold", partial(self._run, watcher, operation.id, request), 2 * policy.cooldown_s + _LATE_S)
            )

    def _run(self, watcher: Watcher, operation: str, request: AskHold, _: IsCurrent) -> None:
        answer = _ask(watcher, operation, request)
        if operation == self._asked:
            self.answer = answer
            self._wake()


def _ask(watcher: Watcher, operation: str, request: AskHold) -> HoldSeen:
    """Give each attempt the full timeout, so that the coordinator terminates no session for an expired request."""
    limit_s = request.cooldown_s + HOLD_GRACE_S
    until_s, problem = time.monotonic() + limit_s + HOLD_PAUSE_S, "it has no primary"
    while time.monotonic() < until_s:
        try:
            if primary := watcher.card.primary:
                with watcher.connect(primary) as connection:
                    return connection.ask(request, HoldSeen, limit_s)
        except LinkError as error:
            problem = str(error)
        time.sleep(_RETRY_S)
    return HoldSeen(operation, False, problem)
