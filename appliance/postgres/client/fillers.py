"""Terminate the sessions that fill a disk."""

from collections.abc import Sequence

from appliance.postgres.client.monitor import Monitor
from appliance.postgres.util.process_io import open_files

_END = r"""
SELECT pid, backend_type, usename, datname, application_name, pg_terminate_backend(pid) FROM pg_stat_activity
WHERE datid IS NOT NULL AND pid <> pg_backend_pid() AND state IS DISTINCT FROM 'idle'
  AND (pid = ANY ($1::int[]) OR $2::bool AND backend_xid IS NOT NULL AND xact_start < now() - interval '1 s')
  AND (backend_xid IS NOT NULL OR backend_type NOT IN ('client backend', 'parallel worker') OR pid = ANY ($3::int[])
    OR coalesce(leader_pid, pid) IN (SELECT pid FROM pg_stat_progress_vacuum
      UNION SELECT pid FROM pg_stat_progress_create_index
      UNION SELECT pid FROM pg_stat_progress_copy WHERE type = 'FILE'))
  AND wait_event IS DISTINCT FROM 'SyncRep'
  AND query !~* '^\s*(begin[^;]*;\s*)?(drop|truncate)\s[^;]*;?\s*(commit;?\s*)?$'
"""
"""A commit that waits for a standby would become visible unconfirmed. A cancellation would even acknowledge it."""


def end_fillers(monitor: Monitor, pids: Sequence[int], *, all_writers: bool) -> list[str]:
    """Signal the sessions among these processes, except those that free space, and describe them.

    A reader writes too, when it evicts dirty buffers. That takes no space, so it counts only with temporary files.
    """
    spilling = [pid for pid in pids if any("/pgsql_tmp/" in path for path in open_files(pid))]
    rows = monitor.execute(_END, [_array(pids), str(all_writers), _array(spilling)])
    return [f"pid {r[0]} ({r[1]}, user {r[2] or ''!r}, database {r[3]!r}, application {r[4]!r})" for r in rows]


def _array(pids: Sequence[int]) -> str:
    return f"{{{','.join(map(str, pids))}}}"
