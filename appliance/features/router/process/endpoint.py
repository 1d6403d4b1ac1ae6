"""Make one PgBouncer follow its route. Each has a thread, so that reads never delay writes."""

import os
import time
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from threading import Event, Lock, Thread

from appliance.cluster.addresses import split_address
from appliance.features.router.messages import Usage
from appliance.features.router.process import child, config
from appliance.features.router.process.config import LOG, MARKER, USERS, Pools, Process, Route, files_of
from appliance.features.router.process.demand import Demand
from appliance.features.router.process.local_settings import LocalSettings, setting_in
from appliance.features.router.process.refusals import Refusals
from appliance.features.router.process.store import Options
from appliance.features.router.rules.routing import ENDPOINTS, READS, SESSIONS, WRITES
from appliance.frozen import replace
from appliance.node.routing.console import RELOAD_LIMIT_S, Row, Target
from appliance.node.routing.control import CLOSE_IDLE_SESSIONS, POLL_S, Control, address_of, backends, resolve
from appliance.node.routing.old_logins import KEEP_SERVERS, OldLogins
from appliance.node.routing.pgbouncer_version import Version, parse_version, version_of
from appliance.node.routing.sessions import STATEMENTS, drops_startup_parameters, parameter_names, why_not_pooled
from appliance.node.routing.stalled_drain import StalledDrain
from appliance.node.routing.upkeep import Upkeep
from appliance.postgres.util.errors import PostgresError, PostgresUnreachable
from appliance.postgres.util.files import differs

_CHECK_S = 1.0
_SHRINKING_S = 0.25
_HUNG_CHECKS = 15
"""About 30 s. Checks are counted, because a frozen host or a slow name lookup says nothing about PgBouncer."""
_MODULE_CLOSES_S = 0.25
"""The session module has closed the idle sessions within this time of a pause, unless it is of an earlier release."""
_STARVED_S = 5


