"""On the coordinator's primary: write a restore point in all groups while no distributed transaction commits (R27)."""

import math
import threading
import time
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, closing

from appliance.cluster.citus.groups import linked_groups
from appliance.cluster.citus.points import ARCHIVE_LIMIT_S, ConsistentPoint, GroupPosition
from appliance.cluster.citus.values import COORDINATOR
from appliance.cluster.joint.roles import holds_clients
from appliance.cluster.lsn import parse_lsn
from appliance.features.citus.rules.rows import Address
from appliance.features.citus.runtime import catalog
from appliance.features.citus.runtime.duty import Duty, Round, Shared
from appliance.features.citus.runtime.session import APPLICATION, Session
from appliance.node.runtime.clock import boottime_s, wall_s
from appliance.postgres.config.settings import CA_BUNDLE
from appliance.postgres.util.errors import PostgresError, PostgresUnreachable

EVERY_S = 60.0
_RETRY_S = 5.0
_LOCKED_LIMIT_S = 0.35
_SETTINGS = (
    "SELECT current_setting('archive_mode'), set_config('lock_timeout', '250ms', false),"
    " set_config('idle_in_transaction_session_timeout', '400ms', false), set_config('log_min_messages', 'fatal', false)"
)
_WRITE = "SELECT lsn, pg_walfile_name(lsn - 1) FROM pg_create_restore_point($1) AS lsn"
_IS_ARCHIVED = (
    "SELECT last_archived_wal ~ '^[0-9A-F]{24}$' AND last_archived_wal COLLATE \"C\" >= $1 FROM pg_stat_archiver"
)
_BLOCKER = """
SELECT l.pid, usename, application_name, floor(date_part('epoch', clock_timestamp() - xact_start))
FROM pg_locks AS l LEFT JOIN pg_stat_activity USING (pid)
WHERE granted AND mode <> 'AccessShareLock' AND relation = ANY ($1::regclass[])
  AND database = (SELECT oid FROM pg_database WHERE datname = current_database())
  AND (l.pid IS NULL OR (application_name <> $2 AND xact_start < clock_timestamp() - interval '250ms'))
ORDER BY xact_start LIMIT 1
"""
"""A prepared transaction holds its locks without a process."""
_LOCK_NOT_AVAILABLE = "55P03"


class BlockedError(PostgresError):
    """Work that an operator can end, or wait for, prevents the point."""


class Points(Duty):
    name = "record a point to which all groups can be restored"
    patience_s, least_retry_s = 5 * EVERY_S, _RETRY_S

    def __init__(self, shared: Shared) -> None:
        super().__init__(shared)
        self._lock, self._due_s = threading.Lock(), 0.0
        self._occasion: object = None

    def step(self, now: Round, _failures: list[str]) -> float:
        state = now.state
        if (
            now.policy.group != COORDINATOR
            or not state.backups.catalog
            or holds_clients(state)
            or not linked_groups(state)
        ):
            return _RETRY_S
        if (after := (now.epoch, state.backups.last_backup)) != self._occasion or boottime_s() >= self._due_s:
            self.record(now)
            self._occasion, self._due_s = after, boottime_s() + EVERY_S
        return _RETRY_S

    def record(self, now: Round) -> None:
        """Callable from any thread. Raises PostgresError."""
        try:
            self._record(now)
        except PostgresError as error:
            # This node's own deadline can pass just before the lock's.
            if error.sqlstate == _LOCK_NOT_AVAILABLE or isinstance(error, PostgresUnreachable):
                self._name_blocker(now)
            raise

    def _name_blocker(self, now: Round) -> None:
        """Raise BlockedError if a transaction holds a lock that the point needs."""
        with ExitStack() as stack:
            groups, _ = self._sessions(now, stack)
            for group, sessions in groups.items():
                tables = "pg_dist_transaction" + (",pg_dist_node,pg_dist_partition" if group == COORDINATOR else "")
                for session in sessions:
                    for pid, user, application, age_s in session.ask(_BLOCKER, f"{{{tables}}}", APPLICATION):
                        place = f"in database {session.database} of group {group}"
                        if not pid:
                            raise BlockedError(f"a prepared transaction {place} locks Citus' metadata; finish it")
                        raise BlockedError(
                            f"session {pid} (user {user}, application {application!r}) {place} has locked Citus'"
                            f" metadata in a transaction of {age_s} s; wait for its end, or run"
                            f" `appliance activity terminate {pid}` in that group"
                        )

    def _sessions(self, now: Round, stack: ExitStack) -> tuple[dict[int, list[Session]], dict[int, Address]]:
        """Return each group's sessions, one for each Citus database, and the addresses of the workers."""
        local = [stack.enter_context(closing(Session(self.shared.config, name))) for name in now.policy.databases]
        workers = _workers(local)
        groups = {COORDINATOR: local}
        for group, address in workers.items():
            groups[group] = [stack.enter_context(closing(self._connect(each.database, address))) for each in local]
        return groups, workers

    def _record(self, now: Round) -> None:
        with self._lock, ExitStack() as stack:
            groups, workers = self._sessions(now, stack)
            local = groups[COORDINATOR]
            for group, session in ((group, session) for group, sessions in groups.items() for session in sessions):
                if catalog.local_group(session) != group or session.column(_SETTINGS) == ["off"]:
                    raise PostgresError(f"group {group} does not archive its WAL; enable backups there")
            point, segments, locked_s = _write(groups, workers)
            _await_archives({group: groups[group][0] for group in workers}, segments, point)
            # The commit gives the record a time, by which a restore finds it.
            entries = "SELECT pg_create_restore_point(entry), pg_current_xact_id() FROM string_to_table($1, ',') entry"
            local[0].ask(entries, ",".join(point.entries()))
            local[0].ask("SELECT pg_switch_wal()")
        self.shared.events.emit("citus.point", "debug", name=point.name, locked_s=round(locked_s, 3))

    def _connect(self, database: str, address: Address) -> Session:
        config = self.shared.config
        assert config.tls is not None
        assert config.server_tls is not None
        files = {
            "sslrootcert": config.server_tls.linked_ca or config.postgresql.data_dir / CA_BUNDLE,
            "sslcert": config.tls.cert,
            "sslkey": config.tls.key,
        }
        target = {"host": address[0], "port": address[1], "sslmode": "verify-full", "gssencmode": "disable", **files}
        return Session(config, database, **{name: str(value) for name, value in target.items()})


