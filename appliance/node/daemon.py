"""Assemble the node process from node.yml and run it until a signal arrives or a thread dies.

SIGHUP reloads node.yml (agent/reload.py).
SIGTERM stops the node process and leaves PostgreSQL to the guard. A new node process adopts it within the lease.
SIGINT stops the whole node: a primary switches over, PostgreSQL stops, the lease is released and the guard exits.
A second SIGINT skips the waits of that shutdown, and kills PostgreSQL if it still runs.

The process exits with code 1 if the control loop fails, a VIP helper exits, or the thread of Raft, the API, the
certificates or the pooler stops. PostgreSQL then stays with the guard, as after SIGTERM.
"""

import gc
import os
import signal
import socket
import traceback
from collections.abc import Callable
from pathlib import Path
from typing import TypedDict

from appliance import __version__
from appliance.cluster.config import Policy
from appliance.cluster.state import ClusterState
from appliance.cluster.values import Member, NodeRole
from appliance.config.model import NodeConfig
from appliance.config.tls import TlsSection
from appliance.guard.client import GuardClient
from appliance.guard.connection import GuardError
from appliance.node.agent.callbacks import Callbacks
from appliance.node.agent.decision_log import DecisionLog
from appliance.node.agent.executor import Executor
from appliance.node.agent.failsafe import Failsafe
from appliance.node.agent.lease_keeper import LeaseKeeper
from appliance.node.agent.loop import ControlLoop
from appliance.node.agent.password_sync import PasswordSync
from appliance.node.agent.policies import Policies
from appliance.node.agent.raft_events import RaftEvents
from appliance.node.agent.reload import Reloader
from appliance.node.agent.renewer import Renewer
from appliance.node.agent.report import ReportBuilder
from appliance.node.agent.reporter import ANSWER_LIMIT_S, Reporter
from appliance.node.agent.shutdown_intent import ShutdownIntent
from appliance.node.agent.site_lease import SiteLease
from appliance.node.agent.snapshots import Snapshots
from appliance.node.agent.upgrade_watch import UpgradeWatch
from appliance.node.agent.wakeups import Wakeups
from appliance.node.api_loader import ApiLoader, make_server
from appliance.node.audit.log import AuditLog
from appliance.node.clients import Clients
from appliance.node.diagnostics import local_server
from appliance.node.diagnostics.config_validator import ConfigValidator
from appliance.node.diagnostics.custom_metrics import MetricsRole, custom_metrics
from appliance.node.diagnostics.stall_history import StallHistory
from appliance.node.diagnostics.threads import ThreadWatch
from appliance.node.features.scheduler import Scheduler
from appliance.node.features.service import LinkConnection, Node, Service
from appliance.node.gateway import NodeGateway, PeerHandler
from appliance.node.health.checker import Checker
from appliance.node.health.watch import HealthWatch
from appliance.node.instance import watchdog
from appliance.node.instance.manager import LocalPostgres
from appliance.node.instance.observer import Observer
from appliance.node.instance.pending_actions import PendingActions
from appliance.node.instance.probe_client import ProbeClient
from appliance.node.instance.reader import Reader
from appliance.node.instance.space_keeper import SpaceKeeper
from appliance.node.instance.upgrade_steps import UpgradeSteps
from appliance.node.instance.witness import NoGuard, NoPostgres
from appliance.node.leader.coordinator import Coordinator
from appliance.node.leader.event_notifier import EventNotifier
from appliance.node.leader.request_handler import RequestHandler
from appliance.node.membership.join_server import JoinServer
from appliance.node.report_additions import ReportAdditions
from appliance.node.routing.drain import SessionDrain
from appliance.node.routing.router import Router
from appliance.node.routing.targets import drain_timeout_s
from appliance.node.routing.vip import VirtualIp
from appliance.node.runtime.checked_replica import CheckedReplica
from appliance.node.runtime.cluster_access import ClusterAccess
from appliance.node.runtime.defect_log import DefectLog
from appliance.node.runtime.event_log import EventLog
from appliance.node.runtime.hooks import Hook
from appliance.node.runtime.local_state import NotesError
from appliance.node.runtime.log_writer import LogWriter
from appliance.node.runtime.priority import Priorities
from appliance.node.runtime.privileges import PrivilegeError
from appliance.node.runtime.signals import Signals
from appliance.node.runtime.state_machine import ClusterMachine
from appliance.node.runtime.systemd import notify
from appliance.node.shutdown import Shutdown, StopControl, announce_restart, stop_everything
from appliance.node.startup import (
    StartError,
    api_token,
    find_programs,
    give_privileges_up,
    make_directories,
    open_notes,
    outdated_members_problem,
    starting,
)
from appliance.node.subscribers import Subscribers
from appliance.node.tls.node_certificates import NodeCertificates
from appliance.postgres.client.monitor import Monitor
from appliance.postgres.config.credentials import Credentials
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.environment import configure_variables, hide_libpq_variables
from appliance.postgres.util.errors import PostgresError
from appliance.status.snapshot import NodeSnapshot
from raft import (
    ListenError,
    PeerKey,
    ReplicaConfig,
    ReplicaError,
    Tls,
)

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


