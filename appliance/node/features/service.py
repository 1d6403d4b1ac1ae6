"""The interface between the scheduler and a feature's part in the node process."""

import socket
from collections.abc import Callable, Iterable, Mapping
from typing import Any, Protocol

from appliance.cluster.state import ClusterState
from appliance.config.model import NodeConfig
from appliance.frozen import frozen
from appliance.ha.admission.spec import RequestContext
from appliance.ha.leader.operator_request import OperatorAnswer, OperatorRequest
from appliance.ha.model.checks import Check
from appliance.ha.model.observation import Alert
from appliance.ha.model.reports import Report, ReportSeen
from appliance.ha.model.requests import Request
from appliance.node.agent.site_lease import SiteLease
from appliance.node.instance.manager import LocalPostgres
from appliance.node.runtime.cluster_access import ClusterAccess
from appliance.node.runtime.event_log import EventLog
from appliance.status.audit import AuditRecord
from appliance.status.snapshot import NodeSnapshot

IsCurrent = Callable[[], bool]
"""Returns whether the plan still has the job, with the same key. Otherwise the job stops and publishes no result."""


@frozen
class Job:
    """Work that may wait for SQL, files, programs or other members. Runs of one name never overlap."""

    name: str
    run: Callable[[IsCurrent], float | None]
    """Returns the seconds until the next run. None: only when the key changes, or on request."""
    limit_s: float
    """A longer run is reported as a failure of the feature."""
    key: object = None
    """The inputs whose change outdates a run and starts another, for example the epoch."""
    autonomous: bool = False
    """It reads its inputs by itself, so it continues while the plan fails. Other jobs are outdated and wait."""


@frozen
class LinkConnection:
    """A connection to the Raft port that belongs to a link. The service takes it over."""

    connection: socket.socket


@frozen
class Node:
    """The parts of the node process that features use."""

    config: NodeConfig
    events: EventLog
    cluster: ClusterAccess
    local: LocalPostgres
    """A job may read its attributes. Only `observe` and `plan` may change it."""
    site_lease: SiteLease
    wake: Callable[[], None]
    """starts an iteration of the control loop"""
    leader_reports: Callable[[], Mapping[str, ReportSeen]]
    submit: Callable[[OperatorRequest], OperatorAnswer]
    """on the Raft leader only"""
    audit: Callable[[AuditRecord], None] = lambda _: None


class Runtime(Protocol):
    """The scheduler, as one feature sees it. Callable from any thread."""

    @property
    def snapshot(self) -> NodeSnapshot | None:
        """The latest one; None before the first iteration."""

    def run_soon(self, job: str) -> None:
        """Run a planned job again without its pause."""

    def run_once(self, job: Job) -> None:
        """Start a job outside the plan. It is not repeated, not even after an exception."""

    def service(self, feature: str) -> Any:
        """Return another feature's service. This may import it, so it is not for `plan`."""


class Service:
    """The control loop calls `observe`, `plan`, `alerts`, `amend` and `delays_stop`, so they must not wait."""

    def __init__(self, node: Node, runtime: Runtime) -> None:
        self.node, self.runtime = node, runtime

    def observe(self, snapshot: NodeSnapshot, /) -> None:
        """Follow the snapshots, starting with the last one before the feature became active."""

    def plan(self, _snapshot: NodeSnapshot, /) -> Iterable[Job]:
        """Return all jobs that are wanted now."""
        return ()

    def alerts(self) -> Iterable[Alert]:
        return ()

    def amend(self, report: Report, /) -> Report:
        """Add the feature's facts. Not called while the feature fails, so that they become unknown."""
        return report

    def delays_stop(self, _state: ClusterState, /) -> bool:
        """Prepare a fast shutdown of PostgreSQL. It waits while this returns True, which must end within seconds."""
        return False

    def answer(self, _peer: str, question: Any, /) -> object:
        """Answer one of the declared `questions` or `serves`, on the caller's thread."""
        raise NotImplementedError(type(question).__name__)

    def relay(self, _request: OperatorRequest, /) -> OperatorAnswer | None:
        """Return another cluster's answer to a request in `serves`, or None to handle it here."""
        return None

    def examine(self, request: Request, _context: RequestContext, /) -> tuple[Request, tuple[Check, ...]]:
        """Check and complete a request in `serves`."""
        return request, ()
