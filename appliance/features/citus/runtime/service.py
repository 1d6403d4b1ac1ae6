"""Connect the Citus jobs to the control loop, the links and the operators' requests."""

import math
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial

from appliance.cluster.citus.groups import linked_groups, trusted
from appliance.cluster.citus.policy import HOLD_GRACE_S
from appliance.cluster.citus.values import COORDINATOR
from appliance.cluster.links.values import Link
from appliance.cluster.state import ClusterState
from appliance.features.citus.rules.admission import (
    POINT_BLOCKED,
    AskCitus,
    CitusAnswer,
    RebalanceRequest,
    RecordPoint,
    RemoveGroupRequest,
)
from appliance.features.citus.rules.rows import cards_of
from appliance.features.citus.runtime import rebalance
from appliance.features.citus.runtime.barriers import Barriers
from appliance.features.citus.runtime.duty import Round, Shared
from appliance.features.citus.runtime.hold_request import HoldRequest
from appliance.features.citus.runtime.keeper import Keeper
from appliance.features.citus.runtime.mover import Mover
from appliance.features.citus.runtime.points import BlockedError, Points
from appliance.features.citus.runtime.recovery import Recovery
from appliance.features.citus.runtime.registration import Registration
from appliance.features.link.client import checked
from appliance.features.link.messages import AskHold, LinkError
from appliance.features.link.service import LinkService
from appliance.frozen import replace
from appliance.ha.admission.spec import RequestContext
from appliance.ha.model.checks import Check
from appliance.ha.model.linked.citus import GroupView
from appliance.ha.model.linked.link_messages import Answer, Watch
from appliance.ha.model.observation import Alert
from appliance.ha.model.reports import Report
from appliance.ha.model.requests import Request
from appliance.node.features.service import IsCurrent, Job, Node, Runtime, Service
from appliance.node.runtime.clock import boottime_s
from appliance.node.runtime.cluster_access import ClusterAccess, Unanswered
from appliance.postgres.client.primary_session import reason
from appliance.postgres.util.errors import PostgresError
from appliance.status.cluster import cluster_view
from appliance.status.current import CurrentStatus
from appliance.status.snapshot import NodeSnapshot

_RESOLVE_EVERY_S = 30.0
_RESOLVE_LIMIT_S = 600.0
_VIEW_LASTS_S = 0.5
_POINT_ATTEMPTS, _POINT_RETRY_WITHIN_S = 5, 2.0
_HINT = "the node keeps trying; `appliance logs --postgres` has the details"