def replica_tls(section: TlsSection | None) -> Tls | None:
    return None if section is None else Tls(section.ca, section.cert, section.key, required=section.required)


def _replica_config(config: NodeConfig) -> ReplicaConfig:
    return ReplicaConfig(
        cluster=config.cluster,
        name=config.name,
        directory=config.raft.dir,
        listen=config.raft.listen,
        members={**config.members, config.name: config.raft_address},
        tls=replica_tls(config.tls),
        **timings(config.raft.election_timeout),
    )


def _local_postgres(config: NodeConfig, binaries: Binaries, guard: GuardClient, monitor: Monitor) -> LocalPostgres:
    kind = NoPostgres if config.role is NodeRole.WITNESS else LocalPostgres
    try:
        return kind(config, binaries, guard, monitor)
    except ValueError as error:
        raise StartError(f"{config.credentials_file}: {error}; copy it from another node") from error


class _Node:
    """The constructor builds each part from earlier ones, and starts no work. `run` starts and stops them."""

    def __init__(self, config: NodeConfig, path: Path, vips: dict[str, VirtualIp], priorities: Priorities) -> None:
        self._config = config
        self._is_ready = False

        # Logs, and the ways to wake the control loop.
        self._events = events = EventLog(config.name, config.log.level, config.log.format)
        self._audit = AuditLog(config.name, config.state_dir, events)
        self._defects = DefectLog(events)
        self._threads = ThreadWatch(events)
        self._threads.install()
        self._wakeups = Wakeups()
        self._wake = wake = self._wakeups.wake
        self._signals = Signals(wake)

        # The Raft replica, which holds the cluster state.
        binaries = find_programs(config)
        self._notes = open_notes(config)
        self._raft_events = RaftEvents(self._state, events, self._audit, wake)
        self._replica = replica = CheckedReplica(
            _replica_config(config),
            ClusterMachine(),
            on_event=self._raft_events.receive,
            on_request=self._on_request,
            on_join=self._on_join,
            on_link=self._on_link,
            key_problem=self._key_problem,
        )
        self._cluster = ClusterAccess(replica)
        self._policies = Policies()
        self._site_lease = SiteLease(config, replica.view)
        self._failsafe = Failsafe(config.name, replica, self._notes, wake)

        # This host's PostgreSQL. The guard is its parent process, and the probe is a process that tests its disks.
        is_witness = config.role is NodeRole.WITNESS  # it only votes in Raft, and has no PostgreSQL
        self._guard = (NoGuard if is_witness else GuardClient)(config.state_dir / "guard")
        monitor = Monitor(config.postgresql.socket_dir, config.postgresql.port)
        self._local = _local_postgres(config, binaries, self._guard, monitor)
        self._probe: ProbeClient | None = None
        self._health: HealthWatch | None = None
        if not is_witness:
            self._probe = ProbeClient(
                config.postgresql.data_dir, config.postgresql.socket, config.state_dir, config.raft.dir
            )
            self._health = HealthWatch(Checker(config, monitor, self._local.log), self._defects.record)
        self._pending_actions = PendingActions()
        self._passwords = PasswordSync(self._local, replica, events)

        # Each builder uses the parts above, and those of the builders before it.
        self._build_leader_and_features(config, events)
        self._build_endpoints(config, events, vips, binaries)
        self._build_observing_and_reporting(config, events, path)
        self._build_loop(config, events, vips, priorities)

    def _build_leader_and_features(self, config: NodeConfig, events: EventLog) -> None:
        # The Raft leader's work. Every node has these parts, because any voter can become the leader.
        self._coordinator = Coordinator(
            self._replica, self._wake, self._log_plan, self._site_lease.planned, self._defects.record
        )
        self._requests = RequestHandler(
            self._replica,
            self._coordinator.reports,
            config.raft.election_timeout[1],
            serving=self._serving,
            linked=self._site_lease.linked,
            on_defect=self._defects.record,
        )
        self._join_server = JoinServer(config, self._replica)
        self._notifier = EventNotifier(config.cluster, config.webhooks, self._replica, events)

        # Optional features, such as backups. Each is imported when it is first needed.
        self._features = Scheduler(
            Node(
                config,
                events,
                self._cluster,
                self._local,
                self._site_lease,
                self._wake,
                self._coordinator.reports,
                self._requests.handle,
                self._audit.record,
            )
        )
        self._upgrade = UpgradeSteps(config, self._features.call, events, self._wake)

    def _build_endpoints(
        self, config: NodeConfig, events: EventLog, vips: dict[str, VirtualIp], binaries: Binaries
    ) -> None:
        # The HTTP API, and the routing of clients.
        metrics_role = MetricsRole(config.postgresql.socket_dir, config.postgresql.port, self._cluster)
        self._queries = custom_metrics(config, metrics_role, events, self._snapshot, self._credentials)
        self._gateway = NodeGateway(
            config, self._replica, self._join_server, lambda: self._local.binaries, self._queries
        )
        token = api_token(config.http.token_file)
        self._api = ApiLoader(
            lambda: make_server(config, self._gateway, token, self._state, self._audit.record), self._wake
        )
        self._router = Router(config, vips, binaries, self._replica, events)
        sessions = SessionDrain(config, events, self._wake)
        self._clients = Clients(self._router, sessions, self._features, self._gateway)

        # Requests from other nodes.
        self._certificates = NodeCertificates(config, self._replica, events, self._router.pooler_tls_problem)
        self._peers = PeerHandler(
            coordinator=self._coordinator,
            handler=self._requests,
            join_server=self._join_server,
            credentials=self._credentials,
            failsafe=self._failsafe,
            validator=ConfigValidator(config, lambda: self._local.binaries, lambda: self._local.desired.parameters),
            replica=self._replica,
            events=events,
            pause_pooler=self._router.pause,
            features=self._features,
            prepare_metrics=metrics_role.answer,
            read_audit=self._audit.read,
            close_backends=sessions.close,
            read_server=lambda asked: local_server.answer(
                config, self._local.log_file, self._local.desired.parameters, asked
            ),
            check_host=self._gateway.answer_checks,
        )

    def _build_observing_and_reporting(self, config: NodeConfig, events: EventLog, path: Path) -> None:
        # The control loop: observing.
        reader = Reader(
            config.name,
            self._local,
            self._pending_actions,
            watchdog.section_of(config),
            self._probe,
            pre_promote=config.postgresql.pre_promote[0] if config.postgresql.pre_promote else "",
            upgrade=UpgradeWatch(self._upgrade, self._local, self._router, self._clients.drained).observe,
            linked=self._site_lease.observe,
            health=self._health,
        )
        self._observer = Observer(member_of(config), reader, self._local.desired, self._pending_actions)
        self._reloader = Reloader(path, config, self._local, self._observer, events, self._wake)

        # The control loop: reporting, which also renews the lease.
        additions = ReportAdditions(
            setup=config.setup,
            replica=self._replica,
            policy=self._policy,
            defects=self._defects,
            alerting=(self._notifier, self._threads, self._audit, self._passwords),
            certificates=self._certificates,
            router=self._router,
            features=self._features,
            passwords=self._passwords,
            stall_history=StallHistory(config.state_dir),
        )
        self._intent = ShutdownIntent()
        self._reports = ReportBuilder(self._intent, self._defects, self._certificates.own, additions.amend)
        silence_limit_s = max(ANSWER_LIMIT_S, config.raft.election_timeout[1])
        self._reporter = Reporter(self._replica, self._wakeups.note_response, silence_limit_s, additions.note_response)
        self._keeper = LeaseKeeper(
            self._guard, self._notes, self._reporter, self._failsafe, events, self._site_lease.limit_s
        )

    def _build_loop(
        self, config: NodeConfig, events: EventLog, vips: dict[str, VirtualIp], priorities: Priorities
    ) -> None:
        # The control loop: publishing.
        snapshots = Snapshots(
            config, self._replica.status, self._reporter, self._keeper, self._coordinator, events, self._defects
        )
        scripts = config.postgresql.callbacks
        callbacks = Callbacks(scripts.programs, config.cluster, scripts.timeout, events, scripts.primary_role)
        subscribers = Subscribers(
            defects=self._defects,
            local=self._local,
            keeper=self._keeper,
            pending_actions=self._pending_actions,
            upgrade=self._upgrade,
            priorities=priorities,
            helper_pids=tuple(vip.pid for vip in vips.values()),
            clients=self._clients,
            site_lease=self._site_lease,
            features=self._features,
            certificates=self._certificates,
            others=(self._passwords, callbacks, SpaceKeeper(config, events, self._defects.record)),
            api=self._api,
        )

        # The control loop: acting. The executor needs the renewer, because a slow action must not cost the lease.
        renewer = Renewer(
            self._policy,
            self._keeper,
            self._reporter,
            self._reports,
            snapshots,
            on_slow_renewal=self._clients.route,
            on_quiet_renewal=subscribers.publish_renewal,
        )
        executor = Executor(
            config.name,
            self._replica,
            self._local,
            self._guard,
            self._notes,
            self._pending_actions,
            events,
            self._wake,
            pre_promote=Hook(config.postgresql.pre_promote or (), scripts.timeout, events.emit),
            before_stop=Hook(config.postgresql.before_stop or (), scripts.timeout, events.emit),
            reread=self._reloader.ask,
            drained=self._clients.drained,
            keep_lease=renewer.keep_lease,
        )
        self._loop = ControlLoop(
            config=config,
            replica=self._replica,
            policies=self._policies,
            events=events,
            defects=self._defects,
            local=self._local,
            notes=self._notes,
            guard=self._guard,
            keeper=self._keeper,
            failsafe=self._failsafe,
            observer=self._observer,
            shutdown=self._intent,
            decisions=DecisionLog(events, self._defects),
            executor=executor,
            coordinator=self._coordinator,
            reports=self._reports,
            reporter=self._reporter,
            snapshots=snapshots,
            publish=subscribers.publish,
            renewer=renewer,
            wakeups=self._wakeups,
        )

    def run(self) -> int:
        """Start the parts, run the control loop until a signal or a failure, and stop. Return the exit code."""
        self._signals.install()
        self._keeper.find_guard()
        self._certificates.start()
        try:
            self._replica.start()
        except ListenError as error:
            raise StartError(f"raft.listen: {error}") from error
        try:
            with starting(self._config):  # turns an error of the system into a message for the operator
                self._begin()
            while not self._must_stop():
                self._iterate()
                self._reload_node_file()
                self._announce_ready()
                self._certificates.log_problem()
            return self._end()
        finally:
            self._close()

    def _begin(self) -> None:
        self._certificates.announce_key()
        self._notifier.start()
        if self._queries is not None:
            self._queries.start()
        # Take over what an earlier node process has left: its jobs, a running PostgreSQL and its lease.
        self._features.kill_leftovers()
        self._upgrade.remove_scratch()
        self._local.take_over_job()
        self._keeper.adopt()
        self._loop.step()  # the API starts when a snapshot has been published

    def _iterate(self) -> None:
        """Run one iteration of the control loop, and its wait. The shutdown calls this too."""
        try:
            self._loop.wait(self._loop.step())
            self._raft_events.log()
        except Exception as error:
            self._events.emit("loop.failed", "error", error=f"{type(error).__name__}: {error}")
            raise
        notify("WATCHDOG=1")  # systemd restarts a node process whose loop hangs

    def _reload_node_file(self) -> None:
        """Start reading node.yml after a SIGHUP, and apply a finished read. A reload operation also starts one."""
        if self._signals.take_hangup():
            snapshot = self._gateway.snapshot()
            self._reloader.ask(snapshot.taken_s, snapshot.state, snapshot.policy)
        self._reloader.take()

    def _announce_ready(self) -> None:
        """Log the start and notify systemd, once, as soon as the API serves."""
        if self._is_ready or not self._api.serves:
            return
        self._is_ready = True
        # Everything loaded so far is permanent. A full collection over it would stop all threads, including Raft's, for
        # 75 ms.
        gc.freeze()
        postgresql = self._local.binaries.version
        self._events.emit("node.began", version=__version__, postgresql=postgresql, uid=os.geteuid(), pid=os.getpid())
        if self._config.tls is None:
            hint = "Raft traffic is unencrypted; see `appliance certs --help`"
            self._events.emit("raft.unencrypted", "warning", hint=hint)
        notify("READY=1", f"MAINPID={os.getpid()}")

    def _must_stop(self) -> bool:
        return bool(self._signals.stop or self._fatal_failure() or self._router.failure)

    def _fatal_failure(self) -> str:
        """Return why the node cannot go on, such as the end of a thread that it needs, or an empty string."""
        failure = self._certificates.failure or self._api.failure or self._raft_events.failure
        return failure or outdated_members_problem(self._gateway.snapshot())

    def _end(self) -> int:
        """Leave the cluster in the way that the reason for the stop calls for. Only SIGINT stops PostgreSQL."""
        if failure := self._fatal_failure():
            _print_error(failure)
            return FAILED
        shutdown = self._shutdown()
        if self._signals.stop is None:
            # Without a signal, the router has failed. The next process repairs that, so no failover is needed.
            announce_restart(shutdown)
            _print_error(self._router.failure)
            return FAILED
        notify("STOPPING=1")
        is_foreign_server = shutdown.loop.leaves_server()  # it is not adopted yet, or is being returned
        if self._signals.stop == signal.SIGINT and not is_foreign_server:
            stop_everything(shutdown)
            self._router.leave(self._signals.is_hurried)
        else:
            announce_restart(shutdown)
        self._events.emit("node.stopped", signal=self._signals.stop.name)
        return 0

    def _shutdown(self) -> Shutdown:
        return Shutdown(
            me=self._config.name,
            loop=StopControl(self._loop),
            replica=self._replica,
            guard=self._guard,
            notes=self._notes,
            events=self._events,
            ask=self._gateway.submit,
            go_on=self._iterate,
            pooler_paused=lambda: self._router.awaits_primary,
            hurried=lambda: self._signals.is_hurried() or bool(self._raft_events.failure),
            draining=lambda: not self._clients.drained(self._state()),
            drain_timeout_s=lambda: max(drain_timeout_s(self._state(), own) for own in (self._config.pgbouncer, None)),
        )

    def _close(self) -> None:
        """Stop the threads: first those that use the replica, and last the logs."""
        self._api.stop(API_STOP_LIMIT_S)
        self._gateway.close()
        self._notifier.stop()
        self._features.stop()
        self._upgrade.remove_scratch()
        if self._queries is not None:
            self._queries.stop()
        self._certificates.stop()
        self._replica.stop()
        if self._signals.stop == signal.SIGINT:  # otherwise the next node process adopts the jobs
            self._features.kill_leftovers(adoptable=True)
            self._local.jobs.kill_all()
        self._guard.close()
        if self._probe is not None:
            self._probe.close()
        self._audit.close(LOG_LIMIT_S)
        self._events.close(LOG_LIMIT_S)

    # The constructor passes the methods below as callbacks. Some lead to a part that is built later, which is safe
    # because none is called before `run`. Most of them run in other threads.

    def _state(self) -> ClusterState:
        return self._replica.view().state

    def _policy(self) -> Policy:
        return self._policies.of(self._state())

    def _snapshot(self) -> NodeSnapshot | None:
        return self._gateway.snapshot() if self._is_ready else None

    def _credentials(self) -> Credentials | None:
        return self._local.passwords.credentials

    def _serving(self, kind: str) -> Service | None:
        return self._features.serving(kind)

    def _on_request(self, peer: str, payload: bytes) -> bytes | Callable[[], bytes]:
        return self._peers.handle(peer, payload)

    def _on_join(self, name: str, question: bytes) -> bytes:
        """Answer a host that has no accepted certificate: a member that needs one, or a new member."""
        answer = self._certificates.answer(name, question)
        return answer if answer is not None else self._join_server.join(name, question)

    def _on_link(self, connection: socket.socket) -> None:
        """Hand a connection from a linked cluster to its feature."""
        try:
            self._features.call(LinkConnection(connection))
        except Exception:  # noqa: BLE001  the scheduler has reported it
            connection.close()

    def _key_problem(self, peer: PeerKey) -> str:
        return self._certificates.key_problem(peer)

    def _log_plan(self, event: str, rule: str, because: str) -> None:
        self._events.emit(event, rule=rule, because=because)
