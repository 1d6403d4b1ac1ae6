"""Assemble the node process from node.yml and run it until a signal arrives or a thread dies.

SIGHUP reloads node.yml (agent/reload.py).
SIGTERM stops the node process and leaves PostgreSQL to the guard. A new node process adopts it within the lease.
SIGINT stops the whole node: a primary switches over, PostgreSQL stops, the lease is released and the guard exits.
"""

import gc
import os
import signal
import socket
import sys
import traceback
from collections import deque
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, TypedDict

import appliance
from appliance import __version__
from appliance.cluster.addresses import split_address
from appliance.cluster.adoption.values import AdoptionPhase
from appliance.cluster.joint.roles import drains
from appliance.cluster.state import ClusterState
from appliance.cluster.values import Member, NodeRole
from appliance.cluster.zones.members import zone_of
from appliance.config.model import NodeConfig
from appliance.frozen import replace
from appliance.guard.client import GuardClient
from appliance.guard.connection import GuardError
from appliance.ha.model.reports import Report
from appliance.ha.model.upgrade import UpgradeSeen
from appliance.node.agent.callbacks import Callbacks
from appliance.node.agent.executor import Executor
from appliance.node.agent.failsafe import Failsafe
from appliance.node.agent.loop import Alarm, ControlLoop, Policies
from appliance.node.agent.password_sync import PasswordSync
from appliance.node.agent.reload import Reloader
from appliance.node.agent.reporter import ANSWER_LIMIT_S, Reporter
from appliance.node.agent.site_lease import SiteLease
from appliance.node.api_loader import ApiLoader
from appliance.node.audit.log import AuditLog
from appliance.node.diagnostics import local_server
from appliance.node.diagnostics.config_validator import ConfigValidator
from appliance.node.diagnostics.metrics_role import MetricsRole
from appliance.node.diagnostics.stall_history import StallHistory
from appliance.node.diagnostics.stall_watch import StallWatch
from appliance.node.diagnostics.threads import ThreadWatch
from appliance.node.features.scheduler import Scheduler
from appliance.node.features.service import LinkConnection, Node
from appliance.node.gateway import NodeGateway, PeerHandler
from appliance.node.health.checker import Checker
from appliance.node.health.watch import HealthWatch
from appliance.node.instance import watchdog
from appliance.node.instance.manager import LocalPostgres
from appliance.node.instance.observer import Observer
from appliance.node.instance.pending_actions import PendingActions
from appliance.node.instance.probe_client import ProbeClient
from appliance.node.instance.space_keeper import SpaceKeeper
from appliance.node.instance.upgrade_steps import UpgradeSteps
from appliance.node.instance.witness import NoGuard, NoPostgres
from appliance.node.leader.coordinator import Coordinator
from appliance.node.leader.event_notifier import EventNotifier
from appliance.node.leader.request_handler import RequestHandler
from appliance.node.membership.join_server import JoinServer
from appliance.node.routing.drain import SessionDrain
from appliance.node.routing.router import Router
from appliance.node.routing.vip import VirtualIp
from appliance.node.runtime.checked_replica import CheckedReplica
from appliance.node.runtime.clock import boottime_s
from appliance.node.runtime.cluster_access import ClusterAccess
from appliance.node.runtime.defect_log import contained
from appliance.node.runtime.event_log import EventLog
from appliance.node.runtime.hooks import Hook
from appliance.node.runtime.local_state import NotesError
from appliance.node.runtime.log_writer import LogWriter
from appliance.node.runtime.pinned_sources import PinnedSources
from appliance.node.runtime.priority import Priorities
from appliance.node.runtime.privileges import PrivilegeError
from appliance.node.runtime.rpc import AnnounceKey, Renew, ReportAnswer, decode
from appliance.node.runtime.state_machine import ClusterMachine
from appliance.node.runtime.systemd import notify
from appliance.node.shutdown import Shutdown, announce_restart, stop_everything
from appliance.node.startup import (
    StartError,
    api_token,
    find_programs,
    give_privileges_up,
    make_directories,
    open_notes,
    starting,
)
from appliance.node.tls.membership import MemberKeys
from appliance.node.tls.renewal import Renewal
from appliance.node.tls.replica import replica_tls
from appliance.node.tls.server_certificate import ServerCertificate
from appliance.postgres.client.monitor import Monitor
from appliance.postgres.util.environment import configure_variables, hide_libpq_variables
from appliance.postgres.util.errors import PostgresError
from appliance.status.audit import AuditRecord
from appliance.status.snapshot import NodeSnapshot
from raft import (
    Event,
    Failed,
    LeaderChanged,
    ListenError,
    MembersChanged,
    PeerKey,
    PeerRefused,
    ReplicaConfig,
    ReplicaError,
    StateApplied,
)

