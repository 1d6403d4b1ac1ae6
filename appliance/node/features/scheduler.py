"""The node's one interface to all optional features (docs/decisions/0055)."""

from collections.abc import Iterable
from typing import Any

from appliance.cluster import oldest_format
from appliance.cluster.state import ClusterState
from appliance.features.declaration import Feature
from appliance.features.registry import FEATURES
from appliance.ha.model.reports import Report
from appliance.node.features.runner import Runner, StartWorker
from appliance.node.features.service import Node, Service
from appliance.node.features.worker import start_thread
from appliance.node.runtime.clock import boottime_s
from appliance.node.runtime.rpc import encode
from appliance.postgres.jobs.runner import Job
from appliance.status.snapshot import NodeSnapshot


class Scheduler:
    """`step` and `amend` are for the control loop. The methods that reach a service may wait for its import."""

    def __init__(self, node: Node, features: Iterable[Feature] = FEATURES, start: StartWorker = start_thread) -> None:
        self._node, self._began_s = node, boottime_s()
        self._runners: dict[str, Runner] = {}
        self._by_question: dict[str, Runner] = {}
        self._by_served: dict[str, Runner] = {}
        for feature in (each for each in features if each.service):
            self._runners[feature.name] = runner = Runner(feature, node, start, self.service)
            self._by_question |= {reference.partition(":")[2]: runner for reference in feature.questions}
            self._by_served |= dict.fromkeys(feature.serves, runner)

    def step(self, snapshot: NodeSnapshot) -> None:
        if not oldest_format.is_reached(snapshot.state):
            return
        uptime_s = boottime_s() - self._began_s
        for runner in self._runners.values():
            runner.step(snapshot, uptime_s)

    def repeat(self, snapshot: NodeSnapshot) -> None:
        """Pass a snapshot with the state and the observation of the last one, which can activate no feature."""
        uptime_s = boottime_s() - self._began_s
        for runner in self._runners.values():
            if runner.is_used:
                runner.step(snapshot, uptime_s)
            else:
                runner.snapshot = snapshot

    def amend(self, report: Report) -> Report:
        for runner in self._runners.values():
            report = runner.amend(report)
        return report

    def delays_stop(self, state: ClusterState) -> bool:
        return any(runner.delays_stop(state) for runner in self._runners.values())

    def service(self, feature: str) -> Service:
        return self._runners[feature].load()

    def serving(self, kind: str) -> Service | None:
        """Return the service that takes part in this kind of operator request."""
        return self._by_served[kind].load() if kind in self._by_served else None

    def accepts(self, question: object) -> bool:
        return type(question).__name__ in self._by_question

    def answer(self, peer: str, question: object) -> bytes:
        answer = self._by_question[type(question).__name__].answer(peer, question)
        return answer if isinstance(answer, bytes) else encode(answer)

    def call(self, request: object) -> Any:
        """Pass a call of the core to the feature that serves its type. Raises what that raises."""
        return self._by_served[type(request).__name__].answer("", request)

    def kill_leftovers(self, *, adoptable: bool = False) -> None:
        """Kill the child processes of this or an earlier node process. Their files are in `<state_dir>/<feature>/`.

        Those that their feature can adopt keep running, unless `adoptable` is set.
        """
        for name in self._runners:
            for directory in (self._node.config.state_dir / name).glob("*/"):
                (Job.kill_leftovers if adoptable else Job.adopt)(directory)

    def stop(self) -> None:
        for runner in self._runners.values():
            runner.stop()
        self.kill_leftovers()
