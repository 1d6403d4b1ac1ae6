"""Tell the new version's session module when each table, type and function was last changed.

pg_upgrade writes every catalog row again. Without the old times, the module would have to disconnect each pooled client
that has prepared a statement. It reads the result in sessions/module/history.c.
"""

from array import array
from collections.abc import Callable, Iterator
from pathlib import Path

from appliance.features.upgrade.jobs.server import Server
from appliance.ha.model.session_module import PINS_SINCE_REVISION
from appliance.postgres.config.modules import SESSIONS_REVISION_PARAMETER
from appliance.postgres.util.errors import PostgresError

PENDING_FILE = "pgsql_tmp.appliance.definition_times"
"""In the old data directory. Its server removes the file when a migration commits."""
TIMES_FILE = "pg_stat/appliance_definition_times"
"""In the new one. The bundle and base backups include this directory."""
_BUCKETS = 1 << 20
_XID_RANGE = 1 << 32
_FIRST_NORMAL_XID = 3
_ROWS = """
SELECT d.oid::int8 + 31 * hashname(nspname)::int8 + coalesce(hashname(name), 0) + attnum,
  written::text, pg_snapshot_xmax(pg_current_snapshot())
FROM (
  SELECT typnamespace AS schema, typname AS name, 0 AS attnum, xmin AS written FROM pg_type WHERE oid >= 16384
  UNION ALL SELECT pronamespace, proname, 0, xmin FROM pg_proc WHERE oid >= 16384
  UNION ALL SELECT oid, NULL, 0, xmin FROM pg_namespace WHERE oid >= 16384 OR oid = 2200
  UNION ALL SELECT relnamespace, relname, attnum, a.xmin FROM pg_attribute a JOIN pg_class c ON c.oid = attrelid
    WHERE c.oid >= 16384 AND attnum > 0 AND relkind NOT IN ('i', 'I', 't')
) definitions JOIN pg_namespace n ON n.oid = schema JOIN pg_database d ON datname = current_database()
"""
_EFFECT = "pooled drivers that keep a statement's types will be disconnected once"


def record(server: Server, data_dir: Path, note: Callable[[str], None]) -> None:
    """Read the times from the running old version. A failure does not stop the upgrade."""
    pending = data_dir / PENDING_FILE
    pending.unlink(missing_ok=True)
    try:
        if _reports_migrations(server):
            with pending.open("wb") as file:  # it must exist before the first snapshot
                _read_times(server).tofile(file)
    except (PostgresError, OSError) as error:
        pending.unlink(missing_ok=True)
        note(f"cannot record when tables have changed ({error}); {_EFFECT}")


def _reports_migrations(server: Server) -> bool:
    (revision,) = server.column(f"SELECT current_setting('{SESSIONS_REVISION_PARAMETER}', true)")
    return revision.isdecimal() and int(revision) >= PINS_SINCE_REVISION


def _read_times(server: Server) -> "array[int]":
    if server.column("SELECT gid FROM pg_prepared_xacts"):
        raise PostgresError("a prepared transaction could still commit a migration")
    times = array("Q", [0]) * _BUCKETS
    for database in server.databases():
        for key, xid, next_xid in _definitions(server, database):
            bucket = int(key) % _BUCKETS
            times[bucket] = max(times[bucket], _with_epoch(int(xid), int(next_xid)))
    return times


def _definitions(server: Server, database: str) -> Iterator[tuple[str, ...]]:
    """A database can have millions of columns."""
    with server.session(database) as ask:
        ask("BEGIN READ ONLY")
        ask(f"DECLARE definitions CURSOR FOR {_ROWS}")
        while rows := ask("FETCH 10000 FROM definitions"):
            yield from rows


def _with_epoch(xid: int, next_xid: int) -> int:
    """After a wraparound, a frozen row can only seem too new."""
    age = (next_xid - xid) % _XID_RANGE
    return next_xid - age if xid >= _FIRST_NORMAL_XID and age < next_xid else 1


def install(old: Path, new: Path, next_xid: int, note: Callable[[str], None]) -> None:
    """Call this after pg_upgrade. The module ignores an incomplete file."""
    pending = old / PENDING_FILE
    if not pending.exists():
        return
    try:
        (new / TIMES_FILE).write_bytes(array("Q", [next_xid]).tobytes() + pending.read_bytes())
    except OSError as error:
        (new / TIMES_FILE).unlink(missing_ok=True)
        note(f"cannot pass on when tables have changed ({error}); {_EFFECT}")
    pending.unlink()
