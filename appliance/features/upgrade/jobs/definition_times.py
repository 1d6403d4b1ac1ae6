"""Tell the new version's session module when each table, type and function was last changed.

pg_upgrade writes every catalog row again. Without the old times, the module would have to disconnect each pooled client
that has prepared a statement. It reads the result in sessions/module/history.c.
"""

import re
from array import array
from pathlib import Path

from appliance.features.upgrade.jobs.server import Server
from appliance.ha.model.session_module import PINS_SINCE_REVISION
from appliance.postgres.config.modules import SESSIONS_REVISION_PARAMETER
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.subprocesses import run

PENDING_FILE = "pgsql_tmp.appliance.definition_times"
"""In the old data directory. Its server removes the file when a migration commits."""
TIMES_FILE = "pg_stat/appliance_definition_times"
"""In the new one. The bundle and base backups include this directory."""
_BUCKETS = 65536
_XID_RANGE = 1 << 32
_FIRST_NORMAL_XID = 3
_LIMIT_S = 5.0
_ROWS = """
SELECT DISTINCT hashname(name)::int8 + (SELECT oid::int8 FROM pg_database WHERE datname = current_database()),
  xmin::text, pg_snapshot_xmax(pg_current_snapshot())
FROM (
  SELECT typname AS name, xmin FROM pg_type WHERE oid >= 16384
  UNION ALL SELECT proname, xmin FROM pg_proc WHERE oid >= 16384
  UNION ALL SELECT nspname, xmin FROM pg_namespace WHERE oid >= 16384
  UNION ALL SELECT relname, a.xmin FROM pg_attribute a JOIN pg_class c ON c.oid = attrelid
    WHERE c.oid >= 16384 AND attnum > 0 AND relkind NOT IN ('i', 'I', 't')
) definitions
"""


def record(server: Server, data_dir: Path) -> None:
    """Read the times from the running old version, if its module can report a later migration."""
    pending = data_dir / PENDING_FILE
    pending.unlink(missing_ok=True)
    (revision,) = server.column(f"SELECT current_setting('{SESSIONS_REVISION_PARAMETER}', true)")
    if not revision.isdecimal() or int(revision) < PINS_SINCE_REVISION:
        return
    times = array("Q", [0]) * _BUCKETS
    with pending.open("wb") as file:  # it must exist before the first snapshot
        for database in server.databases():
            for key, xid, next_xid in server.ask(_ROWS, database):
                bucket = int(key) % _BUCKETS
                times[bucket] = max(times[bucket], _with_epoch(int(xid), int(next_xid)))
        times.tofile(file)


def _with_epoch(xid: int, next_xid: int) -> int:
    """After a wraparound, a frozen row can only seem too new."""
    age = (next_xid - xid) % _XID_RANGE
    return next_xid - age if xid >= _FIRST_NORMAL_XID and age < next_xid else 1


def install(old: Path, new: Path, binaries: Binaries) -> None:
    """Call this after pg_upgrade. Without a complete record, the new version gets none."""
    pending, times = old / PENDING_FILE, array("Q")
    if not pending.exists() or pending.stat().st_size != _BUCKETS * times.itemsize:
        return
    control = run([binaries.tool("pg_controldata"), "-D", str(new)], limit_s=_LIMIT_S)
    if found := re.search(r"NextXID: +(\d+):(\d+)", control):
        times.append(int(found[1]) * _XID_RANGE + int(found[2]))
        (new / TIMES_FILE).write_bytes(times.tobytes() + pending.read_bytes())
    pending.unlink()
