"""Prove that every database of a restored copy can be opened, before the copy replaces anything (R19).

Nothing here commits: the copy's first commit would mark it as a history that was in use.
"""

import re
from contextlib import suppress

from appliance.cluster.lsn import format_lsn
from appliance.features.backup.jobs.archived_wal import ArchivedWal
from appliance.features.backup.jobs.replay import PRIVATE_PORT, Replay
from appliance.features.backup.jobs.targets import history_of
from appliance.features.backup.repository import Repository, session_options
from appliance.postgres.client.connection import ask
from appliance.postgres.client.conninfo import keywords
from appliance.postgres.config.settings import SUPERUSER
from appliance.postgres.util.errors import PostgresError

_LIMIT_S = 120.0
_SEARCH_LIMIT_S = 60.0
_DATABASES = """
    SELECT encode(textsend(datname), 'hex'), oid, datconnlimit = -2, datallowconn, ctid,
        pg_relation_filenode('pg_database')
    FROM pg_database ORDER BY datname
"""
_LEFT = """
    SELECT (SELECT count(*) FROM pg_class WHERE relpersistence = 'u' AND relkind = 'r'),
        (SELECT count(*) FROM pg_prepared_xacts WHERE database = current_database())
"""


def prove(replay: Replay, *, allow_damage: bool) -> list[str]:
    """Return what the operator must know about the running copy. Raises PostgresError if a database is unusable."""
    replay.progress.phase("opening every database")
    problems, unlogged, prepared = [], 0, 0
    for encoded, oid, invalid, allowed, row, file in _ask(replay, "postgres", _DATABASES):
        name = bytes.fromhex(encoded).decode(errors="replace")
        if invalid == "t":
            problems.append(f"database {name!r} is in the middle of DROP DATABASE{_before_drop(replay, file, row)}")
        elif not any(any(replay.copy.glob(f"{top}/{oid}/PG_VERSION")) for top in ("base", "pg_tblspc/*/*")):
            problems.append(f"database {name!r} has no files")
        elif allowed == "t" and name.encode().hex() == encoded:
            try:
                ((tables, transactions),) = _ask(replay, name, _LEFT)
                unlogged, prepared = unlogged + int(tables), prepared + int(transactions)
            except PostgresError as error:
                problems.append(f"database {name!r} cannot be opened: {error}")
    if problems and not allow_damage:
        raise PostgresError(f"at the target, {'; '.join(problems[:3])}; to restore it anyway, pass --allow-damage")
    counts = {"unlogged tables, which are empty": unlogged, "prepared transactions to resolve": prepared}
    return [*problems, *(f"{what}: {count}" for what, count in counts.items() if count)]


def _ask(replay: Replay, database: str, sql: str) -> list[list[str]]:
    server = {"host": replay.site.socket_dir, "port": str(PRIVATE_PORT), "user": SUPERUSER, "dbname": database}
    session = {"options": session_options(replay.binaries.major), "client_encoding": "SQL_ASCII"}
    return [[value or "" for value in row] for row in ask(keywords(server | session), sql, limit_s=_LIMIT_S)]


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