class CitusService(Service):
    def __init__(self, node: Node, runtime: Runtime) -> None:
        super().__init__(node, runtime)
        self._links: LinkService = runtime.service("link")
        self._cluster, self._access, self._wake = node.cluster, node.local.citus, node.wake
        shared = Shared(node.config, node.cluster, node.events, self._now, self._rows_changed, runtime.run_soon)
        self._shared = shared
        self._keeper, self._mover = Keeper(shared, self._access, lambda: node.local.monitor.database), Mover(shared)
        self._recovery, self._registration = Recovery(shared), Registration(shared)
        self._barriers, self._points = Barriers(shared), Points(shared)
        self._duties = (self._keeper, self._mover, self._recovery, self._registration, self._barriers, self._points)
        self._hold = HoldRequest(self._links, node.cluster, node.wake)
        self._inputs: dict[str, object] = {}
        self._groups: tuple[float, tuple[GroupView, ...]] = (-_VIEW_LASTS_S, ())

    def plan(self, snapshot: NodeSnapshot) -> Iterator[Job]:
        state = snapshot.state
        if not self._shared.config.postgres_address:
            return
        yield from (duty.job for duty in self._duties)  # without the section `citus`, they close their sessions
        if snapshot.policy.citus is None:
            return
        self._hold.see(snapshot, self.runtime)
        groups, loaded = trusted(state), snapshot.report.conf_load_time
        if self._changed("role", (CurrentStatus(snapshot, 0.0).writable, state.epoch)):
            self._rows_changed()
            self._cards_changed()
        if self._changed("state", (state.citus, state.links, state.config.version, groups, loaded)):
            self._keeper.wake()
            self._cards_changed()
        if self._changed("joint", (state.joint, state.upgrade is None, self._inputs["role"])):
            self._barriers.wake()
        yield Job("dns", partial(self._resolve, state), _RESOLVE_LIMIT_S, groups)

    def _resolve(self, state: ClusterState, _: IsCurrent) -> float:
        self._access.resolve(state)
        return _RESOLVE_EVERY_S

    def _changed(self, name: str, inputs: object) -> bool:
        before, self._inputs[name] = self._inputs.get(name), inputs
        return before != inputs

    def amend(self, report: Report) -> Report:
        if self.runtime.snapshot is None or self.runtime.snapshot.policy.citus is None:
            return report
        return replace(report, citus=self._keeper.report, hold=self._hold.answer)

    def alerts(self) -> Iterator[Alert]:
        if self.runtime.snapshot is None or self.runtime.snapshot.policy.citus is None:
            return
        unknown = sorted(
            f"cannot resolve the host {host}" for host, found in self._access.resolved.items() if not found
        )
        problems = filter(None, (*unknown[:1], *(duty.problem for duty in self._duties)))
        yield from (Alert("citus.failed", problem, _HINT) for problem in problems)

    def _now(self) -> Round | None:
        snapshot, state = self.runtime.snapshot, self._cluster.view().state
        if (
            snapshot is None
            or snapshot.policy.citus is None
            or state.appointment is None
            or state.primary != snapshot.node
        ):
            return None
        status = CurrentStatus.at(snapshot, boottime_s())
        if not status.writable or snapshot.state.epoch != state.epoch:
            return None
        heard = self.node.site_lease.links(state)
        return Round(status, state, snapshot.policy.citus, state.appointment.epoch, heard, cards_of(state, heard))

    def _rows_changed(self) -> None:
        self._recovery.wake()
        self._keeper.wake()

    def _cards_changed(self) -> None:
        self._mover.wake()
        self._registration.wake()

    def question(self, link: Link, watch: Watch) -> Watch:  # noqa: ARG002
        return watch

    def heard(self, link: Link, watch: Watch, sent_s: float, answer: Answer) -> None:  # noqa: ARG002
        """Act on a new card before it is in the log."""
        if answer.version != watch.known:
            self._mover.wake()
            self._wake()

    def confirming(self, link: Link, watch: Watch) -> Callable[[ClusterState, Answer], Answer]:  # noqa: ARG002
        return lambda _, answer: replace(answer, groups=self._told())

    def _told(self) -> tuple[GroupView, ...]:
        now_s = boottime_s()
        if now_s - self._groups[0] > _VIEW_LASTS_S and self.runtime.snapshot is not None:
            view = cluster_view(self.runtime.snapshot, now_s).citus
            groups = [each for each in view.groups if view.group in {COORDINATOR, each.group}] if view else []
            self._groups = now_s, tuple(replace(each, rows=()) for each in groups)
        return self._groups[1]

    def handle(self, link: Link, message: object) -> object:
        now, watcher = self._now(), self._links.watchers.get(link.id)
        if not isinstance(message, AskHold):
            raise LinkError(f"this member does not answer {type(message).__name__} from {link.kind} {link.peer}")
        group = next((n for n, each in linked_groups(now.state).items() if each.id == link.id), 0) if now else 0
        if watcher is None or not group:
            raise LinkError(f"{self._shared.config.name} is not the coordinator's open primary")
        watcher.note(checked(message.card, link.peer))
        asked = self._mover.ask(group, message)
        with suppress(TimeoutError):
            asked.result(HOLD_GRACE_S / 2)
        if asked.cancel():  # a hold that began now could outlast the worker's wait
            raise LinkError("it is still updating pg_dist_node")
        try:
            answer = asked.result(message.cooldown_s + HOLD_GRACE_S / 2)
        except TimeoutError:
            raise LinkError("it is still waiting for locks") from None
        if answer is None:
            raise LinkError("another group is switching over")
        return answer

    def answer(self, _peer: str, asked: AskCitus | RecordPoint) -> CitusAnswer:
        if isinstance(asked, RecordPoint):
            return self._record_point()
        answer = rebalance.answer(self._shared, asked)
        self._keeper.wake()
        return answer

    def _record_point(self) -> CitusAnswer:
        code = "restore.point"
        problem = "it is not the open primary"
        for _ in range(_POINT_ATTEMPTS):
            began_s = boottime_s()
            try:
                if (now := self._now()) is not None:
                    self._points.record(now)
                    return CitusAnswer(())
            except PostgresError as error:
                code = POINT_BLOCKED if isinstance(error, BlockedError) else "restore.point"
                problem = reason(error)
            if boottime_s() - began_s > _POINT_RETRY_WITHIN_S:
                break
        return CitusAnswer((Check(code, "", False, f"cannot record a new point of all groups: {problem}"),))


def examine(request: Request, context: RequestContext, cluster: ClusterAccess) -> tuple[Request, tuple[Check, ...]]:
    """On the Raft leader: let the primary check the request, and start or stop a rebalance."""
    assert isinstance(request, RebalanceRequest | RemoveGroupRequest)
    primary = context.state.primary
    if primary is None:
        return request, (Check("cluster.no_primary", "", False, "the coordinator has no primary"),)
    answer = cluster.ask(primary, AskCitus(request, context.dry_run), math.inf)
    if isinstance(answer, Unanswered):
        detail = f"{primary} did not answer: {answer.reason}; see `appliance citus status`, and try again"
        return request, (Check("citus.failed", "", False, detail),)
    return replace(request, jobs=answer.jobs) if isinstance(request, RebalanceRequest) else request, answer.checks
