"""Take the locks that stop a group's statements at the coordinator."""

import json
import time
from collections.abc import Mapping
from contextlib import closing, suppress

from appliance.config.model import NodeConfig
from appliance.features.citus.runtime.duty import Shared
from appliance.features.citus.runtime.session import APPLICATION, Session
from appliance.postgres.client.primary_session import LIMIT_S
from appliance.postgres.util.errors import PostgresError, PostgresUnreachable

_POLL_S = 0.1
_QUEUE_S = 0.2
"""The first wait for a table. It doubles with each attempt, so that longer transactions can end too."""
_LONGEST_QUEUE_S = 0.8
"""Below deadlock_timeout, so that this node gives way before PostgreSQL aborts an application's transaction."""
_WATCH_S = 0.005
_LOGIN_S = 0.4
"""The watcher's login must fit into the time that a worker waits beyond its cooldown."""
_OIDS = "SELECT to_regclass(name)::oid, name FROM json_array_elements_text($1::json) AS name"
_LOCKED_BY_WAITERS = """
WITH locks AS MATERIALIZED (SELECT * FROM pg_locks)
SELECT DISTINCT relation FROM locks JOIN pg_database AS d ON d.oid = database AND datname = $2
WHERE locktype = 'relation' AND granted
  AND pid = ANY (ARRAY(SELECT pid FROM locks WHERE NOT granted AND $1::int = ANY (pg_blocking_pids(pid))))
"""
"""The array is computed once. As a join, the subquery would run again for every lock."""
_IN_USE = """
SELECT relation::regclass::text, bool_or(pid IN (
  SELECT pid FROM pg_locks WHERE NOT granted AND pg_backend_pid() = ANY (pg_blocking_pids(pid))))
FROM pg_locks JOIN pg_database AS d ON d.oid = database AND datname = current_database()
WHERE locktype = 'relation' AND granted AND pid IS DISTINCT FROM pg_backend_pid() GROUP BY 1
"""
_END_BLOCKERS = """
SELECT pid, usename, CASE WHEN is_sync THEN pg_cancel_backend(pid) ELSE pg_terminate_backend(pid) END
FROM pg_stat_activity, LATERAL (SELECT application_name = 'Citus Metadata Sync Daemon') AS kind (is_sync)
WHERE pid = ANY (pg_blocking_pids($1)) AND wait_event IS DISTINCT FROM 'SyncRep'
  AND pid <> ALL (string_to_array($4, ',')::int[]) AND ($2 OR is_sync OR application_name = $3)
"""
"""Background work is repeated, so it ends at once. A session that waits for its standby is spared: terminated, it would
commit on the workers although a failover can still lose its decision. Citus' own `force` makes no such exception."""


def begin(session: Session, idle_limit_s: float) -> None:
    """Start a transaction that PostgreSQL ends by itself if this process hangs."""
    session.ask("BEGIN")
    session.set_local("idle_in_transaction_session_timeout", idle_limit_s)
    session.set_local("deadlock_timeout", LIMIT_S)


def forced(shared: Shared, session: Session, sql: str, *parameters: object, from_s: float, until_s: float) -> None:
    """Run a statement, and terminate the sessions that still block it at `from_s`. Raises PostgresError."""
    session.set_local("lock_timeout", until_s - time.monotonic())
    session.wire.send(sql, [str(each) for each in parameters], until_s)
    if not session.wire.answers_within(_POLL_S):
        ended: list[str] = []  # a second signal would restart a session's attempt to reach a lost host
        with closing(Session(shared.config, session.database)) as other:
            while time.monotonic() < until_s and not session.wire.answered():
                chosen = (session.wire.backend_pid, time.monotonic() >= from_s, APPLICATION, ",".join(ended))
                for pid, user, _ in other.ask(_END_BLOCKERS, *chosen):
                    ended.append(pid)
                    shared.events.emit("citus.terminated", "warning", database=session.database, pid=pid, user=user)
                session.wire.answers_within(_POLL_S)
    session.wire.answer(until_s + 1)


