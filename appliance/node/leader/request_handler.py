"""Validate and propose operator requests on the Raft leader. All other nodes forward them there."""

import time
from collections.abc import Callable, Mapping
from typing import Protocol

from appliance.cluster import oldest_format
from appliance.cluster.apply import refusal_of
from appliance.cluster.archive_replay import sources
from appliance.cluster.archive_replay.values import ArchiveEnd
from appliance.cluster.codec import encode_command
from appliance.cluster.commands import Command, RevokeToken
from appliance.cluster.config import ELECTION_MAX_S, read_policy
from appliance.cluster.defects import COMMAND_FAILED, Defect
from appliance.cluster.receipts import RECEIPTS_KEPT
from appliance.cluster.records import Order
from appliance.cluster.refusal import Refusal
from appliance.cluster.state import ClusterState
from appliance.cluster.values import NodeRole
from appliance.config.tags import problem_of
from appliance.features.registry import FEATURES
from appliance.frozen import replace
from appliance.ha.admission.idempotency import digest_of, with_request
from appliance.ha.admission.members import never_announced
from appliance.ha.admission.restart import usable_hint
from appliance.ha.admission.spec import Peers, RequestContext
from appliance.ha.election.candidates import Prospect, after_replay, prospect
from appliance.ha.leader.operations import spec_of
from appliance.ha.leader.operator_request import OperatorAnswer, OperatorRequest
from appliance.ha.leader.repeats import REPEATED, Repeats, mismatch
from appliance.ha.model import requests
from appliance.ha.model.backup.archive_search import SEARCH_LIMIT_S, ArchiveSearched, SearchArchive
from appliance.ha.model.checks import Check
from appliance.ha.model.linked.links import UNLINKED, Linked
from appliance.ha.model.reports import FRESH_S, ReportSeen
from appliance.node.leader.coordinator import BARRIER_LIMIT_S, CHANGE_LIMIT_S, PROPOSE_LIMIT_S, replicas_of
from appliance.node.runtime.clock import wall_s, wall_time
from appliance.node.runtime.cluster_access import ClusterAccess, Unanswered
from appliance.node.runtime.rpc import Examine, Examined
from appliance.postgres.config.preload import RESTART
from appliance.status.explain import seconds_between
from raft import Applied, Outcome, Refused, Replica, ReplicaStatus

EXAMINE_LIMIT_S = 15.0
"""Timeout for testing settings, which initializes and starts a temporary PostgreSQL on a host that may be busy."""
TRANSFER_LIMIT_S = 3.0
LEAVE_LIMIT_S = 4.0
HEAR_LIMIT_S = FRESH_S + 0.2
"""wait for a member that is connected but hung, or has just stopped; healthy members report within 0.1 s"""
HEAR_LOOK_S = 0.05
FORMAT_LIMIT_S = 4.0
POSITION_LIMIT_S = 1.0
"""wait for the WAL position of a member whose PostgreSQL is too busy to answer one poll"""

_SECTION = "postgresql"

Reports = Callable[[], Mapping[str, ReportSeen]]


class RequestService(Protocol):
    def relay(self, request: OperatorRequest, /) -> OperatorAnswer | None: ...

    def examine(
        self, request: requests.Request, context: RequestContext, /
    ) -> tuple[requests.Request, tuple[Check, ...]]: ...