if TYPE_CHECKING:
    from appliance.api.server import ApiServer
    from appliance.node.diagnostics.sql_metrics import SqlMetrics

FAILED = 1
API_STOP_LIMIT_S = 2.0
LOG_LIMIT_S = 0.5
"""Time allowed for flushing the log at exit. Short, because a restarted node cannot renew its lease until then."""
STDERR = 2
HEARTBEAT_SHARE = 0.3
"""Raft heartbeat interval as a share of the shortest election timeout, so that three heartbeats fit into it.

Every heartbeat costs CPU time on every node. Log entries and barriers do not wait for one.
"""


class Timings(TypedDict):
    """The timing fields of a ReplicaConfig."""

    election_min_s: float
    election_max_s: float
    heartbeat_s: float


def timings(election_timeout: tuple[float, float]) -> Timings:
    """Derive the Raft timings from the shortest and longest election timeout, in seconds."""
    shortest_s, longest_s = election_timeout
    return {
        "election_min_s": shortest_s,
        "election_max_s": longest_s,
        "heartbeat_s": HEARTBEAT_SHARE * shortest_s,
    }


def run(config: NodeConfig, path: Path) -> int:
    """Run a node. Return 0 after a requested stop, or 1 after a failure, with the reason on stderr."""
    hide_libpq_variables()
    try:
        configure_variables(config.postgresql.environment)
        priorities = Priorities()
        vips = give_privileges_up(config, priorities)
        make_directories(config)
        with starting(config):
            node = _Node(config, path, vips, priorities)
        return node.run()
    except (PrivilegeError, StartError, NotesError, ReplicaError, GuardError, PostgresError) as error:
        _print_error(str(error))
        return FAILED
    except Exception as error:  # noqa: BLE001  the interpreter's own traceback could block on a full stderr pipe
        _print_error("".join(traceback.format_exception(error)).rstrip())
        return FAILED


def _print_error(reason: str) -> None:
    """Write the reason to stderr, without letting a stalled reader block the exit."""
    writer = LogWriter(STDERR)
    writer.put(f"appliance: {reason}")
    writer.close(LOG_LIMIT_S)


def member_of(config: NodeConfig) -> Member:
    """Return the member record that this node announces to the cluster."""
    return Member(
        name=config.name,
        role=config.role,
        raft=config.raft_address,
        api_url=config.api_url,
        postgres=config.postgres_address,
        tags=config.tags.announced,
    )


def _probe_of(config: NodeConfig) -> ProbeClient | None:
    """Create the probe client. Its process starts with the first observation."""
    if config.role is NodeRole.WITNESS:
        return None
    section = config.postgresql
    return ProbeClient(section.data_dir, section.socket, config.state_dir, config.raft.dir)


