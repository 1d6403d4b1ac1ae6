"""Points the local PgBouncer at the primary, maintains its user list, and pauses it during planned stops.

Each check compares with what PgBouncer reports, because it can be restarted, reloaded or paused without this node.
`appliance config pgbouncer` prints the matching configuration.
"""

import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from threading import Event, Lock, Thread

from appliance.cluster.addresses import is_host, join_address, split_address
from appliance.cluster.pg_syntax import quoted
from appliance.config.model import NodeConfig
from appliance.ha.model.host_setup import PoolerHba
from appliance.ha.model.pooling.pooled_clients import FullPool
from appliance.ha.model.pooling.pooler_rules import pooler_rules
from appliance.node.routing import upkeep
from appliance.node.routing.auth_file import auth_file
from appliance.node.routing.console import ADMIN, RELOAD_LIMIT_S, Database, Row, Target
from appliance.node.routing.control import CLOSE_IDLE_SESSIONS, POLL_S, Control, address_of, backends, resolve
from appliance.node.routing.logins import read_settings_digest, read_verifiers
from appliance.node.routing.old_logins import KEEP_SERVERS, OldLogins
from appliance.node.routing.pooler_sessions import PoolerSessions
from appliance.node.routing.sessions import Sessions
from appliance.node.routing.stalled_drain import StalledDrain
from appliance.node.routing.targets import NOWHERE, Destination
from appliance.postgres.client.conninfo import keywords
from appliance.postgres.client.monitor import Monitor
from appliance.postgres.config.ssl import Certificate
from appliance.postgres.util.errors import PostgresError, PostgresUnreachable
from appliance.postgres.util.files import write_if_changed
from appliance.words import escaped

DATABASES, USERS, LISTEN = "databases.ini", "users.txt", "listen.ini"
RULES = "hba.conf"
LOOK_S = 2.0
SETTLE_S = 0.5
"""Time for PgBouncer to open its server connections after a command that closed them."""
_LEAVE_POLL_S = 0.05
_UNLIMITED = "SET query_wait_timeout = 0"
_DEFAULT_WAIT_S = 120
_FULL_S = 5
_MOST_FULL_POOLS = 5
_OTHER_TLS_FILES = "its PgBouncer needs the new output of `appliance config pgbouncer`, and a restart"


