"""The primary's part: publish every database, watch for what is not replicated, and prove a rollback lossless."""

import hashlib
import re
import time
from collections.abc import Callable
from pathlib import Path

from appliance.cluster.lsn import parse_lsn
from appliance.cluster.values import Position
from appliance.features.upgrade.current import sql
from appliance.features.upgrade.jobs.server import Server
from appliance.features.upgrade.jobs.user_code import Ask, muted
from appliance.node.instance.watches.lag import BacklogMeter
from appliance.postgres.client.unprivileged import admit_reader, dismiss_reader
from appliance.postgres.config import subscriptions
from appliance.postgres.datadir.control import read_control
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.subprocesses import stream
from appliance.postgres.wal.segments import waldump_range

_WRITERS_LIMIT_S = 5.0
_RECONNECT_LIMIT_S = 4.0
_WRITE = re.compile(
    r"rmgr: (?:Heap2?|Sequence) .*desc: (?:MULTI_|HOT_)?(?:INSERT|UPDATE|DELETE|TRUNCATE|LOG)"
    r"(?:.* rel \d+/\d+/(\d+) )?"
)
_STATISTICS = {2619, 2840, 3429, 3430}
"""The files that autovacuum writes to."""
_RECORD_HEADER_BYTES = 24
_FIRST_USER_FILE = 16384
_DURABLY = "-c synchronous_commit=on"
_MARKER = "SELECT pg_logical_emit_message(true, 'appliance', '')"


def publish(server: Server, binaries: Binaries, data_dir: Path, start: Position) -> str:
    """Return the digest. A slot can decode only what follows its publication."""
    digests = []
    for database, slot in server.ask(sql.DATABASES):
        with server.session(database) as ask:
            ask(sql.PUBLISH)
            admit_reader(server.conninfo(database))
            ask(sql.CREATE_SLOT, slot)
            digests.append(ask(sql.STANDING)[0][1])
    end = Position(start.timeline, max(parse_lsn(slot[2]) for slot in server.ask(sql.SLOTS)))
    if any(file >= _FIRST_USER_FILE for file in _written(binaries, data_dir, start.lsn, end)):
        raise PostgresError("a local session or a background worker wrote before the replication began; stop it first")
    return _digest(server, digests)


def _digest(server: Server, digests: list[str]) -> str:
    return f"{server.column(sql.SHARED)[0]} {hashlib.sha256(' '.join(digests).encode()).hexdigest()[:32]}"


def unpublish(server: Server, *, finish: bool) -> None:
    """The trigger's function stays until the finish, because a running migration may still call it."""
    for database in server.databases():
        with server.session(database, _DURABLY) as ask:
            ask(sql.REMOVE if finish else sql.UNPUBLISH)
    server.ask(sql.DROP_SLOTS)
    dismiss_reader(server.conninfo(settings=_DURABLY))


def problem(server: Server, published: str) -> str:
    """Return why the kept member can never have all changes, or an empty string."""
    if not published.startswith(server.column(sql.SHARED)[0]):
        return "a role, database or tablespace was created, changed or dropped"
    slots, digests = server.column(sql.SLOTS), []
    for database, slot in server.ask(sql.DATABASES):
        ((change, digest),) = server.ask(sql.STANDING, database)
        if change or slot not in slots:
            return f"{change or 'the primary has no valid slot for it'} in database {database}"
        digests.append(digest)
    return (
        ""
        if _digest(server, digests) == published
        else "an owner, event trigger, publication or materialized view has changed"
    )


class Lag:
    """Measures the kept member's lag. A connection proves nothing, because a failing apply worker reconnects."""

    def __init__(self) -> None:
        self._last: dict[str, tuple[str, int, int]] = {}
        self._working: dict[str, str] = {}
        self._backlog = BacklogMeter()
        self.bytes_per_s = 0

    def measure_bytes(self, server: Server) -> int | None:
        """Return None unless each slot has caught up or advanced on its present connection.

        A large transaction confirms nothing until its end. `wal_sender_timeout` ends the connection of a hung worker.
        """
        slots = {name: (pid, parse_lsn(at), parse_lsn(end)) for name, pid, at, end in server.ask(sql.SLOTS)}
        last, self._last = slots | self._last, slots
        if slots:
            (_, least_lsn, end_lsn), now_s = min(slots.values(), key=lambda slot: slot[1]), time.monotonic()
            self._backlog.extend(end_lsn, now_s)
            self._backlog.forget(least_lsn)
            self.bytes_per_s = self._backlog.advance(least_lsn, now_s).bytes_per_s
        for name, (pid, confirmed_lsn, _) in slots.items():
            last_pid, last_lsn, last_end_lsn = last[name]
            if pid and (confirmed_lsn >= last_end_lsn or (pid == last_pid and confirmed_lsn > last_lsn)):
                self._working[name] = pid
        if any(self._working.get(name) != pid for name, (pid, _, _) in slots.items()):
            return None
        return max((max(0, end_lsn - confirmed_lsn) for _, confirmed_lsn, end_lsn in slots.values()), default=None)


