"""Run one feature: import it when it is needed, start the jobs of its plan, and contain its exceptions."""

import threading
from collections import deque
from collections.abc import Callable
from typing import Any, TypeVar

from appliance.cluster.state import ClusterState
from appliance.features.declaration import Feature
from appliance.frozen import replace
from appliance.ha.model.observation import Alert
from appliance.ha.model.reports import Report
from appliance.node.features.failures import Failures
from appliance.node.features.service import IsCurrent, Job, Node, Service
from appliance.node.features.worker import Worker
from appliance.node.runtime.clock import boottime_s
from appliance.node.runtime.defect_log import ALERT_S
from appliance.postgres.util.errors import PostgresError
from appliance.status.snapshot import NodeSnapshot

T = TypeVar("T")
StartWorker = Callable[[str, Worker], None]
_START_LIMIT_S = 60.0
_SNAPSHOTS_KEPT = 200
_ANSWER = "answer"
_HINT = "the node retries; report `feature.failed` in its log as a bug"


class Runner:
    """Implements `Runtime`. `step` and `amend` are for the control loop, and neither waits nor raises."""

    def __init__(self, feature: Feature, node: Node, start: StartWorker, find: Callable[[str], Service]) -> None:
        self._feature, self._node, self._start, self._find = feature, node, start, find
        self.snapshot: NodeSnapshot | None = None
        self._service: Service | None = None
        self._creating = threading.Lock()
        self._unobserved = deque[NodeSnapshot](maxlen=_SNAPSHOTS_KEPT)
        self._failures = Failures(feature.name, node.events)
        self._workers: dict[str, Worker] = {}
        self._unplanned: dict[str, Worker] = {}

    @property
    def is_used(self) -> bool:
        return self._service is not None or bool(self._workers)

    def load(self) -> Service:
        if not self._creating.acquire(timeout=_START_LIMIT_S):
            raise TimeoutError(f"the feature {self._feature.name} is still starting")
        try:
            if self._service is None:
                self._service = self._feature.load(self._feature.service)(self._node, self)
                self._node.wake()
            return self._service
        finally:
            self._creating.release()

    def service(self, feature: str) -> Any:
        return self._find(feature)

    def run_soon(self, job: str) -> None:
        if (worker := self._workers.get(job)) is not None:
            worker.requested.set()

    def run_once(self, job: Job) -> None:
        self._unplanned[job.name] = worker = Worker(job, self._failures, lambda: None, once=True)
        self._start(f"{self._feature.name} {job.name}", worker)

    def answer(self, peer: str, question: object) -> object:
        """Pass an exception on to the caller. Report it too, unless PostgreSQL or the system has raised it."""
        try:
            answer = self.load().answer(peer, question)
        except Exception as error:
            if not isinstance(error, PostgresError | OSError):
                self._failures.record(_ANSWER, error)
            raise
        self._failures.clear(_ANSWER)
        return answer

    def step(self, snapshot: NodeSnapshot, uptime_s: float) -> None:
        self.snapshot = snapshot
        self._unobserved.append(snapshot)
        if not self._tried("plan", lambda: self._follow(self._plan(snapshot, uptime_s))):
            for worker in self._workers.values():
                worker.outdate()

    def _plan(self, snapshot: NodeSnapshot, uptime_s: float) -> tuple[Job, ...]:
        if (service := self._service) is not None:
            while self._unobserved:
                service.observe(self._unobserved.popleft())
            return tuple(service.plan(snapshot))
        if self._feature.active(self._node.config, snapshot, uptime_s):
            return (Job("start", self._create, _START_LIMIT_S),)
        self._unobserved.clear()
        self._unobserved.append(snapshot)
        return ()

    def _create(self, _: IsCurrent) -> None:
        self.load()

    def _follow(self, jobs: tuple[Job, ...]) -> bool:
        wanted = {job.name: job for job in jobs}
        for name, worker in tuple(self._workers.items()):
            if worker.ended:
                del self._workers[name]
            elif (job := wanted.pop(name, None)) is None:
                worker.retire()
            else:
                worker.update(job)
        for name, job in wanted.items():
            self._workers[name] = worker = Worker(job, self._failures, self._node.wake)  # first, for `run_soon`
            try:
                self._start(f"{self._feature.name} {name}", worker)
            except RuntimeError:  # out of threads
                del self._workers[name]
                raise
        return True

    def stop(self) -> None:
        self._follow(())

    def delays_stop(self, state: ClusterState) -> bool:
        service = self._service
        return service is not None and bool(self._tried("stop", lambda: service.delays_stop(state)))

    def amend(self, report: Report) -> Report:
        service = self._service
        if service is None and not (self._workers or self._failures.parts()):
            return report
        unplanned = self._unplanned.copy().values()
        single = {_ANSWER, "stop", *(worker.part for worker in unplanned)}  # nothing may ever repeat these
        for part in single:
            self._failures.expire(part, ALERT_S)
        late = [worker.job for worker in (*self._workers.values(), *unplanned) if worker.overdue]
        alerts: list[Alert] = []
        if service is not None:
            alerts += self._tried("alerts", lambda: tuple(service.alerts())) or ()
            if not (late or self._failures.parts() - {"report", *single}):
                report = self._tried("report", lambda: service.amend(report)) or report
        hung = (f"its job {job.name} has not ended within {job.limit_s:g} s" for job in late)
        for problem in (*self._failures.descriptions(), *hung):
            alerts.append(Alert("feature.failed", f"the feature {self._feature.name} fails: {problem}", _HINT))
        return replace(report, alerts=(*report.alerts, *alerts)) if alerts else report

    def _tried(self, part: str, call: Callable[[], T]) -> T | None:
        if boottime_s() < self._failures.retry_s(part):
            return None
        try:
            result = call()
        except Exception as error:  # noqa: BLE001  becomes a finding
            self._failures.record(part, error)
            return None
        self._failures.clear(part)
        return result
