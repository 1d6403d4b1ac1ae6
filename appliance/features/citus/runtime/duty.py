"""A job that works in rounds while this member is the open primary of a Citus group."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping

from appliance.cluster.citus.policy import CitusPolicy
from appliance.cluster.commands import Command
from appliance.cluster.links.values import Card
from appliance.cluster.state import ClusterState
from appliance.config.model import NodeConfig
from appliance.features.citus.rules.rows import Wanted, wanted_of
from appliance.features.citus.runtime.session import Sessions
from appliance.frozen import frozen
from appliance.ha.model.linked.links import LinkSeen
from appliance.node.features.service import IsCurrent, Job
from appliance.node.leader.coordinator import PROPOSE_LIMIT_S
from appliance.node.runtime.clock import boottime_s
from appliance.node.runtime.cluster_access import Applied, ClusterAccess
from appliance.node.runtime.event_log import EventLog
from appliance.postgres.client.primary_session import reason
from appliance.postgres.util.errors import PostgresError
from appliance.status.current import CurrentStatus

_ROUND_LIMIT_S = 24 * 3600.0
"""A longer round is reported, but not ended."""
_IDLE_S = 5.0
_PATIENCE_S = 3.0
"""Shorter failures are part of every change of a primary."""


@frozen
class Round:
    status: CurrentStatus
    state: ClusterState
    policy: CitusPolicy
    epoch: int
    links: Mapping[str, LinkSeen]
    cards: Mapping[int, Card]

    @property
    def databases(self) -> tuple[str, ...]:
        """The ones that are set up."""
        return tuple(name for name in self.state.citus.facts.databases if name in self.policy.databases)

    def wanted(self, database: str) -> dict[int, Wanted]:
        return wanted_of(self.state, self.cards, database, secondaries=self.policy.secondaries)


@frozen
class Shared:
    config: NodeConfig
    cluster: ClusterAccess
    events: EventLog
    now: Callable[[], Round | None]
    """None unless this member is the open primary"""
    rows_changed: Callable[[], None]
    run_soon: Callable[[str], None]

    def propose(self, command: Command) -> None:
        """Raises PostgresError, so that the round is repeated."""
        outcome = self.cluster.propose(command, PROPOSE_LIMIT_S)
        if not isinstance(outcome, Applied):
            raise PostgresError(f"{type(command).__name__} was not recorded: {outcome.reason}")


class Duty(ABC):
    """The control loop never waits for one. Each has its own sessions, so that none waits for another."""

    name: str
    """completes "cannot …" in an alert"""
    patience_s, least_retry_s = _PATIENCE_S, 0.02

    def __init__(self, shared: Shared) -> None:
        self.shared, self.sessions = shared, Sessions(shared.config)
        self.problem = ""
        self._failing_s: float | None = None
        self.job = Job(type(self).__name__.lower(), self._run, _ROUND_LIMIT_S, autonomous=True)

    @abstractmethod
    def step(self, now: Round, failures: list[str], /) -> float:
        """Do one round, and return the seconds until the next. Add to `failures`, or raise PostgresError."""

    def rest(self) -> None:
        """Called after an error, and while this member is not the open primary."""
        self.sessions.close()

    def wake(self) -> None:
        self.shared.run_soon(self.job.name)

    def _run(self, _: IsCurrent) -> float:
        now, wait_s, failures = self.shared.now(), _IDLE_S, list[str]()
        try:
            if now is None:
                self.rest()
            else:
                wait_s = self.step(now, failures)
        except Exception as error:
            self.rest()
            if not isinstance(error, PostgresError):
                raise
            failures.append(reason(error))
        return self._after(failures, wait_s)

    def _after(self, failures: list[str], wait_s: float) -> float:
        """Retry quickly at first, and report a failure that lasts."""
        if not failures:
            self.problem, self._failing_s = "", None
            return wait_s
        self._failing_s = self._failing_s or boottime_s()
        failed_s, problem = boottime_s() - self._failing_s, f"cannot {self.name}: {failures[0]}"
        if failed_s > self.patience_s and problem != self.problem:
            self.problem = problem
            self.shared.events.emit("citus.failed", "warning", error=problem)
        return min(self.least_retry_s + failed_s / 4, _IDLE_S)