def try_catching_up(server: Server, continues: Callable[[], bool]) -> None:
    """Raise PostgresError unless the kept member confirms the present commits. Consumers receive no message."""
    with server.session() as ask:
        _await_confirmed(ask, "SELECT pg_current_wal_insert_lsn(), pg_current_xact_id()", continues)


def _await_confirmed(ask: Ask, marker: str, continues: Callable[[], bool]) -> None:
    """Wait for the position that `marker` returns. Give up on a slot that loses its connection without progress."""
    databases = {slot: database for database, slot in ask(sql.DATABASES)}
    marker_lsn, since = parse_lsn(ask(marker)[0][0]), dict[tuple[str, int], tuple[float, str]]()
    while True:
        slots = {name: (pid, parse_lsn(confirmed)) for name, pid, confirmed, _ in ask(sql.SLOTS)}
        behind = {name: found for name in databases if (found := slots.get(name, ("", 0)))[1] < marker_lsn}
        if not behind:
            return
        for name, (pid, confirmed_lsn) in behind.items():
            since_s, first_pid = since.setdefault((name, confirmed_lsn), (time.monotonic(), pid))
            if time.monotonic() - since_s > _RECONNECT_LIMIT_S and (not pid or pid != first_pid):
                raise PostgresError(f"the kept member does not apply the changes of database {databases[name]}")
            if not continues():
                raise PostgresError(f"the kept member has not caught up with database {databases[name]}")
        time.sleep(0.02)
        ask(marker)  # only new WAL makes a subscriber reply


def await_kept(server: Server, continues: Callable[[], bool]) -> int:
    """Return a position before which the kept member has flushed every change. Raises PostgresError."""
    for database in server.column(sql.DATABASES):  # an owner may have revoked it, or 0.4.0 may have published
        admit_reader(server.conninfo(database))
    until_s = time.monotonic() + _WRITERS_LIMIT_S
    with server.session() as ask:
        while True:  # the position comes first: a transaction that has written before it has ended by the check
            start_lsn = parse_lsn(ask("SELECT pg_current_wal_insert_lsn()")[0][0])
            if not (writers := ask(sql.WRITERS)):
                break
            if time.monotonic() > until_s:
                raise PostgresError(writers[0][0])
            time.sleep(0.02)
        _await_confirmed(ask, _MARKER, continues)
    return start_lsn


def audit(binaries: Binaries, data_dir: Path, start_lsn: int, end: Position) -> None:
    """Raise PostgresError if a session that the connection gate does not cover has written before the shutdown."""
    # After a WAL switch, pg_waldump reads the checkpoint's header before it notices the end.
    if _written(binaries, data_dir, start_lsn, Position(end.timeline, end.lsn + _RECORD_HEADER_BYTES)) - _STATISTICS:
        raise PostgresError("a local session or a background worker wrote during the rollback; stop it first")


def _written(binaries: Binaries, data_dir: Path, start_lsn: int, end: Position) -> set[int]:
    """Return the file numbers of the changed tables and sequences."""
    files = set[int]()

    def check(line: str) -> None:
        if found := _WRITE.match(line):
            files.add(int(found[1] or _FIRST_USER_FILE))

    segment_bytes = read_control(binaries, data_dir).wal_segment_bytes
    span = waldump_range(data_dir / "pg_wal", end.timeline, start_lsn, end.lsn, segment_bytes)
    stream([binaries.tool("pg_waldump"), *span], check)
    return files


def end_subscriptions(server: Server) -> None:
    """On the old version after a rollback. The user's subscriptions lack what the new version has confirmed."""
    for database in server.column(sql.DATABASES):
        with server.session(database, f"{_DURABLY} -c lock_timeout=10s") as ask:
            if ask(sql.SUBSCRIPTION):
                with muted(ask):
                    ask(f"ALTER SUBSCRIPTION {sql.NAME} SET (slot_name = NONE)")
                    ask(f"DROP SUBSCRIPTION {sql.NAME}")
    with server.session(settings=_DURABLY) as ask:
        ask(subscriptions.DISABLE)