class _Node:
    def __init__(self, config: NodeConfig, path: Path, vips: dict[str, VirtualIp], priorities: Priorities) -> None:
        self._config, self._priorities = config, priorities
        self._helpers = tuple(vip.pid for vip in vips.values())
        self._hung_up = False
        self._events = EventLog(config.name, config.log.level, config.log.format)
        self._audit = AuditLog(config.name, config.state_dir, self._events)
        self._threads = ThreadWatch(self._events)
        self._threads.install()
        self._alarm, answers = Alarm(), Alarm()
        self._stop_signal = 0
        self._interrupts = 0
        self._certificate_problem = ""
        self._failure = ""
        self._heard = deque[Event]()
        self._binaries = find_programs(config)
        self._notes = open_notes(config)
        make_guard, make_local = (
            (NoGuard, NoPostgres) if config.role is NodeRole.WITNESS else (GuardClient, LocalPostgres)
        )
        self._guard = make_guard(config.state_dir / "guard")
        self._replica = CheckedReplica(
            ReplicaConfig(
                cluster=config.cluster,
                name=config.name,
                directory=config.raft.dir,
                listen=config.raft.listen,
                members={**config.members, config.name: config.raft_address},
                tls=replica_tls(config.tls),
                **timings(config.raft.election_timeout),
            ),
            ClusterMachine(),
            on_event=self._on_raft_event,
            on_request=self._on_request,
            on_join=self._on_join,
            on_link=self._on_link,
            key_problem=self._key_problem,
        )
        self._keys: MemberKeys | None = None
        self._renewal: Renewal | None = None
        if config.tls is not None:
            host = split_address(config.postgres_address)[0] if config.postgres_address else ""
            self._keys = MemberKeys(config, config.tls, self._replica)
            self._renewal = Renewal(
                config.tls, self._on_certificate_renewed, host, self._keys.issuers, config.postgresql.client_ca
            )
        self._join_server = JoinServer(config, self._replica)
        wake = self._alarm.ring
        self._policies = policies = Policies()
        self._coordinator = Coordinator(self._replica, wake, self._log_plan)
        handler = RequestHandler(self._replica, self._coordinator.reports, config.raft.election_timeout[1])
        monitor = Monitor(config.postgresql.socket_dir, config.postgresql.port)
        try:
            local = make_local(config, self._binaries, self._guard, monitor)
        except ValueError as error:
            raise StartError(f"{config.credentials_file}: {error}; copy it from another node") from error
        failsafe = Failsafe(config.name, self._replica, self._notes, wake)
        self._local = local
        self._site_lease = site_lease = SiteLease(config, self._replica.view)
        cluster, reports = ClusterAccess(self._replica), self._coordinator.reports
        self._features = Scheduler(
            Node(config, self._events, cluster, local, site_lease, wake, reports, handler.handle, self._audit.record)
        )
        self._coordinator.linked, handler.linked = site_lease.planned, site_lease.linked
        handler.serving = self._features.serving
        self._upgrade = UpgradeSteps(config, self._features.call, self._events, wake)
        self._validator = validator = ConfigValidator(config, self._binaries, lambda: local.desired.parameters)
        self._router = Router(config, vips, self._binaries, self._replica, self._events)
        self._session_drain = SessionDrain(config, self._events, wake)
        self._server_certificate: ServerCertificate | None = None
        if config.tls is not None and config.tls.server_ca is not None:
            self._server_certificate = ServerCertificate(
                config, config.tls, self._router.pooler_tls_problem, self._on_server_certificate
            )
        self._passwords = PasswordSync(local, self._replica, self._events)
        self._metrics_role = MetricsRole(config.postgresql.socket_dir, config.postgresql.port, cluster)
        self._peer_handler = PeerHandler(
            self._coordinator,
            handler,
            self._join_server,
            lambda: local.passwords.credentials,
            failsafe,
            validator,
            self._replica,
            self._events,
            self._router.pause,
            self._features,
            self._metrics_role.answer,
            self._audit.read,
            self._session_drain.close,
            lambda asked: local_server.answer(config, local.log_file, local.desired.parameters, asked),
        )
        self._gateway = NodeGateway(config, self._replica, self._join_server, self._binaries)
        self._notifier = EventNotifier(config.cluster, config.webhooks, self._replica, self._events)
        self._gateway.queries = self._sql_metrics()
        callbacks = config.postgresql.callbacks
        self._callbacks = Callbacks(
            callbacks.programs, config.cluster, callbacks.timeout, self._events, callbacks.primary_role
        )
        self._token, self._began = api_token(config.http.token_file), False
        self._api = ApiLoader(self._make_api, wake)
        self._pending_actions = pending_actions = PendingActions()
        self._probe = _probe_of(config)
        self._reporter = Reporter(self._replica, answers.ring, max(ANSWER_LIMIT_S, config.raft.election_timeout[1]))
        self._stall_history = StallHistory(config.state_dir)
        self._stall_watch = StallWatch(self._stall_history.add)
        self._reporter.on_answer = self._on_answer
        hook = (config.postgresql.pre_promote or ("",))[0]
        observer = Observer(member_of(config), local, pending_actions, watchdog.section_of(config), self._probe, hook)
        observer.upgrade, observer.linked = self._observe_upgrade, site_lease.observe
        hooks = self._hook(config.postgresql.pre_promote), self._hook(config.postgresql.before_stop)
        self._reread = Reloader(path, config, local, observer, self._events, wake)
        executor = Executor(
            config.name,
            self._replica,
            local,
            self._guard,
            self._notes,
            pending_actions,
            self._events,
            wake,
            *hooks,
            reread=self._reread.ask,
            drained=self._drained,
        )
        self._loop = ControlLoop(
            config,
            replica=self._replica,
            guard=self._guard,
            local=local,
            notes=self._notes,
            observer=observer,
            executor=executor,
            reporter=self._reporter,
            failsafe=failsafe,
            coordinator=self._coordinator,
            policies=policies,
            alarm=self._alarm,
            answers=answers,
            events=self._events,
            publish=self._show,
            certificate=lambda: None if self._renewal is None else self._renewal.seen,
            amend=self._amend,
            lease_limit_s=site_lease.limit_s,
        )
        self._loop.on_renewal = self._route_clients
        self._loop.on_repeat = self._show_again
        if config.role is not NodeRole.WITNESS:
            observer.health = HealthWatch(Checker(config, monitor, local.log_file), self._loop.defects.record)
        handler.on_defect = self._loop.defects.record
        self._space = SpaceKeeper(config, self._events, self._loop.defects.record)
        self._state: ClusterState | None = None

    def _observe_upgrade(self, state: ClusterState) -> UpgradeSeen | None:
        seen, binaries = self._upgrade.observe(), self._upgrade.programs(state, self._binaries)
        if binaries is not self._binaries:
            self._binaries = self._validator.binaries = self._gateway.binaries = binaries
            for part in (self._local, self._router):
                part.use(binaries)
        own = state.upgrade
        subscribes = bool(own and own.current and own.current.running and own.plan.kept == self._config.name)
        return seen and replace(seen, subscribes=subscribes, drained=state.catches_up and self._drained(state))

    def _drained(self, state: ClusterState) -> bool:
        """Pause the members' poolers and the routers at the same time, and close the clients that no pause holds."""
        paused = all((self._router.drained(state), not self._features.delays_stop(state)))
        return self._session_drain.drained(state, paused=paused) and paused

    def _on_answer(self, sent: Report, answer: ReportAnswer, asked_s: float) -> None:
        state = self._replica.view().state
        self._stall_watch.observe_answer(state, self._policies.of(state), sent, answer, asked_s, boottime_s())

    def _amend(self, report: Report) -> Report:
        self._stall_watch.observe_disks(report.storage, self._replica.take_longest_sync_s())
        if alerts := (*self._notifier.alerts, *self._threads.alerts, *self._audit.alerts, *self._passwords.alerts):
            report = replace(report, alerts=(*report.alerts, *alerts))
        if any(map(zone_of, self._replica.view().state.members.values())):
            report = replace(report, peers=frozenset(p.name for p in self._replica.status().peers if p.connected))
        if self._server_certificate is not None:
            report = replace(report, server_certificate=self._server_certificate.seen)
        with contained("Router", self._loop.defects.record):
            report = self._router.amend(report)
        stalls = self._stall_history.longest()
        return replace(self._features.amend(report), passwords_at=self._passwords.rotated_at, stalls=stalls)

    def _sql_metrics(self) -> "SqlMetrics | None":
        section, file = self._config.postgresql, self._config.http.queries
        if file is None or self._config.role is NodeRole.WITNESS:
            return None
        from appliance.node.diagnostics.sql_metrics import SqlMetrics

        return SqlMetrics(
            file,
            section.socket_dir,
            section.port,
            self._role,
            self._on_query_failed,
            self._metrics_role.request,
            self._role_passwords,
        )

    def _role_passwords(self) -> dict[str, str]:
        credentials = self._local.passwords.credentials
        application = self._config.bootstrap.application
        return {} if credentials is None else credentials.by_role(application.user if application else None)

    def _on_query_failed(self, query: str, problem: str) -> None:
        self._events.emit("metrics.failed", "warning", query=query, problem=problem)

    def _role(self) -> str:
        """Return PostgreSQL's role at the last observation, or an empty string if it is unknown."""
        instance = self._gateway.published().seen.instance if self._began else None
        return "" if instance is None else "standby" if instance.in_recovery else "primary"

    def _hook(self, program: tuple[str, ...] | None) -> Hook:
        return Hook(program or (), self._config.postgresql.callbacks.timeout, self._events.emit)

    def run(self) -> int:
        for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
            signal.signal(number, self._on_signal)
        self._loop.find_guard()
        if self._renewal is not None:
            self._renewal.start()
        if self._server_certificate is not None:
            self._server_certificate.start()
        try:
            self._replica.start()
        except ListenError as error:
            raise StartError(f"raft.listen: {error}") from error
        try:
            with starting(self._config):
                self._begin()
            self._run_loop()
            return self._end()
        finally:
            self._api.stop(API_STOP_LIMIT_S)
            self._gateway.close()
            self._notifier.stop()
            self._features.stop()
            self._upgrade.remove_scratch()
            if self._gateway.queries is not None:
                self._gateway.queries.stop()
            for thread in (self._renewal, self._keys.binder if self._keys else None, self._server_certificate):
                if thread is not None:
                    thread.stop()
            self._replica.stop()
            if self._stop_signal == signal.SIGINT:
                self._features.kill_leftovers(adoptable=True)
                self._local.jobs.kill_all()
            self._guard.close()
            if self._probe is not None:
                self._probe.close()
            self._audit.close(LOG_LIMIT_S)
            self._events.close(LOG_LIMIT_S)

    def _begin(self) -> None:
        if self._keys is not None:
            self._keys.binder.start()
        self._notifier.start()
        if self._gateway.queries is not None:
            self._gateway.queries.start()
        self._features.kill_leftovers()
        self._upgrade.remove_scratch()
        self._loop.adopt()
        self._loop.step()

    def _show(self, shown: NodeSnapshot) -> None:
        step, self._pending_actions.upgrade_step = self._pending_actions.upgrade_step, None
        if step is not None:
            self._upgrade.start(step, shown.state)
        with contained("Priorities", self._loop.defects.record):
            self._priorities.follow(self._loop.processes(shown.seen, self._helpers))
        self._route_clients(shown)
        if self._server_certificate is not None:
            self._server_certificate.snapshot = shown
        self._site_lease.policy = shown.policy
        self._features.step(shown)
        if self._renewal is not None:
            self._renewal.see(shown)
        for part in (self._passwords, self._callbacks, self._space):
            with contained(type(part).__name__, self._loop.defects.record):
                part.see(shown)
        self._start_api(shown)

    def _show_again(self, snapshot: NodeSnapshot) -> None:
        """Pass on a snapshot in which only the ages and the members' statistics are new."""
        self._route_clients(snapshot)
        if self._server_certificate is not None:
            self._server_certificate.snapshot = snapshot
        self._features.repeat(snapshot)
        self._start_api(snapshot)

    def _start_api(self, snapshot: NodeSnapshot) -> None:
        lease = snapshot.seen.lease
        self._api.start(snapshot.taken_s, renewing=lease is not None and lease.adopted)

    def _route_clients(self, snapshot: NodeSnapshot) -> None:
        self._router.see(snapshot)
        self._session_drain.see(snapshot)
        state = snapshot.state
        if state.primary == snapshot.node and (drains(state) or state.catches_up):  # clients leave without a stop
            self._drained(state)
        self._gateway.publish(snapshot)

    def _make_api(self) -> "ApiServer":
        sys.meta_path.insert(0, PinnedSources(Path(appliance.__file__).parent, skipped=("cli", "managers")))
        from appliance.api.http.auth import Admission
        from appliance.api.http.tls import Encryption
        from appliance.api.server import ApiServer

        http, tls, served = self._config.http, self._config.tls, self._config.server_tls
        encryption = Encryption(served.cert, served.key, tls.ca) if http.tls and tls and served else None
        admission = Admission(http.open, http.rate_limit, http.allowlist, http.allowlist_include_members)
        return ApiServer(
            self._gateway,
            http.listen,
            http.socket,
            self._token,
            encryption,
            admission,
            self._may_listen,
            self._audit.record,
        )

    def _may_listen(self) -> bool | None:
        """Return None for the usual start. In an adoption, Patroni keeps the HTTP port until it is being released."""
        state, section = self._replica.view().state, self._config.adopt
        if section is None or section.source != "patroni" or (state.initialised and state.adoption is None):
            return None
        return state.adoption is not None and state.adoption.phase is not AdoptionPhase.UNDONE

    def _announce_ready(self) -> None:
        self._began = True
        # Everything loaded so far is permanent. A full collection over it would stop all threads, including Raft's, for
        # 75 ms.
        gc.freeze()
        self._events.emit(
            "node.began", version=__version__, postgresql=self._binaries.version, uid=os.geteuid(), pid=os.getpid()
        )
        if self._renewal is None:
            self._events.emit(
                "raft.unencrypted", "warning", hint="Raft traffic is unencrypted; see `appliance certs --help`"
            )
        notify("READY=1", f"MAINPID={os.getpid()}")

    def _run_loop(self) -> None:
        """Run the control loop until a signal arrives or a thread exits unexpectedly."""
        while not (self._stop_signal or self._failure or self._router.failure):
            self._round()
            if self._hung_up:
                self._hung_up, shown = False, self._gateway.published()
                self._reread.ask(shown.taken_s, shown.state, shown.policy)
            if self._reread.has_result:
                self._reread.take()
                self._alarm.ring()
            if self._api.serves and not self._began:
                self._announce_ready()
            if self._api.problem or self._api.ended:
                self._failure = self._api.problem or "the HTTP API thread exited unexpectedly"
            if self._renewal is not None and not self._renewal.alive:
                self._failure = "the certificate renewal thread exited unexpectedly"
            self._log_certificate_problem()

    def _round(self) -> None:
        try:
            self._loop.wait(self._loop.step())
            self._log_raft_events()
        except Exception as error:
            self._events.emit("loop.failed", "error", error=f"{type(error).__name__}: {error}")
            raise
        notify("WATCHDOG=1")

    def _end(self) -> int:
        if not (self._stop_signal or self._failure):  # only the router failed, which does not justify a failover
            announce_restart(self._ending())
            self._failure = self._router.failure
        if self._failure:
            _print_error(self._failure)
            return FAILED
        notify("STOPPING=1")
        if self._stop_signal == signal.SIGINT and not self._loop.leaves_server():
            stop_everything(self._ending())
            self._router.leave(lambda: self._interrupts > 1)
        else:
            announce_restart(self._ending())
        self._events.emit("node.stopped", signal=signal.Signals(self._stop_signal).name)
        return 0

    def _ending(self) -> Shutdown:
        return Shutdown(
            me=self._config.name,
            loop=self._loop,
            replica=self._replica,
            guard=self._guard,
            notes=self._notes,
            events=self._events,
            ask=self._gateway.submit,
            go_on=self._round,
            pooler_paused=lambda: self._router.awaits_primary,
            hurried=lambda: self._interrupts > 1 or bool(self._failure),
            draining=lambda: not self._drained(self._replica.view().state),
        )

    def _on_signal(self, number: int, _frame: object) -> None:
        """Record the signal. After a SIGINT, a later SIGTERM does not cancel the full shutdown."""
        if number == signal.SIGINT:
            self._interrupts += 1
        if number == signal.SIGHUP:
            self._hung_up = True
        elif self._stop_signal != signal.SIGINT:
            self._stop_signal = number
        self._alarm.ring()

    def _on_raft_event(self, event: Event) -> None:
        """Queue the event and wake the loop. This runs on the Raft thread, where blocking would stall consensus."""
        match event:
            case StateApplied():
                # Refused commands and a new leader's first entry are applied too. Wake the loop only for a new state.
                state = self._replica.view().state
                if state is not self._state:
                    self._state = state
                    self._alarm.ring()
            case Failed(reason):
                self._failure = f"raft: {reason}"
                self._heard.append(event)
                self._alarm.ring()
            case LeaderChanged() | PeerRefused() | MembersChanged():
                self._heard.append(event)
                self._alarm.ring()

    def _log_raft_events(self) -> None:
        while self._heard:
            match self._heard.popleft():
                case LeaderChanged(leader, term):
                    self._events.emit("raft.leader_changed", leader=leader, term=term)
                case PeerRefused(peer, reason):
                    self._events.emit("peer.refused", "warning", peer=peer, reason=reason)
                    self._audit.record(
                        AuditRecord(
                            f"Raft peer {peer}", "connect", "denied", details={"reason": reason}, identified=False
                        )
                    )
                case MembersChanged(members):
                    voters, learners = sorted(members.voters), sorted(members.learners)
                    self._events.emit("raft.members_changed", voters=voters, learners=learners)
                case Failed(reason):
                    self._events.emit("raft.failed", "error", reason=reason)
                case StateApplied():
                    pass  # the control loop reads the state itself

    def _on_certificate_renewed(self, expires_at: str) -> None:
        """Log the renewal. Called on the certificate thread."""
        self._events.emit("certificate.renewed", expires_at=expires_at)

    def _on_server_certificate(self, expires_at: str) -> None:
        self._events.emit("certificate.loaded", expires_at=expires_at)

    def _log_certificate_problem(self) -> None:
        """Log a certificate problem when it appears or changes."""
        seen = None if self._renewal is None else self._renewal.seen
        problem = "" if seen is None else seen.problem
        if problem and seen is not None and problem != self._certificate_problem:
            self._events.emit("certificate.problem", "warning" if seen.usable else "error", problem=problem)
        self._certificate_problem = problem

    def _on_join(self, name: str, question: bytes) -> bytes:
        if self._keys is not None and isinstance(request := decode(question), AnnounceKey | Renew):
            return self._keys.answer(name, request)
        return self._join_server.join(name, question)

    def _key_problem(self, peer: PeerKey) -> str:
        return "" if self._keys is None else self._keys.problem(peer)

    def _on_link(self, connection: socket.socket) -> None:
        try:
            self._features.call(LinkConnection(connection))
        except Exception:  # noqa: BLE001  the scheduler has reported it
            connection.close()

    def _on_request(self, peer: str, payload: bytes) -> bytes | Callable[[], bytes]:
        """Handle a peer's request. Called on the replica's pool threads."""
        return self._peer_handler.handle(peer, payload)

    def _log_plan(self, event: str, rule: str, because: str) -> None:
        self._events.emit(event, rule=rule, because=because)