def _workers(sessions: Sequence[Session]) -> dict[int, Address]:
    if any(catalog.running_job(session) is not None for session in sessions):
        raise BlockedError("a shard is being moved; wait for that, or run `appliance citus rebalance --stop`")
    if any(map(catalog.moves_shards, sessions)):  # also the remains of a failed move, which no command may end
        raise PostgresError("a shard is being moved")
    rows = (row for session in sessions for row in catalog.node_rows(session))
    return {row.group: row.address for row in rows if row.role == "primary" and row.group != COORDINATOR}


def _write(
    groups: Mapping[int, Sequence[Session]], workers: Mapping[int, Address]
) -> tuple[ConsistentPoint, dict[int, str], float]:
    """Return the point, its WAL segment in each group, and for how long commits had to wait."""
    everywhere, began_s = [session for sessions in groups.values() for session in sessions], time.monotonic()

    def at_once(sessions: Sequence[Session], sql: str, *parameters: str) -> list[list[str]]:
        for session in sessions:
            session.wire.send(sql, parameters, began_s + _LOCKED_LIMIT_S)
        answers = [session.wire.answer(began_s + _LOCKED_LIMIT_S) for session in sessions]
        return [[value or "" for value in rows[0]] for rows in answers if rows]

    at_once(everywhere, "BEGIN")
    at_once(groups[COORDINATOR], "LOCK pg_dist_node, pg_dist_partition IN EXCLUSIVE MODE")
    if _workers(groups[COORDINATOR]) != workers:
        raise PostgresError("pg_dist_node has changed")
    at_once(everywhere, "LOCK pg_dist_transaction IN EXCLUSIVE MODE")
    point = ConsistentPoint(math.ceil(wall_s() * 1000))
    written = dict(zip(groups, at_once([each[0] for each in groups.values()], _WRITE, point.name), strict=True))
    at_once(everywhere, "ROLLBACK")  # each answer proves that its locks have lasted
    positions = tuple(GroupPosition(group, int(file[:8], 16), parse_lsn(lsn)) for group, (lsn, file) in written.items())
    segments = {group: file for group, (_, file) in written.items()}
    return ConsistentPoint(point.unix_ms, positions), segments, time.monotonic() - began_s


def _await_archives(workers: Mapping[int, Session], segments: Mapping[int, str], point: ConsistentPoint) -> None:
    for session in workers.values():
        session.ask("SELECT pg_switch_wal()")
    for group, session in workers.items():
        while session.column(_IS_ARCHIVED, segments[group]) != ["t"]:
            if wall_s() - point.unix_ms / 1000 > ARCHIVE_LIMIT_S - _RETRY_S:
                raise PostgresError(f"group {group} has not archived WAL segment {segments[group]} in time")
            time.sleep(0.1)