class RequestHandler:
    """Handles operator requests on the Raft leader. Called on pool threads; every wait has a timeout."""

    def __init__(
        self,
        replica: Replica[ClusterState],
        reports: Reports,
        election_max_s: float = ELECTION_MAX_S,
        *,
        serving: Callable[[str], RequestService | None] = lambda _: None,
        linked: Callable[[ClusterState], Linked] = lambda _: UNLINKED,
        on_defect: Callable[[Defect], None] = lambda _: None,
    ) -> None:
        """`serving` returns the service of the feature that takes part in a kind of request."""
        self._replica = replica
        self._cluster = ClusterAccess(replica)
        self._reports = reports
        self._election_max_s = election_max_s
        self._repeats = Repeats()
        self._proposed: dict[str, OperatorRequest] = {}
        """The requests whose proposal has no outcome yet, by ID."""
        self._serving = serving
        self._linked = linked
        self._on_defect = on_defect

    def handle(self, request: OperatorRequest) -> OperatorAnswer:
        """Answer accepted, refused (with all checks), unknown or no_quorum. Read the state after a barrier (R2)."""
        if not self._await_oldest_format():
            return OperatorAnswer("refused", request.id, "format.ahead", oldest_format.WAITING, "try again")
        term = self._replica.view().term
        barrier = self._replica.barrier(BARRIER_LIMIT_S).result()
        if not isinstance(barrier, Applied):
            return OperatorAnswer(
                "no_quorum", request.id, "quorum.none", f"the Raft leader has no quorum: {barrier.reason}"
            )
        state = self._replica.view().state
        if not request.digest:
            request = replace(request, digest=digest_of(request.wish, request.reason))
        if (known := self._repeats.answer(state, request)) is not None:
            return self._left(request, known)
        try:
            service = self._serving(request.wish.kind)
        except Exception as error:  # noqa: BLE001  the feature does not start
            return self._failed(request, error)
        answer = (service.relay(request) if service is not None else None) or self._handle(request, term)
        return self._repeats.conclude(self._replica.view().state, request, answer)

    def _await_oldest_format(self) -> bool:
        """A Raft leader raises the format as soon as it has heard the members, so this is brief."""
        until_s = time.monotonic() + FORMAT_LIMIT_S
        while not oldest_format.is_reached(self._replica.view().state):
            if time.monotonic() > until_s:
                return False
            time.sleep(HEAR_LOOK_S)
        return True

    def _failed(self, request: OperatorRequest, error: Exception) -> OperatorAnswer:
        self._on_defect(defect := Defect(f"the checks of {request.wish.kind}", error))
        return OperatorAnswer("refused", request.id, COMMAND_FAILED, f"{defect}; nothing was changed")

    def _handle(self, request: OperatorRequest, term: int) -> OperatorAnswer:
        wish, spec = request.wish, spec_of(request.wish.kind)
        if spec.needs_reports:
            self._await_reports(wish)
        try:
            archive = self._search_archive(wish) if request.dry_run else None
            shown = self._prospect(wish, archive)
            context = replace(self._context(request, shown), archive=archive)
            wish, checks = self._checked(wish, context)
        except Exception as error:  # noqa: BLE001  nothing was proposed, so the outcome is not unknown
            return self._failed(request, error)
        failed = spec.refused_by(checks)
        if failed is not None:
            what = f"{failed.candidate}: {failed.detail}" if failed.candidate else failed.detail
            refused = OperatorAnswer("refused", request.id, failed.code, what, checks=checks, prospect=shown)
            # After a change of the Raft leader, the members report elsewhere and appear dead. The sender asks again.
            again = OperatorAnswer("no_quorum", request.id, "quorum.none", "the Raft leader changed during the checks")
            return refused if self._replica.view().term == term else again
        if request.dry_run:
            message = "all checks passed; nothing was changed"
            return OperatorAnswer("accepted", "", message=message, checks=checks, prospect=shown)
        if spec.to_command is None:
            return self._transfer(request, checks)
        if never_announced(leaving := spec.leaving_member(wish), context):
            return self._drop(context.state, request, leaving, checks)
        command = with_request(spec.to_command(wish, context), request.id, request.wish, request.digest)
        return self._left(request, self._propose(command, request, checks))

    def _checked(
        self, request: requests.Request, context: RequestContext
    ) -> tuple[requests.Request, tuple[Check, ...]]:
        spec = spec_of(request.kind)
        checks = spec.admit(request, context)
        if spec.refused_by(checks) is None:  # only now, as a trial start loads the libraries in the settings
            checks += self._examined(request, context.state)
        if spec.refused_by(checks) is None:
            for feature in FEATURES:
                if feature.examines(request, context.state):
                    request, more = feature.load(feature.examiner)(request, context, self._cluster)
                    checks += more
            if spec.refused_by(checks) is None and (service := self._serving(request.kind)) is not None:
                request, more = service.examine(request, context)
                checks += more
        if spec.refused_by(checks) is None and context.dry_run:
            checks += _tried(request, context)
        return request, checks

    def _context(self, request: OperatorRequest, shown: Prospect | None) -> RequestContext:
        state, status, reports = self._replica.view().state, self._replica.status(), self._reports()
        problems = {peer.name: peer.problem for peer in status.peers}
        offline = status.members.names - {status.name, *(peer.name for peer in status.peers if peer.connected)}
        replicas = replace(
            replicas_of(status, reports),
            addresses={member.name: member.address for member in status.members.all},
            disconnected={name: problems.get(name) or "not connected" for name in offline},
        )
        if leaving := _leaving_member(request.wish):  # a voter that has just hung still has a fresh report
            needed = (replicas.up & replicas.voters) - {status.name, leaving}
            replicas = replace(replicas, up=(replicas.up - needed) | self._cluster.working_members(needed))
        return RequestContext(
            id=request.id,
            order=Order(request.requester, request.reason, wall_time()),
            right=request.right,
            dry_run=request.dry_run,
            state=state,
            reports=reports,
            replicas=replicas,
            now_unix_s=wall_s(),
            election_max_s=self._election_max_s,
            tag_problem=problem_of,
            prospect=shown,
            linked=self._linked(state),
        )

    def _examined(self, request: requests.Request, present: ClusterState) -> tuple[Check, ...]:
        """Test changed settings with the PostgreSQL of every reachable data node that is not in maintenance."""
        before = present.config.document
        after = spec_of(request.kind).new_document(request, before)
        new_source = read_policy(after).source not in {None, read_policy(before).source}
        same_parameters = read_policy(after).parameters == read_policy(before).parameters  # `citus` adds some
        if before.get(_SECTION) == after.get(_SECTION) and same_parameters and not new_source:
            return ()
        self._await_reports(request)
        reports = self._reports()
        names = [m.name for m in present.members.values() if m.role is not NodeRole.WITNESS and m.maintenance is None]
        names = [name for name in names if present.upgrade is None or name != present.upgrade.kept]
        reachable = [name for name in names if name in reports and reports[name].age_s <= FRESH_S]
        results = self._cluster.ask_each(dict.fromkeys(reachable, Examine(after, before)), EXAMINE_LIMIT_S)
        restart = usable_hint(present, reports, RESTART)
        found = tuple(_examination(name, results[name], restart) for name in sorted(results))
        untested = Check(
            "config.unexamined", "", False, "no member can test the settings: start a data node, or end its maintenance"
        )
        return found or (untested,)

    def _left(self, request: OperatorRequest, answer: OperatorAnswer) -> OperatorAnswer:
        """Wait for the removal. A synchronous standby is removed only after it has left the synchronous set (R13)."""
        leaving = _leaving_member(request.wish)
        until_s = time.monotonic() + LEAVE_LIMIT_S
        while answer.outcome == "accepted" and leaving in self._replica.view().state.members:
            if time.monotonic() > until_s:
                message = f"{leaving} is being removed but is still a synchronous standby; check `appliance status`"
                return OperatorAnswer("unknown", request.id, "member.leaving", message)
            time.sleep(HEAR_LOOK_S)
        return answer

    def _await_reports(self, request: requests.Request) -> None:
        """Wait until the reports match the connected members.

        A new Raft leader has no reports yet, so a running member would appear dead. A member that has just stopped
        appears alive until its last report is stale.
        """
        until_s = time.monotonic() + HEAR_LIMIT_S
        while time.monotonic() < until_s:
            status, state, reports = self._replica.status(), self._replica.view().state, self._reports()
            connected = frozenset({status.name, *(peer.name for peer in status.peers if peer.connected)})
            heard = {name for name, seen in reports.items() if seen.age_s <= FRESH_S}
            unheard = (connected & state.members.keys()) - heard
            has_just_stopped = _leaving_member(request) in heard - connected
            is_early = spec_of(request.kind).is_early(state, reports, Peers(frozenset(status.members.names), connected))
            if not (unheard or has_just_stopped or is_early):
                return
            time.sleep(HEAR_LOOK_S)

    def _search_archive(self, request: requests.Request) -> ArchiveEnd | None:
        """Ask the member that would replay the archive how far it would get (R34)."""
        state = self._replica.view().state
        member = spec_of(request.kind).replayer(request, state, self._reports())
        if member not in state.members or not sources.has_archive(state, read_policy(state.config.document)):
            return None
        answer = self._cluster.ask(member, SearchArchive(), SEARCH_LIMIT_S)
        if isinstance(answer, ArchiveSearched):
            return answer.found
        problem = f"{member} has not searched the archive in time; it searches again before its promotion"
        return ArchiveEnd(problems=(problem,))

    def _prospect(self, request: requests.Request, archive: ArchiveEnd | None) -> Prospect | None:
        """Estimate the data that a failover may lose. Retry briefly, because a busy PostgreSQL can miss one poll."""
        if (failover := spec_of(request.kind).forced_failover(request)) is None:
            return None
        until_s = time.monotonic() + POSITION_LIMIT_S
        while (state := self._replica.view().state).initialised:
            noted_s = seconds_between(state.last_known_at, wall_time())
            policy = read_policy(state.config.document)
            shown = prospect(state, self._reports(), policy, failover.to, noted_s, self._linked(state))
            if shown.accepts is not None or failover.to not in state.members or time.monotonic() > until_s:
                return after_replay(state, shown, archive, skipped=failover.skip_archive)
            time.sleep(HEAR_LOOK_S)
        return None

    def _transfer(self, request: OperatorRequest, checks: tuple[Check, ...]) -> OperatorAnswer:
        """Transfer Raft leadership. This is not a cluster operation and leaves no record in the cluster state."""
        assert isinstance(request.wish, requests.TransferRaft)
        status = self._replica.status()
        to = request.wish.to or _most_caught_up(status, checks)
        answer = _answer(self._replica.transfer(to, TRANSFER_LIMIT_S).result(), request, checks, "raft.not_transferred")
        message = f"{status.name} transferred Raft leadership to {to}"
        return OperatorAnswer("accepted", request.id, message=message) if answer.outcome == "accepted" else answer

    def _drop(
        self, state: ClusterState, request: OperatorRequest, member: str, checks: tuple[Check, ...]
    ) -> OperatorAnswer:
        """Remove a node that never announced itself from Raft. The cluster state holds only its join tokens."""
        tokens = [token for token in state.tokens if token.member == member]
        for token in tokens:
            command = encode_command(RevokeToken(token.id))
            revoked = self._replica.propose(command, f"revoke-{token.id}-{request.id}", PROPOSE_LIMIT_S).result()
            if not isinstance(revoked, Applied):
                return OperatorAnswer("unknown", request.id, "outcome.unknown", revoked.reason)
        outcome = self._replica.remove_member(member, CHANGE_LIMIT_S).result()
        if tokens and isinstance(outcome, Refused):  # a refusal would claim that nothing was changed
            message = f"the join tokens of {member} are revoked, but it is still a Raft peer: {outcome.reason}"
            return OperatorAnswer("unknown", request.id, "raft.not_changed", message, "run the command again")
        return _answer(outcome, request, checks, "raft.not_changed")

    def _propose(self, command: Command, request: OperatorRequest, checks: tuple[Check, ...]) -> OperatorAnswer:
        """Raft answers a repeated command ID with the first outcome, which may be that of another request."""
        first = self._proposed.setdefault(request.id, request)
        if (first.wish.kind, first.digest) != (request.wish.kind, request.digest):
            return mismatch(request, first.wish.kind)
        entry, before = encode_command(command), self._replica.view().index
        outcome = self._replica.propose(entry, f"op-{request.id}", PROPOSE_LIMIT_S).result()
        while isinstance(outcome, Refused) and outcome.index is not None and outcome.index <= before:
            outcome = self._replica.propose(entry, f"op-{request.id}/{outcome.index}", PROPOSE_LIMIT_S).result()
        if isinstance(outcome, Applied | Refused) or len(self._proposed) > RECEIPTS_KEPT:
            self._proposed.pop(request.id, None)
        match outcome:
            case Applied() if first is not request:
                return OperatorAnswer("accepted", request.id, REPEATED)
            case Applied(index=applied) if applied <= before:
                message = f"a request with key {request.id} was carried out, but cannot be compared with this one"
                hint = "check `appliance events`, and use a new Idempotency-Key if the change is missing"
                unknown = OperatorAnswer("unknown", request.id, "outcome.unknown", message, hint)
                return self._repeats.answer(self._replica.view().state, request) or unknown
            case Refused(reason=reason, index=None) if Refusal.parse(reason).code != COMMAND_FAILED:
                return OperatorAnswer("no_quorum", request.id, "quorum.none", reason)
        return _answer(outcome, request, checks)


