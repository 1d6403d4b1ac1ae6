"""The node's own connection to its PostgreSQL: one cheap status query and a few commands.

Not thread-safe. Every call has a timeout, so a hung server cannot block the caller.
"""

import struct
import threading
import time
from collections.abc import Sequence
from concurrent.futures import Future
from contextlib import closing, suppress
from pathlib import Path

from psycopg import pq

from appliance.cluster.lsn import format_lsn, parse_lsn
from appliance.cluster.pg_syntax import quoted
from appliance.postgres.client import commit_probe
from appliance.postgres.client.connection import ALL_TAKEN, Row, SqlConnection
from appliance.postgres.client.conninfo import SESSION_DEFAULTS, keywords
from appliance.postgres.client.session import open_session
from appliance.postgres.client.status_query import (
    APPLICATIONS,
    LOOK,
    SHOWN_SYNC_VERSION,
    ServerStatus,
    StatusCache,
    read_answer,
    read_sync_version,
)
from appliance.postgres.config.credentials import REWIND_ROLE, Credentials
from appliance.postgres.config.roles import LACKS_PRIVILEGES, OWN_ROLES, make_roles, wrong_roles
from appliance.postgres.config.settings import PATIENCE, SUPERUSER
from appliance.postgres.util.errors import PostgresError, PostgresUnreachable

ORDER_LIMIT_S = 2.0
ASIDE_LIMIT_S = 0.5
"""Timeout for non-essential queries. The calling thread also renews the lease, and the disk may be hung."""
_LOCAL_COMMIT = "synchronous_commit=local"
"""The node's statements concern only this server, and must not wait for a standby."""
_SWITCH_WAL = """
SELECT pg_switch_wal() FROM pg_size_bytes(current_setting('wal_segment_size')) size
WHERE (pg_current_wal_lsn() - '0/0') % size > size / 3
"""
"""After a promotion, commits wait while a standby streams the used part of the last segment twice, once on each
timeline. A switch sends the unused part instead, and does so beforehand."""
_OPTIONS = (
    *SESSION_DEFAULTS,
    "statement_timeout=10s",
    "lock_timeout=5s",
    "plan_cache_mode=force_generic_plan",  # the status query is planned once
    "session_preload_libraries=",
    _LOCAL_COMMIT,
    "citus.enable_ddl_propagation=off",  # each Citus group has its own passwords
    # Keep the frequent status queries out of the log.
    "log_statement=none",
    "log_min_duration_statement=-1",
    "log_duration=off",
)
_FEEDBACK = struct.Struct("!c16xII")
"""Hot standby feedback with only catalog_xmin and its epoch.

https://www.postgresql.org/docs/current/protocol-replication.html
"""
_NOT_READY = "FATAL:  the database system is "
"""Starting up, shutting down or in recovery. A ping would only fork another backend to learn the same."""

_WRONG_LINE = (
    "WITH lines AS (SELECT * FROM pg_file_settings)"
    " SELECT sourcefile, sourceline, coalesce(name, ''), error FROM lines"
    " WHERE error IS NOT NULL AND NOT EXISTS (SELECT FROM lines WHERE applied) ORDER BY seqno LIMIT 1"
)
"""Finds a line that blocks the whole reload: https://www.postgresql.org/docs/current/view-pg-file-settings.html"""
_OTHER_DATABASE = (
    "SELECT datname FROM pg_database WHERE datallowconn AND datname NOT IN ('template1', $1)"
    " ORDER BY datistemplate, oid LIMIT 1"
)

_SLOW_LOGIN_LIMIT_S = 10.0


