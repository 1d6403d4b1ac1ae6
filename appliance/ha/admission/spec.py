"""How the Raft leader handles one kind of operator request, and what it knows when it does."""

import inspect
from collections.abc import Callable, Mapping
from dataclasses import field
from typing import Any, Generic

from appliance.cluster.archive_replay.values import ArchiveEnd
from appliance.cluster.commands import Command, StartOperation
from appliance.cluster.config import Policy, read_policy
from appliance.cluster.records import Operation, OperationKind, Order, Right
from appliance.cluster.state import ClusterState
from appliance.cluster.values import Scalar
from appliance.frozen import frozen, replace
from appliance.ha.election.candidates import Prospect
from appliance.ha.model.checks import Check, first_failed
from appliance.ha.model.conflicts import Conflicts
from appliance.ha.model.linked.links import UNLINKED, Linked
from appliance.ha.model.replicas import Replicas
from appliance.ha.model.reports import ReportSeen
from appliance.ha.model.requests import Failover, R
from appliance.ha.model.situation import Plan, Situation


@frozen
class RequestContext:
    """The Raft leader's view, read after a barrier (R2). A dry run sees the same values as the real request."""

    id: str
    order: Order
    right: Right
    dry_run: bool
    state: ClusterState
    reports: Mapping[str, ReportSeen]
    replicas: Replicas
    now_unix_s: float
    election_max_s: float
    """the Raft leader's own election timeout, which is not in the replicated state"""
    tag_problem: Callable[[Mapping[str, Scalar]], str]
    """validates tags as node.yml does"""
    prospect: Prospect | None = None
    """what a failover with `allow_data_loss` may lose"""
    linked: Linked = UNLINKED
    archive: ArchiveEnd | None = None
    """in the dry run of a request with `OperationSpec.replayer`: what that member has found in the archive"""

    @property
    def policy(self) -> Policy:
        return read_policy(self.state.config.document)

    def start(self, kind: OperationKind, target: str = "") -> StartOperation:
        """Return the command that starts this request as an operation. The checks must have found a cluster."""
        assert self.state.appointment is not None
        order = self.order
        return StartOperation(
            self.id, kind, order.requester, order.reason, target, self.state.appointment.epoch, order.at
        )


@frozen
class Peers:
    """The names in the Raft group, including the Raft leader's own."""

    known: frozenset[str]
    connected: frozenset[str]


@frozen
class Needs:
    """The token scope that a request, or one of its options, requires."""

    scope: Right
    option: str = "this request"
    when: Callable[[Any], object] = lambda _: True
    """whether the request uses the option"""

    def only(self, option: str, when: Callable[[Any], object]) -> "Needs":
        return replace(self, option=option, when=when)


ADMIN = Needs(Right.ADMIN)


@frozen
class OperationSpec(Generic[R]):
    """Every function is pure. The specs are listed in ha/leader/operations.py and in the features' declarations."""

    request_type: type[R]
    checks: Callable[[R, RequestContext], tuple[Check, ...]]
    to_command: Callable[[R, RequestContext], Command] | None
    """Called once the checks have passed. None: the request concerns Raft only and is not logged."""
    advance: Callable[[Situation, Operation], Plan | None] | None = None
    """Plans the next step while the operation is in progress. None: the command completes the request."""
    refused_by: Callable[[tuple[Check, ...]], Check | None] = first_failed
    needs_reports: bool = True
    """Whether a new Raft leader waits for the members' first reports before it runs the checks."""
    conflicts: Conflicts | Callable[[R, RequestContext], Conflicts] | None = None
    """A function is called once the checks have passed. A test rejects None in a registered spec."""
    needs: tuple[Needs, ...] = ()
    constraints: Mapping[str, Callable[[R], object]] = field(default_factory=dict, hash=False)
    """Maps an error message to the test for the invalid combination of options."""
    replayer: Callable[[R, ClusterState, Mapping[str, ReportSeen]], str] = lambda _request, _state, _reports: ""
    """Returns the member that would replay the archive before its promotion, if any (R34)."""
    forced_failover: Callable[[R], Failover | None] = lambda _: None
    """Returns the request if it accepts data loss, which the Raft leader then estimates."""
    leaving_member: Callable[[R], str] = lambda _: ""
    """Returns the member that the request removes, if any."""
    new_document: Callable[[R, Mapping[str, object]], Mapping[str, object]] = lambda _request, document: document
    """Returns the cluster configuration after the request. The members test its changed settings."""
    is_early: Callable[[ClusterState, Mapping[str, ReportSeen], Peers], bool] = lambda _state, _reports, _peers: False
    """Whether the checks should wait a moment for more than the first reports of the connected members."""
    dry_run_is_plan: bool = False
    """Whether a dry run leaves out steps on which the command depends, so that the command cannot be tried."""

    def unmet(self, request: R, scope: Right) -> Check | None:
        """Check `needs` and `constraints`. The receiving node does so too, so that these refusals need no quorum."""
        needs = [each for each in self.needs if each.when(request)]
        if need := next((each for each in needs if not scope.includes(each.scope)), None):
            detail = f"permission denied: the token has scope {scope}, but {need.option} needs scope {need.scope}"
            return Check("access.right", "", False, detail)
        if invalid := next((message for message, test in self.constraints.items() if test(request)), None):
            return Check("request.invalid", "", False, invalid)
        return None

    def conflicts_of(self, request: R, context: RequestContext) -> Conflicts | None:
        return self.conflicts(request, context) if callable(self.conflicts) else self.conflicts

    def admit(self, request: R, context: RequestContext) -> tuple[Check, ...]:
        """Check the declared needs, then run the request's own checks, then check the declared conflicts."""
        if (unmet := self.unmet(request, context.right)) is not None:
            return (unmet,)
        checks = self.checks(request, context)
        declared = self.conflicts_of(request, context) if self.refused_by(checks) is None else None
        return checks if declared is None else checks + declared.refusals(context.state)

    @property
    def kind(self) -> str:
        return str(inspect.signature(self.request_type).parameters["kind"].default)
