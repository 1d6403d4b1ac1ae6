"""Handle incoming messages from peers, and forward operator requests to the Raft leader."""

import json
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from typing import TYPE_CHECKING

from appliance.cluster.json_values import to_json
from appliance.cluster.sites.roles import bound
from appliance.cluster.state import ClusterState
from appliance.cluster.values import NodeRole
from appliance.config.model import NodeConfig
from appliance.config.pg_parameters import refused_at_bootstrap
from appliance.frozen import replace
from appliance.ha.leader.operator_request import InviteRequest, OperatorAnswer, OperatorRequest
from appliance.ha.model.reports import FRESH_S, loading_config
from appliance.ha.model.requests import Bootstrap, Configure, Pause, Request, Resume, extra_wait_s
from appliance.node.agent.failsafe import Failsafe
from appliance.node.diagnostics.config_validator import ConfigValidator
from appliance.node.diagnostics.raft_status import raft_view
from appliance.node.features.scheduler import Scheduler
from appliance.node.leader.coordinator import BARRIER_LIMIT_S, Coordinator
from appliance.node.leader.request_handler import RequestHandler
from appliance.node.membership.join_server import JoinServer
from appliance.node.runtime.clock import boottime_s
from appliance.node.runtime.cluster_access import await_answer
from appliance.node.runtime.event_log import EventLog
from appliance.node.runtime.rpc import (
    Admit,
    AskCredentials,
    AskIndex,
    AskLog,
    AskPromise,
    Certify,
    CloseBackends,
    CredentialsAnswer,
    Examine,
    IndexAnswer,
    LogAnswer,
    MessageError,
    PauseForRestart,
    PausePooler,
    PrepareMetrics,
    SendReport,
    decode,
    encode,
)
from appliance.node.source.login import refresh_passwords
from appliance.postgres.config.credentials import Credentials
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.errors import PostgresError
from appliance.status.audit import AskAudit, Audit
from appliance.status.current import CurrentStatus
from appliance.status.local_server import AskChecks, AskOverrides, AskServerLog, HostChecks
from appliance.status.raft import RaftView
from appliance.status.snapshot import HostCheck, LogLine, Logs, NodeSnapshot
from raft import Applied, ConnectionLost, PeerUnreachable, Replica, ReplicaError

if TYPE_CHECKING:
    from appliance.node.diagnostics.sql_metrics import SqlMetrics

LEADER_LOOK_S = 0.05
PROMISE_LIMIT_S = 1.0
REQUEST_LIMIT_S = 5.0
APPLY_LIMIT_S = 1.0
LOAD_LIMIT_S = 4.0


def _index_now(replica: Replica[ClusterState]) -> IndexAnswer:
    barrier = replica.barrier(BARRIER_LIMIT_S).result()
    return IndexAnswer(replica.view().index, "" if isinstance(barrier, Applied) else barrier.reason)


def _takes_effect(request: Request, now: NodeSnapshot, before: NodeSnapshot) -> bool:
    """Return whether the members are still carrying out a change that has no operation to wait for."""
    state, appointment, primary = now.state, now.state.appointment, now.reports.get(now.state.primary or "")
    if isinstance(request, Configure) and loading_config(state, now.reports):
        return True
    if appointment is None or primary is None or primary.age_s > FRESH_S or primary.report.in_recovery is not False:
        return False
    if isinstance(request, Pause | Resume):  # R17.1: until then, the guard's deadline applies as before
        return appointment.unguarded != (state.pause is not None) and bound(state) is None
    declared = now.policy.logical.declared.keys() - before.policy.logical.declared.keys()
    if isinstance(request, Configure) and declared - state.logical_slots.kept.keys():
        return True
    if isinstance(request, Configure) and (mode := now.policy.synchronous_mode) != before.policy.synchronous_mode:
        return not state.settled or state.sync_now.wanted.asynchronous != (mode == "off")
    return False


