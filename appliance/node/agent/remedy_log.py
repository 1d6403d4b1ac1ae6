"""Count the attempts of each remedy that have succeeded without an effect. ha/agent/remedies.py has the rules."""

from collections.abc import Mapping

from appliance.cluster.state import ClusterState
from appliance.frozen import frozen
from appliance.ha.agent import remedies
from appliance.ha.agent.remedies import Baseline
from appliance.ha.model.actions import Action, FinishJob
from appliance.ha.model.observation import Observation
from appliance.ha.model.remedies import Attempts, Remedy


@frozen
class _Series:
    before: Baseline
    count: int
    ended_s: float


class RemedyLog:
    """Used by the control loop only. It is kept in memory: a new node process merely tries each way once more."""

    def __init__(self) -> None:
        self._series: dict[Remedy, _Series] = {}
        self._running: tuple[Remedy, Baseline] | None = None
        """the remedy whose job has not ended yet"""

    def record(self, action: Action, rule: str, state: ClusterState, observation: Observation, now_s: float) -> None:
        """Record an action that the executor has performed."""
        if isinstance(action, FinishJob):
            running, self._running = self._running, None
            if running is not None and observation.job is not None and not observation.job.failed:
                self._count(*running, now_s)
            return
        remedy = remedies.remedy_of(action, rule)
        if remedy is Remedy.RESTART:
            if observation.stopping_s is None:  # the signal is repeated until PostgreSQL has stopped
                self._count(remedy, remedies.baseline(state, observation), now_s)
        elif remedy is not None:
            self._running = remedy, remedies.baseline(state, observation)

    def _count(self, remedy: Remedy, before: Baseline, now_s: float) -> None:
        earlier = self._series.get(remedy)
        self._series[remedy] = _Series(before, 1 if earlier is None else earlier.count + 1, now_s)

    def ineffective(self, state: ClusterState, observation: Observation, now_s: float) -> Mapping[Remedy, Attempts]:
        """Forget the remedies that have helped, and return the others."""
        for remedy, series in tuple(self._series.items()):
            if remedies.has_helped(remedy, series.before, state, observation):
                del self._series[remedy]
        return {remedy: Attempts(series.count, now_s - series.ended_s) for remedy, series in self._series.items()}