class Pooler:
    """The control loop calls `follow`, which returns at once. A separate thread talks to PgBouncer."""

    def __init__(self, config: NodeConfig, psql: Path) -> None:
        assert config.pgbouncer is not None
        self._section, self._directory, self._tls = config.pgbouncer, config.pgbouncer_dir, config.server_tls
        self.psql = psql
        self._console = Control(self._directory, self._section.port)
        self._monitor = Monitor(config.postgresql.socket_dir, config.postgresql.port)
        self._lock, self._news = Lock(), Event()
        self._wanted: tuple[Destination | None, str] = (None, "")
        self._users: dict[str, str] | None = None
        self.system_identifier: str | None = None
        """the cluster's; None until the control loop has passed it on"""
        self._role_settings = ""
        self._loaded: object = None
        self._elsewhere: set[tuple[str, Target]] = set()
        """Databases that pointed elsewhere even after a reload: the operator's own entries."""
        self._cached_for: object = None
        """The state of the primary when PgBouncer's cached startup parameters were last discarded."""
        self.full_pools: tuple[FullPool, ...] = ()
        self._cache_is_stale = False
        self._settled_s = 0.0
        self._blocked_since_s: float | None = None
        self._resumed_epoch = 0
        self._paused_epoch = 0
        self._resumes_without_primary = False
        self._unlimited = False
        """`query_wait_timeout` is off until the waiting clients have been served."""
        self._progress_s = 0.0
        self.problem = ""
        self.tls_problem = _OTHER_TLS_FILES if self._tls is not None and self._tls.linked_ca is not None else ""
        """why PgBouncer is not known to use the files that follow tls.server_ca"""
        self._directory.mkdir(mode=0o700, exist_ok=True)
        for name in (DATABASES, USERS, LISTEN, RULES):  # PgBouncer does not start without them
            (self._directory / name).touch()
        self.drain_timeout_s = self._section.drain_timeout
        self._old_logins = OldLogins(self._console)
        self._upkeep = upkeep.Upkeep(self._console)
        self.sessions = PoolerSessions(self._console, self._directory / LISTEN, self._directory / DATABASES)
        self.hba: tuple[str, ...] = ()
        """the primary's pg_hba rules; the control loop sets them before the first destination"""
        self.rules: PoolerHba = "ours"
        self.thread = Thread(target=self._work, name="pooler", daemon=True)
        self.thread.start()

    def follow(self, wanted: Destination | None, settings_version: str = "") -> None:
        """Set the destination; with None there is no primary, and the target stays as it is."""
        news = (wanted, "" if wanted is None else settings_version)
        if news != self._wanted:
            self._wanted = news
            self._news.set()

    @property
    def paused(self) -> bool:
        return self._console.paused

    def pause(self, epoch: int, longer_s: float = 0.0) -> str:
        """Pause until the next epoch, waiting `drain_timeout` for transactions. Return the error; empty on success.

        `longer_s` extends `pause_timeout`, and clients then wait without PgBouncer's own limit.
        """
        with self._lock:
            if epoch < self._resumed_epoch or epoch <= self._paused_epoch:
                return ""
            self._paused_epoch = epoch
            self._resumes_without_primary = False
            try:
                self._set_deadline(self._pause_timeout_s + longer_s)
                if longer_s:
                    self._unlimited = True
                    self._console.run(_UNLIMITED)
                self._console.await_logins()
                return self._drain()
            except (PostgresError, OSError) as error:
                return str(error)

    def _drain(self) -> str:
        until_s = time.monotonic() + self.drain_timeout_s
        stalled = StalledDrain(self._console, self.drain_timeout_s)
        self._console.run(*self._session_commands(), "SHOW VERSION")
        self._console.start("PAUSE")
        while remaining := backends(self._console.servers()):
            if time.monotonic() > until_s:
                return f"{len(remaining)} still had a transaction after drain_timeout"
            stalled.step()
            time.sleep(POLL_S)
        return ""

    def _session_commands(self) -> tuple[str, ...]:
        """Return the commands without which an idle client in session mode would hold up a pause."""
        if not any(pool["pool_mode"] == "session" and pool["sv_active"] != "0" for pool in self._console.pools()):
            return ()
        self._loaded = None  # the next reload restores the setting
        return CLOSE_IDLE_SESSIONS

    def leave(self, close_backends: Callable[[str, tuple[int, ...]], None], hurried: Callable[[], bool]) -> None:
        """Close the port, once the transactions have ended or `drain_timeout` has passed.

        `close_backends` asks the server at an address to close sessions and pinned clients between two transactions.
        """
        with self._lock:
            wanted = self._wanted[0]
            self._wanted = (NOWHERE, "")
            with suppress(PostgresError, OSError):
                if wanted is not None and wanted is not NOWHERE:
                    self._finish_transactions(wanted.address, close_backends, hurried)
        self.poll()
        if not self.problem:  # otherwise PgBouncer may still be paused
            self._console.drop_timer()

    def _finish_transactions(
        self, address: str, close_backends: Callable[[str, tuple[int, ...]], None], hurried: Callable[[], bool]
    ) -> None:
        self._set_deadline(self._pause_timeout_s)
        self._console.await_logins()
        self._console.run(*self._session_commands(), "SHOW VERSION")
        self._console.start("PAUSE")
        until_s = time.monotonic() + self.drain_timeout_s
        places = resolve(split_address(address))
        asked: tuple[int, ...] = ()
        stalled = StalledDrain(self._console, self.drain_timeout_s)
        while time.monotonic() < until_s and not hurried():
            servers = self._console.servers()
            if not backends(servers):
                return
            pids = backends(server for server in servers if address_of(server) in places)
            if not set(pids) <= set(asked):
                close_backends(address, pids)
                asked = pids
            stalled.step()
            time.sleep(_LEAVE_POLL_S)

    @property
    def _pause_timeout_s(self) -> float:
        """The cluster's drain_timeout can exceed the one that node.yml was checked with."""
        return self._section.pause_timeout + max(0.0, self.drain_timeout_s - self._section.drain_timeout)

    def note_progress(self) -> None:
        """Count `pause_timeout` from now, unless the operator has set it."""
        if "pause_timeout" not in self._section.model_fields_set:
            self._progress_s = time.monotonic()

    def _extend_pause(self) -> None:
        until_s = self._progress_s + self._section.pause_timeout
        if not self.paused or until_s < self._console.deadline_s + LOOK_S:
            return
        self._set_deadline(until_s - time.monotonic())
        if float(self._console.setting("query_wait_timeout") or 0) == _DEFAULT_WAIT_S:
            self._unlimited = True
            self._console.run(_UNLIMITED)

    def allow_resume(self, *, needs_primary: bool = True) -> None:
        """End the pause even in the same epoch. With `needs_primary`, wait until there is a destination."""
        self._resumes_without_primary = not needs_primary
        self._paused_epoch = 0
        self._news.set()

    def _set_deadline(self, seconds: float) -> None:
        """Resume with psql, because PgBouncer may run in another PID namespace."""
        place = {"host": str(self._directory), "port": str(self._section.port), "connect_timeout": "10"}
        conninfo = keywords({**place, "user": ADMIN, "dbname": ADMIN})
        self._console.resume_after(seconds, [str(self.psql), "-Xq", conninfo, "-cRESUME"])

    def _work(self) -> None:
        while True:
            has_news = self._await_news(SETTLE_S if self._cache_is_stale else LOOK_S)
            if not has_news or self._users is None:  # after a change of destination, skip this: clients are waiting
                self._read_users()
            self._news.clear()
            self.poll()

    def _await_news(self, limit_s: float) -> bool:
        """Return whether there is a new destination within this time. The pools are kept up meanwhile."""
        until_s = time.monotonic() + limit_s
        while (left_s := until_s - time.monotonic()) > 0:
            if self._news.wait(min(left_s, upkeep.POLL_S)):
                return True
            self.keep_up()
        return False

    def keep_up(self) -> None:
        with self._lock, suppress(PostgresError):  # the next check reports a PgBouncer that does not answer
            self._upkeep.step(time.monotonic(), self._console.pools(), paused=self.paused)

    def poll(self) -> None:
        """Check PgBouncer and correct what differs; return when that is done."""
        try:
            with self._lock:
                self._cache_is_stale = False
                wanted, settings_version = self._wanted
                if wanted is NOWHERE:
                    self._loaded = None
                    self._listen("")
                elif wanted is None and self._resumes_without_primary and self.paused:
                    self._resume()
                elif wanted is None:
                    with suppress(PostgresError):
                        self._end_abandoned_pause(self._console.databases())
                elif wanted.epoch > self._paused_epoch or not self.paused:
                    self._point_at(wanted, settings_version)
                self._extend_pause()
                is_serving = wanted is not None and wanted is not NOWHERE and not self.paused
                self.full_pools = _full_pools(self._console.pools()) if is_serving else ()
            self.problem = ""
        except (PostgresError, OSError) as error:
            self.full_pools = ()
            self.problem = f"cannot configure PgBouncer: {' '.join(str(error).split())}"

    def _listen(self, where: str) -> bool:
        """Set `listen_addr`. Return True if it is in effect; otherwise stop PgBouncer so that a restart applies it.

        Only a closed port makes libpq try the next host, and a reload cannot open or close one.
        """
        write_if_changed(self._directory / LISTEN, f"listen_addr = {where}\n{self.sessions.settings}")
        if bool(self._console.setting("listen_addr")) == bool(where) and not self.sessions.needs_restart:
            return True
        self.sessions.needs_restart = False
        with suppress(PostgresUnreachable):
            self._console.start("SHUTDOWN")
        return False

    def _read_users(self) -> None:
        """Read the roles' SCRAM secrets, so PgBouncer needs no passwords. Keep the last list if PostgreSQL is down."""
        if self.system_identifier is None:
            return
        with suppress(PostgresError):
            self._users = read_verifiers(self._monitor, self.system_identifier)
            self._role_settings = read_settings_digest(self._monitor)

    def _point_at(self, wanted: Destination, settings_version: str) -> None:
        target = split_address(wanted.address)
        if not is_host(target[0]):  # releases before 0.3.0 announce any text
            raise OSError(f"the primary's host {target[0]!r} is invalid; correct postgresql.advertise in its node.yml")
        self._write_entry(target, wanted.sessions)
        if self._unlimited and self._console.timer is None and time.monotonic() > self._settled_s:
            self._unlimited, self._loaded = False, None
        if self._users is not None:
            write_if_changed(self._directory / USERS, auth_file(self._users, self._directory / USERS))
        rules = pooler_rules(self.hba, self._console.aliases()).lines
        write_if_changed(self._directory / RULES, "".join(f"{line}\n" for line in rules))
        tls = self._tls
        certificate = None if tls is None else Certificate.found(tls.ca, tls.cert, tls.key)
        files = (target, self._users, rules, certificate, self.sessions.settings, self._old_logins.keeps_servers)
        self._console.run("SHOW VERSION")
        self._check_tls_files()
        self._check_rules()
        if not self._listen("" if self.sessions.closed else "*"):
            return
        databases = self._console.databases()
        if files != self._loaded or not _pointing_elsewhere(databases, target) <= self._elsewhere:
            if _pointing_elsewhere(databases, target) <= self._elsewhere:
                self._console.await_logins()
            databases = self._reload(target)
            self._loaded = files
            if self.sessions.is_overruled():
                self._point_at(wanted, settings_version)
                return
        self._discard_cache((wanted, settings_version, self._role_settings))
        if wanted.epoch > self._resumed_epoch or self._console.timer is not None:  # also an earlier process's pause
            self._resume()
            self._resumed_epoch = wanted.epoch
        own = {database.name for database in databases if database.target == target}
        self._console.close_servers(
            lambda server: (
                server["close_needed"] == "1"
                and server["database"] in own
                and address_of(server) not in resolve(target)
            )
        )
        self._old_logins.end_waiting_clients()
        if not self._cache_is_stale:
            self._console.follow_read_only(wanted.refuses_writes, own)
        self._end_abandoned_pause(databases)
        _require_open(databases, target)

    def _check_rules(self) -> None:
        running = self._console.settings()
        if running["auth_type"] != "hba":
            self.rules = "none"
        else:
            self.rules = "ours" if running["auth_hba_file"] == str(self._directory / RULES) else "own"

    def _check_tls_files(self) -> None:
        if self.tls_problem and self._tls is not None:
            in_force = [self._console.setting(name) for name in ("client_tls_cert_file", "server_tls_ca_file")]
            if in_force == [str(self._tls.cert), str(self._tls.ca)]:
                self.tls_problem = ""

    def _write_entry(self, target: Target, offered: Sessions | None) -> None:
        with suppress(PostgresUnreachable):  # PgBouncer needs the files even while it is down
            if offered is not None or not self.sessions.connect_option:
                self.sessions.choose(offered or Sessions())
            self._old_logins.observe(self._users or {})
        entry = f"* = host={target[0]} port={target[1]}{self.sessions.entry_options}"
        if write_if_changed(self._directory / DATABASES, f"[databases]\n{entry}\n"):
            self._loaded = None

    def _reload(self, target: Target) -> list[Database]:
        """Reload and verify the result: PgBouncer 1.18 reports success even if it could not read its configuration."""
        self._loaded = None
        # The reload restores the timeout, which the waiting clients may have exceeded.
        kept = KEEP_SERVERS if self._old_logins.keeps_servers else ()
        self._console.run("RELOAD", *[_UNLIMITED] * self._unlimited, *kept, limit_s=RELOAD_LIMIT_S)
        self._settled_s = time.monotonic() + SETTLE_S
        if (found := self._console.default_target()) != target:
            raise OSError(
                f"it points at {join_address(*found)} instead of {join_address(*target)} after a reload;"
                " check its log, and compare its configuration with `appliance config pgbouncer`"
            )
        databases = self._console.databases()
        self._elsewhere = _pointing_elsewhere(databases, target)
        return databases

    def _discard_cache(self, primary: object) -> None:
        """Make PgBouncer read the primary's startup parameters again if they may have changed.

        It gives every client those of a pool's first server connection, including `in_hot_standby` and
        `default_transaction_read_only`, by which libpq rejects a host. RECONNECT discards them. It also aborts server
        logins in progress, and PgBouncer then rejects clients for `server_login_retry`, so it waits for those to end.
        """
        if primary == self._cached_for and not self._old_logins.reconnect_is_due:
            return
        if time.monotonic() < self._settled_s or "new" in self._console.server_states():
            self._cache_is_stale = True
            return
        for command in self._old_logins.reconnect_commands():
            self._console.run(command)
        self._cached_for, self._settled_s = primary, time.monotonic() + SETTLE_S

    def _end_abandoned_pause(self, databases: list[Database]) -> None:
        """Resume a pause that this process did not start, once it has blocked clients for `pause_timeout`.

        PgBouncer 1.18 has no SHOW STATE. A pause shows as clients that wait while no server connection is idle or being
        opened. If they wait for another reason, RESUME changes nothing.
        """
        now_s = time.monotonic()
        waiting = {pool["database"] for pool in self._console.pools() if pool["cl_waiting"] != "0"}
        waiting -= {one.name for one in databases if one.paused}
        if self.paused or not (waiting or self._blocked_since_s) or self._console.server_states() & {"idle", "new"}:
            self._blocked_since_s = None
        elif self._blocked_since_s is None:
            self._blocked_since_s = now_s
        elif now_s - self._blocked_since_s >= self._pause_timeout_s:
            self._resume()

    def _resume(self) -> None:
        self._console.resume()
        self._blocked_since_s = None
        self._settled_s = time.monotonic() + SETTLE_S


def _full_pools(pools: list[Row]) -> tuple[FullPool, ...]:
    full = (pool for pool in pools if int(pool["maxwait"]) >= _FULL_S and pool["sv_active"] != "0")
    named = (FullPool(escaped(pool["user"]), escaped(pool["database"]), int(pool["sv_active"])) for pool in full)
    return tuple(named)[:_MOST_FULL_POOLS]


def _pointing_elsewhere(databases: list[Database], target: Target) -> set[tuple[str, Target]]:
    return {(database.name, database.target) for database in databases if database.target != target}


def _require_open(databases: list[Database], target: Target) -> None:
    """Report a database that an operator has paused or disabled. The node never does that, so it does not undo it."""
    for database in databases:
        if database.target == target and (database.paused or database.disabled):
            state, command = ("paused", "RESUME") if database.paused else ("disabled", "ENABLE")
            name = database.name
            name = name if name.isascii() and name.isidentifier() else quoted(name)
            raise OSError(f"database {database.name} is {state}; run `{command} {name}` on its admin console")