class PeerHandler:
    """Answers messages from other nodes. Called on the replica's pool threads, one message per call.

    A request that may wait for unreachable members or for the log is returned as a callable to run later. Lease
    renewals (R3) must never queue behind operator requests.
    """

    def __init__(
        self,
        coordinator: Coordinator,
        handler: RequestHandler,
        join_server: JoinServer,
        credentials: Callable[[], Credentials | None],
        failsafe: Failsafe,
        validator: ConfigValidator,
        replica: Replica[ClusterState],
        events: EventLog,
        pause_pooler: Callable[[PausePooler | PauseForRestart], bytes],
        features: Scheduler,
        prepare_metrics: Callable[[str], bytes] | None = None,
        read_audit: Callable[[AskAudit], Audit] = lambda _: Audit(),
        close_backends: Callable[[tuple[int, ...]], bytes] | None = None,
        read_server: Callable[[AskServerLog | AskOverrides], bytes] | None = None,
        check_host: Callable[[], bytes] | None = None,
    ) -> None:
        self._check_host = check_host
        self._read_server = read_server
        self._close_backends = close_backends
        self._read_audit = read_audit
        self._prepare_metrics = prepare_metrics
        self._features = features
        self._pause_pooler = pause_pooler
        self._replica = replica
        self._events = events
        self._validator = validator
        self._coordinator = coordinator
        self._handler = handler
        self._join_server = join_server
        self._credentials = credentials
        self._failsafe = failsafe

    def handle(self, peer: str, payload: bytes) -> bytes | Callable[[], bytes]:  # noqa: C901
        """Handle one message. Raise MessageError, which the sender receives, if it is unreadable or not allowed."""
        match decode(payload):
            case SendReport() as message if message.report.node == peer:
                return encode(self._coordinator.receive(message))
            case OperatorRequest() as request:
                return lambda: encode(self._handler.handle(request))
            case Examine() as other:
                return lambda: encode(self._validator.answer(other))
            case AskIndex():
                return lambda: encode(_index_now(self._replica))
            case AskLog(after):
                return lambda: encode(LogAnswer(self._events.recent(after)))
            case AskAudit() as wanted:
                return lambda: encode(self._read_audit(wanted))
            case AskServerLog() | AskOverrides() as about_server if (read := self._read_server) is not None:
                return lambda: read(about_server)
            case AskChecks() if self._check_host is not None:
                return self._check_host
            case PausePooler() | PauseForRestart() as pause:
                return lambda: self._pause_pooler(pause)
            case CloseBackends(pids) if (close := self._close_backends) is not None:
                return lambda: close(pids)
            case AskCredentials():
                known = self._credentials()
                return encode(CredentialsAnswer(known.to_json() if known is not None else {}))
            case PrepareMetrics(database) if (prepare := self._prepare_metrics) is not None:
                return lambda: prepare(database)
            case AskPromise() as message if message.node == peer:
                return encode(self._failsafe.ask(message).result(PROMISE_LIMIT_S))
            case Admit() | Certify() as question:
                return lambda: encode(self._join_server.answer(question))
            case asked if self._features.accepts(asked):
                return lambda: self._features.answer(peer, asked)
            case other:
                raise MessageError(f"{peer} is not allowed to send this {type(other).__name__} message")