def _answer(outcome: Outcome, request: OperatorRequest, checks: tuple[Check, ...], code: str = "") -> OperatorAnswer:
    if isinstance(outcome, Applied):
        return OperatorAnswer("accepted", request.id, checks=checks)
    if isinstance(outcome, Refused):
        code, text = (code, outcome.reason) if code else Refusal.parse(outcome.reason)
        return OperatorAnswer("refused", request.id, code, text, checks=checks)
    return OperatorAnswer("unknown", request.id, "outcome.unknown", outcome.reason)


def _leaving_member(request: requests.Request) -> str:
    return spec_of(request.kind).leaving_member(request)


def _tried(request: requests.Request, context: RequestContext) -> tuple[Check, ...]:
    """Let a dry run fail if the log would refuse the request's command."""
    spec = spec_of(request.kind)
    if spec.to_command is None or spec.dry_run_is_plan or never_announced(spec.leaving_member(request), context):
        return ()
    code, message = Refusal.parse(refusal_of(context.state, spec.to_command(request, context)))
    return (Check(code, "", False, message),) if code else ()


def _examination(name: str, result: object, restart: str) -> Check:
    """Convert a member's test result to a check. A missing result fails the check."""
    if isinstance(result, Unanswered):
        return _unexamined(name, result.reason)
    if not isinstance(result, Examined):
        return _unexamined(name, "unexpected response")
    if result.untried:
        return _unexamined(name, result.untried)
    if result.problems:
        return Check("config.parameters", name, False, "; ".join(result.problems))
    waits = f"; to apply {', '.join(result.restart)}, run {restart}" if result.restart else ""
    return Check("config.parameters", name, True, f"PostgreSQL {result.version} accepts the settings{waits}")


def _unexamined(name: str, why: str) -> Check:
    remedy = f"try again, or skip this member with `appliance maintenance on {name}`"
    return Check("config.unexamined", name, False, f"could not test the settings: {why}; {remedy}")


def _most_caught_up(status: ReplicaStatus, checks: tuple[Check, ...]) -> str:
    """Return the eligible member with the longest known log. Break ties by name."""
    refused = {check.candidate for check in checks if not check.ok}
    known = {peer.name: peer.match_index or 0 for peer in status.peers}
    passing = {check.candidate for check in checks} - refused
    return max(sorted(passing), key=lambda name: known.get(name, 0))
