"""Prove that every database of a restored copy can be opened, before the copy replaces anything (R19).

Nothing here commits: the copy's first commit would mark it as a history that was in use.
"""

import re
from contextlib import suppress

from appliance.cluster.lsn import format_lsn
from appliance.features.backup.jobs.archived_wal import ArchivedWal
from appliance.features.backup.jobs.notes import some
from appliance.features.backup.jobs.replay import Replay
from appliance.features.backup.repository import Repository
from appliance.features.backup.windows import history_of
from appliance.frozen import replace
from appliance.postgres.util.errors import PostgresError

_SEARCH_LIMIT_S = 60.0
_DATABASES = """
    SELECT encode(textsend(datname), 'hex'), oid, datconnlimit = -2, datallowconn, ctid,
        pg_relation_filenode('pg_database')
    FROM pg_database ORDER BY datname
"""
_LEFT = """
    SELECT 'unlogged tables, which are empty', oid::regclass::text FROM pg_class
    WHERE relpersistence = 'u' AND relkind = 'r'
    UNION ALL SELECT 'prepared transactions to resolve', gid FROM pg_prepared_xacts WHERE database = current_database()
    UNION ALL SELECT 'unlogged sequences, which start again', oid::regclass::text FROM pg_class
    WHERE relpersistence = 'u' AND relkind = 'S'
    UNION ALL SELECT 'publications whose subscribers may be ahead', pubname::text FROM pg_publication
    WHERE pubname <> 'appliance_upgrade'
    UNION ALL SELECT 'foreign tables, whose rows are in no backup', ftrelid::regclass::text FROM pg_foreign_table
    UNION ALL SELECT 'schedulers whose jobs a restored cluster runs', extname::text FROM pg_extension
    WHERE extname IN ('pg_cron', 'pg_partman', 'timescaledb')
"""


def prove(replay: Replay, *, allow_damage: bool, only: str = "") -> list[str]:
    """Return what the operator must know about the running copy. Raises PostgresError if a database is unusable."""
    replay.progress.phase("opening every database")
    problems, left = [], dict[str, list[str]]()
    for encoded, oid, invalid, allowed, row, file in _databases(replay, only):
        name = bytes.fromhex(encoded).decode(errors="replace")
        if invalid == "t":
            problems.append(f"database {name!r} is in the middle of DROP DATABASE{_before_drop(replay, file, row)}")
        elif not any(any(replay.copy.glob(f"{top}/{oid}/PG_VERSION")) for top in ("base", "pg_tblspc/*/*")):
            problems.append(f"database {name!r} has no files")
        elif allowed == "t" and name.encode().hex() == encoded:
            try:
                for what, each in _ask(replay, name, _LEFT):
                    left.setdefault(what, []).append(f"{each} in {name}")
            except PostgresError as error:
                problems.append(f"database {name!r} cannot be opened: {error}")
    if problems and not allow_damage:
        raise PostgresError(f"at the target, {'; '.join(problems[:3])}; to restore it anyway, pass --allow-damage")
    return [*problems, *(f"{what}: {len(names)} ({some(names)})" for what, names in left.items())]


def _databases(replay: Replay, only: str) -> list[list[str]]:
    rows = _ask(replay, "postgres", _DATABASES)
    chosen = [row for row in rows if not only or row[0] == only.encode().hex()]
    if not chosen:
        names = ", ".join(repr(bytes.fromhex(row[0]).decode(errors="replace")) for row in rows[:20])
        raise PostgresError(f"database {only!r} does not exist at the target; these do: {names}")
    return chosen


def needs_other_databases(replay: Replay, name: str) -> bool:
    """Return whether a database that was left out has taken this name since the backup, or was its template."""
    if not replay.contents.excluded:
        return False
    ((_, oid, *_),) = _databases(replay, name)
    return is_left_out(replay, oid)


def is_left_out(replay: Replay, oid: str) -> bool:
    """Return whether the copy has only zeros for this database, or had them for its template."""
    if not replay.contents.excluded:
        return False
    maps = (file for top in ("base", "pg_tblspc/*/*") for file in replay.copy.glob(f"{top}/{oid}/pg_filenode.map"))
    return oid in replay.contents.excluded or any(not any(file.read_bytes()) for file in maps)


def _ask(replay: Replay, database: str, sql: str) -> list[list[str]]:
    return replace(replay.server, name=database, encoding="SQL_ASCII").ask(sql)


def _before_drop(replay: Replay, file: str, row: str) -> str:
    """Name the position of the record that marked this row of pg_database as invalid."""
    plan, (block, offset) = replay.plan, row.strip("()").split(",")
    marking = re.compile(rf"INPLACE off:? {offset}\b.* rel 1664/0/{file} blk {block}\b")
    wal = ArchivedWal(Repository(replay.site, plan.stanza), replay.binaries, _SEARCH_LIMIT_S)
    stop_lsn, size = plan.target.lsn or plan.end_lsn, plan.segment_bytes
    with suppress(PostgresError, TimeoutError):
        for segment in range((stop_lsn - 1) // size, plan.backup.stop_lsn // size - 1, -1):
            for lsn, text in wal.records(history_of(plan), segment, "Heap")[::-1]:
                if lsn < stop_lsn and marking.match(text):
                    return f", which begins after `--to-lsn {format_lsn(lsn)} --timeline {plan.timeline}`"
    return ", so choose an earlier target"