class NodeGateway:
    """The API's interface to its node. Implements appliance.status.snapshot.Gateway."""

    def __init__(
        self,
        config: NodeConfig,
        replica: Replica[ClusterState],
        join_server: JoinServer,
        binaries: Callable[[], Binaries],
        queries: "SqlMetrics | None" = None,
    ) -> None:
        self._config = config
        self._replica = replica
        self._join_server = join_server
        self._binaries = binaries
        self._snapshot: NodeSnapshot | None = None
        self._pool = ThreadPoolExecutor(max_workers=4, thread_name_prefix="operator")
        self._readers = ThreadPoolExecutor(max_workers=2, thread_name_prefix="reader")
        """a separate pool, because unauthenticated reads must not delay operator requests"""
        self._closed = threading.Event()
        self._queries = queries

    def publish(self, snapshot: NodeSnapshot) -> None:
        """Store the latest status snapshot. Called by the control loop only."""
        self._snapshot = snapshot

    def snapshot(self) -> NodeSnapshot:
        """Return the latest status snapshot. There always is one, because the API starts after the first iteration."""
        assert self._snapshot is not None
        return self._snapshot

    def raft(self) -> RaftView:
        return raft_view(self._replica.status())

    def own_metrics(self) -> str:
        if self._queries is None:
            return ""
        return self._queries.text(scope=self._config.cluster, name=self._config.name)

    def answer_checks(self) -> bytes:
        from appliance.status.doctor import checkup

        snapshot = self.snapshot()
        known = checkup(CurrentStatus.at(snapshot, self.now_s()))
        return json.dumps(to_json(HostChecks(snapshot.version, (*known, *self.host())))).encode()

    def host(self) -> tuple[HostCheck, ...]:
        from appliance.node.diagnostics.access_checks import access_checks
        from appliance.node.diagnostics.host_checks import host_checks, ports_check, production_checks, setup_checks
        from appliance.node.diagnostics.recovery_checks import recovery_checks
        from appliance.node.routing.pgbouncer_checks import pgbouncer_checks

        checks = (
            *host_checks(self._replica.status()),
            *setup_checks(self._config, self._binaries()),
            *production_checks(self._config, state=self.snapshot().state),
            *access_checks(self._config, self.snapshot()),
            *recovery_checks(self._config, self.snapshot().state),
            *(pgbouncer_checks(self._config.pgbouncer_dir, pooler.port) if (pooler := self._config.pgbouncer) else ()),
        )
        members = self.snapshot().state.members.values()
        others = {
            m.name: m.postgres for m in members if m.postgres and m.name != self._config.name and not m.maintenance
        }
        return checks if self._config.role is NodeRole.WITNESS else (*checks, ports_check(others))

    def now_s(self) -> float:
        return boottime_s()

    def submit(self, request: OperatorRequest | InviteRequest, limit_s: float) -> Future[OperatorAnswer]:
        if isinstance(request, InviteRequest):
            return self._pool.submit(self._join_server.invite, request, limit_s)
        return self._pool.submit(self._carry_out, request, time.monotonic() + limit_s)

    def logs(self, after: str, limit_s: float) -> Future[Logs]:
        return self._readers.submit(self._collect, after, limit_s)

    def _collect(self, after: str, limit_s: float) -> Logs:
        question, until_s = encode(AskLog(after)), time.monotonic() + limit_s
        others = self._replica.view().state.members.keys() | self._replica.status().members.names
        asked = {name: self._replica.request(name, question, limit_s) for name in sorted(others)}
        lines, silent = list[LogLine](), list[str]()
        for name, answered in asked.items():
            try:
                response = decode(answered.result(max(0.0, until_s - time.monotonic())))
                lines += response.lines if isinstance(response, LogAnswer) else ()
            except (ReplicaError, MessageError, TimeoutError):
                silent.append(name)
        return Logs(tuple(sorted(lines, key=lambda line: line.at)), tuple(silent))

    def fetch(self, member: str, question: object, limit_s: float) -> Future[bytes]:
        return self._replica.request(member, encode(question), limit_s)

    def catch_up(self, limit_s: float) -> Future[str]:
        return self._readers.submit(self._catch_up, time.monotonic() + limit_s)

    def _catch_up(self, until_s: float) -> str:
        """Wait until this node has applied what the Raft leader had applied after a new barrier (R2).

        Return the reason for a failure, or an empty string.
        """
        leader = self._replica.view().leader
        if leader is None:
            return "no Raft leader is known"
        try:
            response = decode(self._replica.request(leader, encode(AskIndex()), until_s - time.monotonic()).result())
        except (ReplicaError, MessageError) as error:
            return f"{leader}: {error}"
        if not isinstance(response, IndexAnswer) or response.problem:
            return f"{leader}: {response.problem if isinstance(response, IndexAnswer) else 'unexpected response'}"
        while self.snapshot().raft.index < response.index:  # responses use the snapshot, not the replica
            if time.monotonic() > until_s or self._closed.wait(LEADER_LOOK_S / 10):
                return f"this node has not applied Raft log entry {response.index} yet"
        return ""

    def close(self) -> None:
        """Abandon requests that are waiting for a Raft leader. They would otherwise delay the exit."""
        self._closed.set()
        for pool in (self._pool, self._readers):
            pool.shutdown(wait=False, cancel_futures=True)

    def _carry_out(self, request: OperatorRequest, until_s: float) -> OperatorAnswer:
        """Forward a request, and wait briefly until the next one would see its effect. A timeout changes no answer."""
        before, answer = self._snapshot, self._forward(request, until_s)
        if answer.outcome != "accepted" or request.dry_run or before is None:
            return answer
        until_s = min(until_s, time.monotonic() + LOAD_LIMIT_S)
        if time.monotonic() < until_s - LEADER_LOOK_S:
            self._catch_up(min(until_s, time.monotonic() + APPLY_LIMIT_S))
        while _takes_effect(request.wish, self.snapshot(), before):
            if time.monotonic() > until_s or self._closed.wait(LEADER_LOOK_S):
                break
        return answer

    def _forward(self, request: OperatorRequest, until_s: float) -> OperatorAnswer:
        """Send a request to the Raft leader. The operation ID makes a retry safe if the leader changes."""
        retry_until_s = until_s - extra_wait_s(request.wish)  # that time is for the Raft leader's work only
        problem, answer, request = "", None, self._completed(request)
        unanswered = ""
        while True:
            leader, left_s = self._replica.view().leader, until_s - time.monotonic()
            late = left_s <= 0 or (time.monotonic() > retry_until_s and bool(leader is None or answer or problem))
            if late or self._closed.is_set():
                if unanswered and not request.dry_run:  # no_quorum would claim that nothing was changed
                    return OperatorAnswer("unknown", request.id, "outcome.unknown", unanswered)
                return answer or self._no_quorum(request, problem or "no Raft leader is known")
            if leader is not None:
                try:
                    answer = self._ask(leader, request, min(left_s, REQUEST_LIMIT_S + extra_wait_s(request.wish)))
                    if answer.outcome != "no_quorum":  # no_quorum also occurs during a leadership transfer
                        return answer
                except PeerUnreachable as error:
                    problem = f"Raft leader {leader} is not reachable: {error}"
                    if isinstance(error, ConnectionLost):
                        unanswered = f"{leader}: {error}"
                except (ReplicaError, MessageError) as error:
                    return OperatorAnswer("unknown", request.id, "outcome.unknown", f"{leader}: {error}")
            self._closed.wait(LEADER_LOOK_S)

    def _no_quorum(self, request: OperatorRequest, problem: str) -> OperatorAnswer:
        peer_problems = sorted(peer.problem for peer in self._replica.status().peers if peer.problem)
        hint = "start the missing nodes, or repair the network"
        message = "; ".join(dict.fromkeys((problem, *peer_problems)))
        return OperatorAnswer("no_quorum", request.id, "quorum.none", message, hint)

    def _completed(self, request: OperatorRequest) -> OperatorRequest:
        """Complete a bootstrap request with the values from this node's node.yml."""
        if not isinstance(request.wish, Bootstrap):
            return request
        config, node = self._config, request.wish.node or self._config.name
        document, problem = config.bootstrap.config, self._bootstrap_problem()
        wish = replace(request.wish, node=node, cluster=config.cluster, document=document, objection=problem)
        return replace(request, wish=replace(wish, tune=config.bootstrap.tune))

    def _bootstrap_problem(self) -> str:
        """Return why the local PostgreSQL rejects the initial configuration, which could not be changed later."""
        if self._replica.view().state.initialised or self._config.role is NodeRole.WITNESS:
            return ""
        try:
            refresh_passwords(self._config)
        except PostgresError as error:
            return str(error)
        try:
            return "; ".join(refused_at_bootstrap(self._binaries(), self._config))
        except PostgresError as error:
            return f"the values of bootstrap.config.postgresql.parameters could not be checked: {error}"

    def _ask(self, leader: str, request: OperatorRequest, limit_s: float) -> OperatorAnswer:
        asked = self._replica.request(leader, encode(request), limit_s)
        await_answer(self._replica, leader, asked)
        answer = decode(asked.result())
        if not isinstance(answer, OperatorAnswer):
            raise MessageError(f"unexpected {type(answer).__name__} response to an operator request")
        return answer
