"""Find the session that a standby's replay waits for."""

from appliance.postgres.client.monitor import ASIDE_LIMIT_S, Monitor

_BLOCKER = """
WITH startup AS MATERIALIZED (
  SELECT wait_event, CASE WHEN wait_event_type = 'Lock' THEN ARRAY(
    SELECT held.pid FROM pg_locks AS wanted JOIN pg_locks AS held USING (locktype, database, relation)
    WHERE wanted.pid = a.pid AND NOT wanted.granted AND held.granted
  ) END AS holders
  FROM pg_stat_activity AS a WHERE backend_type = 'startup' AND (wait_event_type IN ('Lock', 'BufferPin')
    OR wait_event IN ('BufferCleanup', 'RecoveryConflictSnapshot', 'RecoveryConflictTablespace'))
)
SELECT pid, usename, datname, application_name, holders IS NOT NULL
FROM startup, pg_stat_activity
WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()
  AND coalesce(pid = ANY (holders), xact_start IS NOT NULL)
ORDER BY CASE WHEN startup.wait_event = 'RecoveryConflictSnapshot' THEN age(backend_xmin) END DESC NULLS LAST,
  xact_start
LIMIT 1
"""
"""PostgreSQL names only the holders of a lock. The oldest snapshot or transaction is the best guess otherwise.

pg_blocking_pids() returns nothing for the startup process.
"""


def replay_blocker(monitor: Monitor) -> str:
    """Describe the session, without its query, which may hold secrets. Empty if replay waits for none."""
    for pid, user, database, application, certain in monitor.execute(_BLOCKER, limit_s=ASIDE_LIMIT_S):
        session = f"pid {pid} (user {user!r}, database {database!r}, application {application!r})"
        return f"a lock of {session}" if certain == "t" else f"a query, probably that of {session}"
    return ""