class Monitor:
    def __init__(self, socket_dir: Path, port: int) -> None:
        self._target = {"host": str(socket_dir), "port": str(port), "user": SUPERUSER, "dbname": "postgres"}
        self._wire: SqlConnection | None = None
        self._slow_login = SlowLogin()
        self._known = StatusCache()
        self._last: tuple[str, ServerStatus] | None = None
        """The text of the last answer, and its parsed form."""
        self._checkpoint: _Checkpoint | None = None
        self.backend_pid = 0
        """The process that answered the last status query, or 0."""
        self.refusal = ""
        """Why PostgreSQL, although it accepts connections, rejected this node's last attempt."""

    @property
    def database(self) -> str:
        """The database that the node connects to: `postgres`, or another one if that is unavailable."""
        return self._target["dbname"]

    def aim(self, socket_dir: Path, port: int) -> None:
        """Connect to this socket from now on. A server that is being adopted may use another one than the node's."""
        target = {"host": str(socket_dir), "port": str(port)}
        if not target.items() <= self._target.items():
            self.close()
            self._slow_login.abandon()
            self._target |= target

    def poll(self, limit_s: float) -> ServerStatus | None:
        """Run the status query. Return None on a timeout or an error; PostgreSQL may or may not be running then."""
        self.refusal, self.backend_pid = "", 0
        until_s = time.monotonic() + limit_s
        try:
            return self._look(until_s)
        except PostgresError:
            # Without a session, a server that is only slow to log clients in would count as hung, and be replaced.
            if self._wire is None and time.monotonic() >= until_s:
                self._slow_login.start(self._conninfo(_OPTIONS))
            self.close()
            return None

    def _look(self, until_s: float) -> ServerStatus:
        wire = self._connected(until_s)
        rows = wire.ask_prepared(LOOK, [self._known.conf_load_time, self._known.server], until_s)
        text = rows[0][0] or ""
        if self._last is None or text != self._last[0]:
            seen, self._known = read_answer(text, self._known, wire.server_version)
            self._last = text, seen
        self.backend_pid = wire.backend_pid
        return self._last[1]

    def promote(self) -> None:
        """Signal the promotion without waiting for it. Raise PostgresError if the server is not a standby."""
        self.execute("SELECT pg_promote(false)")

    def end_applications(self) -> None:
        """Signal the sessions that a closed connection gate would reject to terminate, without waiting (R5a)."""
        self.execute(f"SELECT pg_terminate_backend(pid) {APPLICATIONS}")

    def free_replay(self) -> bool:
        """Resume paused replay and terminate the sessions that block it. Return whether there was anything to do.

        Lowering max_standby_streaming_delay does not end a wait in progress, because the startup process does not
        reread it there. PostgreSQL does not show which sessions block replay. Idle sessions hold neither locks nor
        snapshots, and short transactions finish by themselves, so both are spared.
        """
        resumed = self.execute("SELECT pg_wal_replay_resume() WHERE pg_get_wal_replay_pause_state() <> 'not paused'")
        ended = self.execute(
            "SELECT pg_terminate_backend(reader.pid) FROM pg_stat_activity AS reader, pg_stat_activity AS startup"
            " WHERE startup.backend_type = 'startup' AND (startup.wait_event_type IN ('Lock', 'BufferPin')"
            " OR startup.wait_event IN ('BufferCleanup', 'RecoveryConflictSnapshot', 'RecoveryConflictTablespace'))"
            " AND reader.backend_type = 'client backend' AND reader.state <> 'idle' AND reader.pid <> pg_backend_pid()"
            " AND coalesce(reader.xact_start, reader.backend_start) < clock_timestamp() - $1::interval",
            [PATIENCE],
        )
        return bool(resumed or ended)

    def create_slot(self, name: str) -> None:
        """Create a physical slot unless it exists. It reserves WAL immediately, not from its first use."""
        self.execute(
            "SELECT pg_create_physical_replication_slot($1::name, true)"
            " WHERE NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = $1::name)",
            [name],
        )

    def drop_slot(self, name: str) -> None:
        """Drop a slot if it exists. Raise PostgresError if it is active."""
        self.execute(
            "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = $1::name", [name]
        )

    def advance_slots(self, targets: Sequence[tuple[str, int]]) -> None:
        """Advance each inactive slot to its LSN, at most to this server's replay position. No slot moves backwards."""
        names, places = zip(*targets, strict=True)
        self.execute(
            "SELECT pg_replication_slot_advance(slot_name, lsn) FROM pg_replication_slots"
            " JOIN unnest($1::name[], $2::pg_lsn[]) AS target(name, lsn) ON name = slot_name"
            " WHERE NOT active AND restart_lsn < lsn",
            [f"{{{','.join(names)}}}", f"{{{','.join(map(format_lsn, places))}}}"],
        )

    def shown_sync_version(self) -> int:
        """Return the synchronous set version that a new connection shows.

        The postmaster has by then signalled every other process to load it. UNKNOWN_SYNC_VERSION means that the loaded
        set was not written by the appliance.
        """
        ((shown,),) = self._in_new_session(f"SELECT {SHOWN_SYNC_VERSION}", _OPTIONS, ORDER_LIMIT_S)
        return read_sync_version(shown)

    def go_home(self) -> bool:
        """Switch back to database `postgres` if it accepts connections. Return whether it does."""
        if self.database == "postgres":
            return True
        found = "SELECT FROM pg_database WHERE datname = 'postgres' AND datallowconn"
        if not self.execute(found, limit_s=ASIDE_LIMIT_S):
            return False
        self.close()
        self._target["dbname"] = "postgres"
        return True

    def wrong_line(self) -> str:
        """Describe a configuration line that keeps every reload from taking effect; empty if there is none."""
        found = self.execute(_WRONG_LINE, limit_s=ASIDE_LIMIT_S)
        return "; ".join(
            f"{file} line {line}: {name} {error}: reloads have no effect until it is fixed"
            for file, line, name, error in found
        )

    def wrong_roles(self, credentials: Credentials) -> tuple[str, ...]:
        """Return the roles that could not log in with these passwords, or lack a privilege that the node needs."""
        wrong = wrong_roles(self.execute(OWN_ROLES, limit_s=ASIDE_LIMIT_S), credentials)
        if REWIND_ROLE in wrong or self.database != "postgres":
            return wrong
        return (*wrong, *(str(role) for (role,) in self.execute(LACKS_PRIVILEGES, limit_s=ASIDE_LIMIT_S)))

    def names_after(self, prefix: str, file: str) -> list[str]:
        """Return the word after each `prefix` in a file. PostgreSQL reads it, so a hung disk costs only the timeout."""
        found = (
            "SELECT left(name[1], 63) FROM regexp_matches("
            r"encode(pg_read_binary_file($1, 0, 1048576, true), 'escape'), $2 || ' *([\w.]*)', 'g') AS name LIMIT 8"
        )
        return [name or "" for (name,) in self.execute(found, [file, prefix], limit_s=ASIDE_LIMIT_S)]

    def ask_with_defaults(self, sql: str) -> list[Row]:
        """Run a query in a new session that has the server's own `synchronous_commit`."""
        return self._in_new_session(sql, [option for option in _OPTIONS if option != _LOCAL_COMMIT], ASIDE_LIMIT_S)

    def synchronize_subscription(self, database: str, name: str) -> None:
        statement = f"ALTER SUBSCRIPTION {quoted(name)} SET (synchronous_commit = 'on')"
        options = (*_OPTIONS, "session_replication_role=replica")  # without the user's event triggers
        self._in_new_session(statement, options, ASIDE_LIMIT_S, dbname=database)

    def send_feedback(self, slots: Sequence[str], catalog_xmin: int = 0) -> None:
        """Stream through idle physical slots just to clear xmin and set catalog_xmin. No flush position is sent.

        `catalog_xmin` is a 64-bit transaction ID, or 0 for none.
        """
        until_s, (epoch, xid) = time.monotonic() + ASIDE_LIMIT_S, divmod(catalog_xmin, 1 << 32)
        wire = open_session(self._conninfo(_OPTIONS, replication="database"), until_s, plain=True)
        with closing(wire):
            ((_, timeline, lsn, _),) = wire.ask("IDENTIFY_SYSTEM", (), until_s)
            for slot in slots:
                command = f'START_REPLICATION SLOT "{slot}" PHYSICAL {lsn} TIMELINE {timeline}'
                wire.stream_once(command, _FEEDBACK.pack(b"h", xid, epoch), until_s)

    def _in_new_session(self, sql: str, options: Sequence[str], limit_s: float, **target: str) -> list[Row]:
        until_s = time.monotonic() + limit_s
        wire = open_session(self._conninfo(options, **target), until_s) if target else self._connect(options, until_s)
        with closing(wire):
            return wire.ask(sql, (), until_s)

    def mend_roles(self, credentials: Credentials) -> None:
        present = [row[0] for row in self.execute(OWN_ROLES)]
        for statement in make_roles(credentials, self._connected(0).server_version // 10000, present):
            self.execute(statement)

    def mark_wal(self) -> int:
        """Write and locally flush a WAL record, which every walsender must send. Return the flush LSN after it."""
        self.execute(commit_probe.MARKER)
        ((lsn,),) = self.execute("SELECT pg_current_wal_flush_lsn()")
        return parse_lsn(lsn or "")

    def commits_wait(self) -> bool | None:
        """Commit on a separate connection, and return whether that was seen to wait for a standby (R8 a)."""
        until_s = time.monotonic() + ORDER_LIMIT_S
        with closing(self._connect((*_OPTIONS, *commit_probe.OPTIONS), until_s)) as writer:
            return commit_probe.commits_wait(self._connected(until_s), writer, until_s - time.monotonic())

    def walsender_pids(self) -> frozenset[int]:
        """List the running walsenders. After `shown_sync_version`, any later one starts with that version."""
        return frozenset(int(pid or 0) for (pid,) in self.execute("SELECT pid FROM pg_stat_replication"))

    def end_walsender(self, pid: int) -> None:
        self.execute("SELECT pg_terminate_backend(pid) FROM pg_stat_replication WHERE pid = $1", [str(pid)])

    def end_walsenders(self, application_name: str) -> None:
        """Signal the walsenders of this name to terminate, without waiting. A hung one stays in later status queries.

        Names are compared case-insensitively, as PostgreSQL does for synchronous standbys.
        """
        self.execute(
            "SELECT pg_terminate_backend(pid) FROM pg_stat_replication WHERE lower(application_name) = lower($1)",
            [application_name],
        )

    def execute(self, sql: str, parameters: Sequence[str | None] = (), *, limit_s: float = ORDER_LIMIT_S) -> list[Row]:
        """Run one statement with text parameters and results. After PostgresUnreachable its outcome is unknown."""
        until_s = time.monotonic() + limit_s
        return self._connected(until_s).ask(sql, parameters, until_s)

    def execute_prepared(self, sql: str, parameters: Sequence[str | None], *, limit_s: float) -> list[Row]:
        """Act as `execute`, for a frequent statement."""
        until_s = time.monotonic() + limit_s
        return self._connected(until_s).ask_prepared(sql, parameters, until_s)

    def checkpoint(self, limit_s: float, *, switch_wal: bool = False) -> bool:
        """Start a checkpoint on a separate connection, without waiting. Return False if one is still running.

        After `limit_s` it counts as failed, but PostgreSQL continues it even if the connection is closed.
        """
        if self.checkpointing:
            return False
        until_s = time.monotonic() + ORDER_LIMIT_S
        wire = self._connect([*_OPTIONS, "statement_timeout=0"], until_s)
        wire.send(_SWITCH_WAL if switch_wal else "CHECKPOINT", (), until_s)
        self._checkpoint = _Checkpoint(wire, time.monotonic() + limit_s, switching=switch_wal)
        return True

    @property
    def checkpointing(self) -> bool:
        return self._checkpoint is not None and self._checkpoint.running()

    @property
    def checkpoint_error(self) -> str | None:
        """The error of the last checkpoint started here; None if it is running, succeeded, or there was none."""
        return self._checkpoint.error if self._checkpoint else None

    def close(self) -> None:
        """Close the connection. The next call reconnects."""
        if self._wire is not None:
            self._wire.close()
        self._wire, self._known = None, self._known.for_new_session()
        self._last = None

    def release_reserve(self) -> None:
        """Close the connection if it is a walsender, so that the next call tries an ordinary one."""
        if self._wire is not None and self._wire.is_walsender:
            self.close()

    def _connected(self, until_s: float) -> SqlConnection:
        if self._wire is None or self._wire.closed:
            self._known = self._known.for_new_session()
            self._last = None
            self._wire = self._slow_login.take() or self._connect(_OPTIONS, until_s)
            self._slow_login.abandon()
        return self._wire

    def _connect(self, options: Sequence[str], until_s: float) -> SqlConnection:
        """Connect, as a walsender if all connection slots are taken, including the superuser's.

        max_wal_senders is a separate limit that only members use. Without this, a new node process could not observe a
        PostgreSQL that is merely busy.
        """
        try:
            return open_session(self._conninfo(options), until_s)
        except PostgresUnreachable as error:
            if any(ALL_TAKEN.search(line) for line in error.lines):
                return open_session(self._conninfo(options, replication="database"), until_s, plain=True)
            if any(_NOT_READY in line for line in error.lines):
                raise
            if not error.lines or pq.PGconn.ping(self._conninfo((), connect_timeout="2").encode()) != pq.Ping.OK:
                raise
            self.refusal = "; ".join(error.lines)
            return self._connect_elsewhere(options, until_s)

    def _connect_elsewhere(self, options: Sequence[str], until_s: float) -> SqlConnection:
        """Connect to a server that accepts connections but rejected this one.

        The database may have been dropped. template1 is the last resort, as a session there blocks CREATE DATABASE.
        """
        with suppress(PostgresUnreachable):  # it may have been starting a moment ago
            return self._accepted(open_session(self._conninfo(options), until_s))
        wire = open_session(self._conninfo(options, dbname="template1"), until_s)
        found = wire.ask(_OTHER_DATABASE, [self._target["dbname"]], until_s)
        if not found:
            return self._accepted(wire)
        wire.close()
        self._target["dbname"] = found[0][0] or ""
        return self._accepted(open_session(self._conninfo(options), until_s))

    def _accepted(self, wire: SqlConnection) -> SqlConnection:
        self.refusal = ""
        return wire

    def conninfo(self, *options: str, **more: str) -> str:
        """Return the connection string for another session like the node's own. Callable from any thread."""
        return self._conninfo((*_OPTIONS, *options), **more)

    def _conninfo(self, options: Sequence[str], **more: str) -> str:
        written = " ".join(f"-c {option}" for option in options)
        return keywords({**self._target, "application_name": "appliance", "options": written, **more})


class _Checkpoint:
    def __init__(self, wire: SqlConnection, until_s: float, *, switching: bool) -> None:
        self._wire, self._switching = wire, switching
        self._until_s = until_s
        self._ended = False
        self.error: str | None = None

    def running(self) -> bool:
        if not self._ended:
            try:
                self._ended = self._look()
            except PostgresError as error:
                self._ended, self.error = True, str(error)
            if self._ended:
                self._wire.close()
        return not self._ended

    def _look(self) -> bool:
        if self._wire.answered():
            self._wire.answer(self._until_s)
            if not self._switching:
                return True
            self._switching = False
            self._wire.send("CHECKPOINT", (), time.monotonic() + ORDER_LIMIT_S)
        if time.monotonic() > self._until_s:
            raise PostgresUnreachable("checkpoint", None, ["timed out"])
        return False


class SlowLogin:
    """Logs in beside the caller, for a server that needs longer for each login than the caller can wait.

    At most one login is awaited. Used by one thread, which never waits here.
    """

    def __init__(self) -> None:
        self._login: Future[SqlConnection | None] | None = None

    def start(self, conninfo: str) -> None:
        if self._login is not None:
            return
        login: Future[SqlConnection | None] = Future()
        with suppress(RuntimeError):  # out of threads: the caller's own attempts go on
            threading.Thread(target=_log_in, args=(conninfo, login), name="login", daemon=True).start()
            self._login = login

    def take(self) -> SqlConnection | None:
        """Return the session if the login has succeeded."""
        login = self._login
        if login is None or not login.done():
            return None
        self._login = None
        return login.result()

    def abandon(self) -> None:
        """Close the session, now or when the login ends."""
        if self._login is not None:
            self._login.add_done_callback(_close)
            self._login = None


def _log_in(conninfo: str, login: Future[SqlConnection | None]) -> None:
    try:
        login.set_result(open_session(conninfo, time.monotonic() + _SLOW_LOGIN_LIMIT_S))
    except PostgresError:
        login.set_result(None)


def _close(login: Future[SqlConnection | None]) -> None:
    if (wire := login.result()) is not None:
        wire.close()