class Endpoint:
    def __init__(self, name: str, options: Options, on_change: Callable[[], None]) -> None:
        """Raises OSError if the port is taken."""
        self.name, self._options, self._on_change = name, options, on_change
        self._directory, self._port = Path(options.directory, name), options.port + ENDPOINTS.index(name)
        self._directory.mkdir(mode=0o700, exist_ok=True)
        self._control = Control(self._directory, self._port)
        self._local, self._waited_s = LocalSettings(self._directory), 0
        self._resumed_s = 0.0
        self._route: Route | None = None
        self.applied: Route | None = None
        """in force, without connections to its `draining` servers"""
        self._last: Route | None = None
        self._loaded: Mapping[str, str] = {}
        self.pid = 0
        """0 until its PgBouncer has answered"""
        self._paused_s = 0.0
        self._unanswered = 0
        """the checks in a row that PgBouncer has not answered"""
        self._addresses: dict[str, frozenset[Target]] = {}
        self._process = Process()
        self._demand = Demand(name)
        self._pools: Pools | None = None
        self._old_logins = OldLogins(self._control)
        self._upkeep = Upkeep(self._control)
        self._keeps_servers = False
        self._limits: list[str] = []
        self._inputs: object = None
        self._files: Mapping[str, str] = {}
        self._refusals = Refusals(self._control, self._directory / LOG)
        self._stalled: StalledDrain | None = None
        self._drain_began_s: float | None = None
        self._closes_idle_sessions = False
        self.abandoned: Mapping[str, tuple[int, ...]] = {}
        """by server in the route's `abandons`: the backends that its clients still have"""
        self.usage = Usage()
        self.not_pooled = ""
        """why this pooled port gives each client its own server connection"""
        self.problem, self.warning, self.clients, self.waiting = "", "", 0, 0
        self._changed, self._lock = Event(), Lock()
        self._adopt()
        self.thread = Thread(target=self._run, name=name, daemon=True)
        self.thread.start()

    @property
    def version(self) -> Version:
        return self._process.version

    @property
    def client_sslmode(self) -> str:
        """Empty until PgBouncer has accepted its settings."""
        if self._local.accepted is None:
            return ""
        return (setting_in(self._local.accepted, "client_tls_sslmode") or "disable").lower()

    @property
    def refusal(self) -> str:
        reason = self._refusals.reason
        return f"PostgreSQL refuses the logins for {self.name}: {reason}" if reason else ""

    @property
    def is_blocked(self) -> bool:
        """Whether its clients wait or fail, other than in a pause."""
        is_down = bool(self.problem) and self._unanswered > 1
        return is_down or self._refusals.persists or self._waited_s >= _STARVED_S

    def has_applied(self, route: Route) -> bool:
        """Ignore the grant and the pinned backends, which can change all the time."""
        applied = self.applied
        return applied is not None and route == replace(
            applied,
            connections=route.connections,
            returns_idle=route.returns_idle,
            pinned=route.pinned,
        )

    def _adopt(self) -> None:
        """Keep the PgBouncer of an earlier router, unless --listen has changed."""
        for file in self._directory.glob(".s.PGSQL.*"):
            with suppress(PostgresError):
                if file != self._control.file or self._control.setting("listen_addr") != self._options.host:
                    child.kill(file)
        self.adopted = bool(child.pid_at(self._control.file))
        if not self.adopted:
            child.require_free(self._options.host, self._port)

    def follow(self, route: Route) -> None:
        if route != self._route:
            self._route = route
            self._changed.set()

    def stop(self, *, keep: bool) -> None:
        """With `keep`, leave PgBouncer to the next router. Otherwise kill it, so drain it first."""
        self._lock.acquire(timeout=RELOAD_LIMIT_S)
        if not keep:
            self._control.drop_timer()
            child.kill(self._control.file)
            (self._directory / USERS).unlink(missing_ok=True)

    def _run(self) -> None:
        pause_s = _CHECK_S
        while True:
            self._changed.wait(pause_s)
            self._changed.clear()
            if (route := self._route) is None:
                continue
            before = self.applied, self.problem, self.usage, self.abandoned
            try:
                with self._lock:
                    self._try(route)
                    self.applied, self.problem = route if self._is_drained(route) else None, ""
                pause_s = _CHECK_S if self.applied else min(0.05, pause_s * 1.2 if pause_s < 0.1 else POLL_S)
                if self._pools is not None and self._pools.closes_idle:  # other clients wait for the result
                    pause_s = min(pause_s, _SHRINKING_S)
            except (PostgresError, OSError, ValueError) as error:
                self.applied, self.problem, pause_s = None, f"PgBouncer for {self.name}: {error}", _CHECK_S
            if (self.applied, self.problem, self.usage, self.abandoned) != before:
                self._on_change()

    def _try(self, route: Route) -> None:
        own = self._local.read()
        try:
            self._apply(route, own)
        except child.ConfigurationError:
            if not own or own == self._local.accepted:
                raise
            self._local.rejected = own
            self._apply(route, own := self._local.read())
        self._local.accept(own)
        self.warning = self._why_waiting() or self._local.problem

    def _why_waiting(self) -> str:
        if self._waited_s < _STARVED_S:
            return ""
        if pinned := self.usage.pinned:
            return (
                f"clients for {self.name} wait for a connection, and {pinned} are pinned; turn off the drivers'"
                " statement caches with the options that `appliance dsn --via router` prints, or enlarge the pool"
            )
        return f"clients for {self.name} wait for a connection: the pool is full, or a server is unreachable"

    def _apply(self, route: Route, own: str) -> None:
        self._keep_running(route, own)
        control, last = self._control, self._last
        moves = last is None or last.server != route.server
        # A login to a lost server never ends, and each moment without the pause sends it more transactions.
        is_orderly = last is not None and last.server not in route.lost
        if (left_s := route.paused_until_s - time.monotonic()) > 0:
            if not control.paused and (route.draining or (self.name == READS and is_orderly)):
                self._stop_logins()
            self._pause(route, left_s)
        log = self._directory / config.log_name(own)
        self._refusals.observe(time.monotonic(), log, self._old_logins.roles, is_changing_server=moves or left_s > 0)
        drains_sessions = not self._process.is_pooled and left_s > 0 and route.server in route.draining
        if not drains_sessions:
            self._keep_idle_sessions()
        self._configure(route, own, moves=moves, is_orderly=is_orderly, is_paused=left_s > 0)
        if drains_sessions:
            self._close_idle_sessions(route)
        self._watch_drain(route, is_draining=left_s > 0 and route.server in route.draining)
        if left_s <= 0 and (last is None or control.timer is not None):
            if control.paused:
                control.run("RECONNECT")  # discards the cached server_version and settings
            control.resume()
        if moves or route.server not in self._addresses:
            self._resolve([route.server])
        self._last = route
        if left_s <= 0 and self.name == WRITES:
            control.follow_read_only(route.refuses_writes, (each.name for each in control.databases()))
        if left_s <= 0 or self.name == READS:
            control.close_servers(lambda server: self._is_lost(route, server))
        self.abandoned = self._find_abandoned(route)

    def _watch_drain(self, route: Route, *, is_draining: bool) -> None:
        if not is_draining:
            self._stalled = None
            return
        self._stalled = self._stalled or StalledDrain(self._control, route.drain_timeout_s)
        if backends(self._control.servers()):
            self._stalled.step()

    def _close_idle_sessions(self, route: Route) -> None:
        """Let PgBouncer close the sessions that the module does not. New clients then wait in their login."""
        now_s = time.monotonic()
        if self._drain_began_s is None:
            self._drain_began_s = now_s
        patience_s = _MODULE_CLOSES_S if route.sessions.uses_module else 0.0
        is_due = now_s - self._drain_began_s >= patience_s
        if is_due and not self._closes_idle_sessions and backends(self._control.servers()):
            self._closes_idle_sessions = True
            self._control.run(*CLOSE_IDLE_SESSIONS)

    def _keep_idle_sessions(self) -> None:
        self._drain_began_s = None
        if self._closes_idle_sessions:
            self._loaded = {}  # forces the reload that ends it

    def _find_abandoned(self, route: Route) -> Mapping[str, tuple[int, ...]]:
        servers = self._control.servers() if route.abandons else []
        if not all(self._is_at(self._addresses, server) for server in servers):  # an earlier router has opened it
            self._resolve(route.abandons - self._addresses.keys())
        found = {
            address: backends(server for server in servers if self._is_at([address], server))
            for address in route.abandons
        }
        return {address: pids for address, pids in found.items() if pids}

    def _configure(self, route: Route, own: str, *, moves: bool, is_orderly: bool, is_paused: bool) -> None:
        last = self._last
        old_logins = self._old_logins
        if self._process.is_pooled:  # a session keeps its server connection anyway
            old_logins.observe(route.verifiers)
        if not is_paused and not self._control.paused:
            old_logins.end_waiting_clients()
        if self._pools is None or not is_paused:
            self._pools = self._demand.pools(route)
        inputs = (route, own, self._process, self._pools)
        if inputs != self._inputs:
            self._files = files_of(self.name, route, self._options, self._process, self._pools, own)
            self._inputs = inputs
        files = self._files
        outdated = last is not None and (last.settings, last.refuses_writes) != (route.settings, route.refuses_writes)
        outdated = outdated or old_logins.reconnect_is_due
        limits = config.limit_commands(self._process, self._pools, own)
        if files != self._loaded or outdated or old_logins.keeps_servers != self._keeps_servers:
            marks_differently = last is not None and (
                (last.sessions, last.needs_primary) != (route.sessions, route.needs_primary)
                or own != self._local.accepted
            )
            closes_servers = moves or outdated or marks_differently or self.version < config.RELOAD_KEEPS_SERVERS
            if is_orderly:
                self._stop_logins() if closes_servers else self._control.await_logins()
            reconnects = old_logins.reconnect_commands() if outdated and not moves else []
            kept = KEEP_SERVERS if old_logins.keeps_servers else ()
            self._reload(files, (*limits, *kept, *reconnects), is_new=own != self._local.accepted)
            self._keeps_servers = old_logins.keeps_servers
        elif limits != self._limits:
            self._control.run(*limits)
        self._limits = limits
        self.usage = self._demand.usage
        if self.name != SESSIONS:
            self.not_pooled = why_not_pooled(self.version, self._process.tracked, route.sessions)

    def _stop_logins(self) -> None:
        self._loaded = {}  # forces the reload that allows them again
        self._control.stop_logins()

    def _pause(self, route: Route, left_s: float) -> None:
        control = self._control
        if not (was_paused := control.paused) or control.deadline_s < route.paused_until_s:
            control.resume_after(left_s)
        if not was_paused or time.monotonic() - self._paused_s > _CHECK_S:  # an earlier router's timer may end it
            self._paused_s = time.monotonic()
            control.start("PAUSE")

    def _keep_running(self, route: Route, own: str) -> None:
        control = self._control
        if self._must_restart(route, own):
            if self._process.is_pooled:
                with suppress(PostgresError):  # let the transactions finish
                    control.run("PAUSE", limit_s=route.drain_timeout_s)
            child.kill(control.file)
            self.pid = 0
        try:
            pools = control.pools()
        except PostgresUnreachable:
            self._unanswered += 1
            if child.pid_at(control.file) and self._unanswered < _HUNG_CHECKS:
                raise
            child.kill(control.file)
            child.require_free(self._options.host, self._port)
            process = config.process_at_start(self.name, version_of(self._options.pgbouncer), route, own)
            self._write(files_of(self.name, route, self._options, process, self._demand.pools(route), own))
            child.start(self._options.pgbouncer, control)
            pools = []
        if control.pid != self.pid:
            version = parse_version(control.run("SHOW VERSION")[0]["version"])
            running = control.settings()
            tracked = parameter_names(running.get("track_extra_parameters", ""))
            is_pooled = running["pool_mode"] != "session"
            shares_statements = is_pooled and running.get(STATEMENTS, "0") != "0"
            self._process = Process(version, tracked, is_pooled, shares_statements)
            self.pid, self._loaded, self._last = control.pid, {}, None
            control.drop_timer()
            control.await_logins()
            if self._must_restart(route, own):  # an earlier router has left it
                self._keep_running(route, own)
                return
        self._unanswered = 0
        self.waiting = sum(int(pool["cl_waiting"]) for pool in pools)
        if control.paused:
            self._resumed_s = time.monotonic()
        longest_s = max((int(pool["maxwait"]) for pool in pools), default=0)
        self._waited_s = min(longest_s, int(time.monotonic() - self._resumed_s))
        self.clients = self.waiting + sum(int(pool["cl_active"]) for pool in pools)
        self._demand.observe(pools, time.monotonic())
        self._upkeep.step(time.monotonic(), pools, paused=control.paused or route.paused_until_s > time.monotonic())
        if self._process.is_pooled:
            self._demand.pins.observe(control.servers() if route.pinned else (), route.pinned, time.monotonic())

    def _must_restart(self, route: Route, own: str) -> bool:
        """Return whether PgBouncer pools in the wrong way, or ignores start-up parameters that a new one refuses.

        After a mere reload, a connected client would go on without its session's state, or without its statements.
        """
        if not self.pid:
            return False
        running = self._process
        new = config.process_at_start(self.name, self.version, route, own)
        if (running.is_pooled, running.shares_statements) != (new.is_pooled, new.shares_statements):
            return True
        if running.is_pooled and why_not_pooled(self.version, running.tracked, route.sessions):
            return True
        drops = [drops_startup_parameters(self.version, each.tracked, route.sessions) for each in (running, new)]
        return drops == [True, False]

    def _write(self, files: Mapping[str, str]) -> None:
        """Overwrite in place and without a sync, so that a full or slow disk does not prevent a failover."""
        for name, text in files.items():
            if differs(path := self._directory / name, text):
                with path.open("r+b" if path.exists() else "wb") as file:
                    stamp = max(time.time(), path.stat().st_mtime + 1)  # PgBouncer compares whole seconds
                    file.truncate(file.write(text.encode(errors="replace")))
                os.utime(path, (stamp, stamp))

    def _reload(self, files: Mapping[str, str], commands: Iterable[str], *, is_new: bool) -> None:
        """Verify the result: before 1.25, PgBouncer reports no errors of a reload."""
        self._loaded = {}
        self._closes_idle_sessions = False
        self._write(files)
        try:
            self._control.run(f"SET {MARKER[0]} = 60", "RELOAD", *commands, limit_s=RELOAD_LIMIT_S)
        except PostgresUnreachable:
            raise
        except PostgresError as error:
            if is_new:  # otherwise a TLS file has become unusable, and PgBouncer keeps the loaded one
                raise child.ConfigurationError(str(error)) from error
        if self._control.setting(MARKER[0]) != MARKER[1]:
            raise child.ConfigurationError("it has not loaded its configuration; see its messages")
        self._loaded = files

    def _is_lost(self, route: Route, server: Row) -> bool:
        if server["close_needed"] != "1" or self._is_at([route.server], server):
            return False
        if self.name == READS:
            return self._is_at(route.lost, server)
        self._resolve([route.server])  # the primary's name may have got another address
        return route.server in self._addresses and not self._is_at([route.server], server)

    def _is_drained(self, route: Route) -> bool:
        if not route.draining:
            return True
        return not any(self._is_at(route.draining, server) for server in self._control.servers())

    def _is_at(self, addresses: Iterable[str], server: Row) -> bool:
        return any(address_of(server) in self._addresses.get(address, ()) for address in addresses)

    def _resolve(self, addresses: Iterable[str]) -> None:
        """Keep the last answer, because the name of a lost host may no longer resolve."""
        for address in addresses:
            with suppress(OSError):
                self._addresses[address] = resolve(split_address(address))