class DeadlockWatcher:
    """A second session, which ends another's wait if a user of any table that it needs waits for that session.

    If it cannot connect or fails, only `lock_timeout` ends the wait, which then stays short.
    """

    def __init__(self, config: NodeConfig, database: str) -> None:
        self._session: Session | None = None
        with suppress(PostgresError):
            self._session = Session(config, database, _LOGIN_S)

    @property
    def is_connected(self) -> bool:
        return self._session is not None

    def end_wait(self, waiter: Session, tables: Mapping[str, str]) -> str | None:
        """Return the table that is in the way, or None if the wait goes on. `tables` has the names by OID."""
        if self._session is None:
            return None
        pid = waiter.wire.backend_pid
        try:
            locked = self._session.column(_LOCKED_BY_WAITERS, pid, waiter.database, limit_s=_QUEUE_S)
            if (table := min((tables[oid] for oid in locked if oid in tables), default=None)) is not None:
                self._session.ask("SELECT pg_cancel_backend($1::int)", pid, limit_s=_QUEUE_S)
        except PostgresError:
            self.close()
            return None
        return table

    def close(self) -> None:
        if self._session is not None:
            self._session.close()
        self._session = None


def lock_tables(session: Session, watcher: DeadlockWatcher, tables: list[str], until_s: float) -> bool:
    """Lock all of these tables on this server, or none. Return whether that worked.

    Citus aborts an application's transaction for a deadlock of any duration. So take the free tables without waiting,
    and start again with a table whose user turns out to wait for this session.
    """
    session.ask("SAVEPOINT tables")
    names = json.dumps(tables, ensure_ascii=False)  # a SQL_ASCII database refuses Unicode escapes
    by_oid = {row[0]: row[1] for row in session.ask(_OIDS, names)}
    first: list[str] = []
    wait_s = _QUEUE_S
    while time.monotonic() < until_s:
        session.ask("SET LOCAL citus.enable_ddl_propagation = off")
        session.ask("SET LOCAL log_min_messages = fatal")
        session.set_local("lock_timeout", wait_s)
        missed = next(filter(None, (_queue(session, watcher, by_oid, name) for name in first)), None)
        if (missed := missed or _lock_rest(session, watcher, by_oid, {*tables} - {*first}, until_s)) is None:
            session.ask("RESET citus.enable_ddl_propagation")
            session.ask("RESET log_min_messages")
            session.ask("RELEASE tables")
            return True
        session.ask("ROLLBACK TO tables")
        first = list(dict.fromkeys((missed, *first)))
        longest_s = _LONGEST_QUEUE_S if watcher.is_connected else _QUEUE_S
        wait_s = min(2 * wait_s, longest_s, until_s - time.monotonic())
    session.ask("RELEASE tables")
    return False


def _lock_rest(
    session: Session, watcher: DeadlockWatcher, by_oid: Mapping[str, str], left: set[str], until_s: float
) -> str | None:
    """Return a table that is in the way, or None. Queue only for one that is in constant use."""
    queue_s = time.monotonic() + _QUEUE_S
    while left:
        used = {name: waits == "t" for name, waits in session.ask(_IN_USE) if name in left}
        if any(used.values()) or time.monotonic() > until_s:
            return max(sorted(left), key=lambda name: used.get(name, False))
        if (free := left - used.keys()) and _lock_free(session, sorted(free)):
            left -= free
        elif time.monotonic() < queue_s:
            time.sleep(_QUEUE_S / 40)
        elif missed := _queue(session, watcher, by_oid, name := min(used or left)):
            return missed
        else:
            left.remove(name)
    return None


def _lock_free(session: Session, tables: list[str]) -> bool:
    return _is_granted(session, _request(session, tables, " NOWAIT"))


def _queue(session: Session, watcher: DeadlockWatcher, by_oid: Mapping[str, str], table: str) -> str | None:
    """Wait for a table. Return None once it is locked, and otherwise the table that is in the way."""
    until_s = _request(session, [table])
    in_the_way = None
    while not in_the_way and time.monotonic() < until_s and not session.wire.answers_within(_WATCH_S):
        in_the_way = watcher.end_wait(session, by_oid)
    return None if _is_granted(session, until_s) else in_the_way or table


def _request(session: Session, tables: list[str], option: str = "") -> float:
    """Send the statement, and return the deadline for its answer."""
    session.ask("SAVEPOINT attempt")
    until_s = time.monotonic() + LIMIT_S
    session.wire.send(f"LOCK TABLE ONLY {', ONLY '.join(tables)}{option}", [], until_s)
    return until_s


def _is_granted(session: Session, until_s: float) -> bool:
    try:
        session.wire.answer(until_s)
    except PostgresUnreachable:
        raise
    except PostgresError:
        session.ask("ROLLBACK TO attempt")
        return False
    return True
