"""The primary's part: publish every database, watch for what is not replicated, and prove a rollback lossless."""

import hashlib
import re
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from appliance.cluster.lsn import parse_lsn
from appliance.cluster.values import Position
from appliance.features.upgrade.current import sql
from appliance.features.upgrade.jobs.server import Server
from appliance.features.upgrade.rules.messages import MatchKept
from appliance.postgres.datadir.control import read_control
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.subprocesses import stream
from appliance.postgres.wal.segments import waldump_range

_WRITERS_LIMIT_S = 5.0
_COMPARED_BYTES, _COMPARED_TABLES = 32 << 20, 200
"""Of all databases together. Clients wait while the rows are counted."""
_BATCH = 500
_WRITE = re.compile(
    r"rmgr: (?:Heap2?|Sequence) .*desc: (?:MULTI_|HOT_)?(?:INSERT|UPDATE|DELETE|TRUNCATE|LOG)"
    r"(?:.* rel \d+/\d+/(\d+) )?"
)
_STATISTICS = {2619, 2840, 3429, 3430}
"""The files that autovacuum writes to."""
_RECORD_HEADER_BYTES = 24
_FIRST_USER_FILE = 16384
_DURABLY = f"{sql.QUIET} -c synchronous_commit=on"
_REFRESH_LIMIT_S = 86400.0


def publish(server: Server, binaries: Binaries, data_dir: Path, start: Position) -> str:
    """Return the digest. A slot can decode only what follows its publication."""
    digests = []
    for database, slot in server.ask(sql.DATABASES):
        with server.session(database, sql.QUIET) as ask:
            ask(sql.PUBLISH)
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
            for statement in (sql.UNPUBLISH, sql.REMOVE) if finish else (sql.UNPUBLISH,):
                ask(statement)
    server.ask(sql.DROP_SLOTS)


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


def lag_bytes(server: Server) -> int | None:
    """Return None unless the kept member reads every slot."""
    slots = server.ask(sql.SLOTS)
    lags = [max(0, parse_lsn(end) - parse_lsn(confirmed)) for _, active, confirmed, end in slots if active == "t"]
    return max(lags) if lags and len(lags) == len(slots) else None


def await_kept(server: Server, continues: Callable[[], bool]) -> int:
    """Return a position before which the kept member has flushed every change. Raises PostgresError."""
    until_s = time.monotonic() + _WRITERS_LIMIT_S
    with server.session() as ask:
        while True:  # the position comes first: a transaction that has written before it has ended by the check
            start_lsn = parse_lsn(ask("SELECT pg_current_wal_insert_lsn()")[0][0])
            if not (writers := ask(sql.WRITERS)):
                break
            if time.monotonic() > until_s:
                raise PostgresError(writers[0][0])
            time.sleep(0.02)
        count = len(ask(sql.DATABASES))
        marker_lsn = parse_lsn(ask("SELECT pg_logical_emit_message(true, 'appliance', '')")[0][0])
        while sum(parse_lsn(confirmed) >= marker_lsn for _, _, confirmed, _ in ask(sql.SLOTS)) < count:
            if not continues():
                raise PostgresError("the rollback has ended")
            time.sleep(0.02)
            ask("SELECT pg_logical_emit_message(true, 'appliance', '')")  # only a message makes a subscriber reply
    return start_lsn


def expectations(server: Server) -> Iterator[MatchKept]:
    """Yield all sequences, and the row counts of the smaller tables. Those that were written to come first."""
    databases = server.column(sql.DATABASES)
    tables = f"""
    SELECT t, pg_relation_size(t) FROM ({sql.TABLES}) AS tables (t)
    ORDER BY pg_stat_get_tuples_inserted(t) + pg_stat_get_tuples_deleted(t) = 0, 2
    """  # noqa: S608
    for database in databases:
        with server.session(database) as ask:
            found, counts, left_bytes = ask(tables), dict[str, str](), _COMPARED_BYTES // len(databases)
            for name, size in found:
                if int(size) <= left_bytes and len(counts) <= _COMPARED_TABLES // len(databases):
                    counts[name], left_bytes = ask(f"SELECT count(*) FROM ONLY {name}")[0][0], left_bytes - int(size)  # noqa: S608
            values = [(name, *ask(f"SELECT last_value, is_called FROM {name}")[0]) for (name,) in ask(sql.SEQUENCES)]  # noqa: S608
        yield MatchKept(database, tuple(values[:_BATCH]), counts, len(found))
        yield from (MatchKept(database, tuple(values[at : at + _BATCH])) for at in range(_BATCH, len(values), _BATCH))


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
    stream([binaries.tool("pg_waldump"), *span], check, silence_limit_s=60.0)
    return files


def end_subscriptions(server: Server) -> str:
    """On the old version after a rollback. Return which materialized views could not be refreshed."""
    failures = []
    for database in server.column(sql.DATABASES):
        with server.session(database, f"{_DURABLY} -c lock_timeout=10s", _REFRESH_LIMIT_S) as ask:
            if ask(sql.SUBSCRIPTION):
                ask(f"ALTER SUBSCRIPTION {sql.NAME} SET (slot_name = NONE)")
                ask(f"DROP SUBSCRIPTION {sql.NAME}")
            views = ask(sql.VIEWS)
            ask("SET search_path = public")  # functions in a view may rely on it
            for (view,) in views:
                try:
                    ask(f"REFRESH MATERIALIZED VIEW {view}")
                except PostgresError as error:
                    ask("SELECT")  # a lost connection is tried again
                    failures.append(f"{view} in database {database}: {error}")
    return (
        f"the rollback is done, but {len(failures)} materialized views need a refresh; {failures[0]:.500}"
        if failures
        else ""
    )
